//! The operations of a client on keys.

use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use kv_client::{Browse, Client, ClientSettings, Error, PutOptions, Scan, StorePosition, UploadWriter};
use pyo3::prelude::*;

use crate::arguments::{Expected, Metadata, Range, Seconds, attributes_of, ttl_of};
use crate::batch::{Batch, Upload};
use crate::call::Call;
use crate::changes::{Feed, Items, Watch};
use crate::errors::raised;
use crate::files::{Destination, Writer};
use crate::process::ProcessLocal;
use crate::records::Key;

/// The arguments of `kvnode.Client`, as a `kvnode._arguments.Settings`.
#[derive(FromPyObject)]
struct Settings {
    endpoints: String,
    token: Option<String>,
    token_file: Option<PathBuf>,
    tls_ca: Option<PathBuf>,
    tls_cert: Option<PathBuf>,
    tls_key: Option<PathBuf>,
    timeout: Option<Seconds>,
}

/// A client, and the settings from which a forked process builds its own.
#[pyclass(frozen, module = "kvnode._native")]
pub struct Connection {
    recipe: ClientRecipe,
    client: Mutex<ProcessLocal<Client>>,
}

struct ClientRecipe {
    settings: ClientSettings,
    token: Option<String>,
    deadline: Option<Duration>,
}

impl ClientRecipe {
    fn build(&self, py: Python<'_>) -> PyResult<ProcessLocal<Client>> {
        let mut builder = self.settings.builder().map_err(|error| raised(py, error))?;
        if let Some(token) = &self.token {
            builder = builder.token(token);
        }
        if let Some(deadline) = self.deadline {
            builder = builder.deadline(deadline);
        }
        ProcessLocal::new(py, builder.build().map_err(|error| raised(py, error))?)
    }
}

/// Returns the endpoints, and the files of token, CA, certificate and key, that the variables `KVCLIENT_*` name.
#[pyfunction]
pub fn settings_from_env(py: Python<'_>) -> PyResult<(String, [Option<PathBuf>; 4])> {
    let ClientSettings { endpoints, token_file, tls_ca, tls_cert, tls_key } =
        ClientSettings::from_env().map_err(|error| raised(py, error))?;
    Ok((endpoints, [token_file, tls_ca, tls_cert, tls_key]))
}

impl Connection {
    /// Returns the client of this process. With the sessions of its parent, a child's writes would pass for the parent's retries.
    pub fn client(&self, py: Python<'_>) -> PyResult<Client> {
        let lock = || self.client.lock().unwrap_or_else(PoisonError::into_inner);
        if let Ok(client) = lock().get() {
            return Ok(client.clone());
        }
        let own = self.recipe.build(py)?;
        let client = own.get()?.clone();
        *lock() = own;
        Ok(client)
    }
}

#[pymethods]
impl Connection {
    #[new]
    fn new(py: Python<'_>, settings: Settings) -> PyResult<Self> {
        let Settings { endpoints, token, token_file, tls_ca, tls_cert, tls_key, timeout } = settings;
        let settings = ClientSettings { endpoints, token_file, tls_ca, tls_cert, tls_key };
        let recipe = ClientRecipe { settings, token, deadline: timeout.map(|timeout| timeout.0) };
        Ok(Self { client: Mutex::new(recipe.build(py)?), recipe })
    }

    fn get(&self, py: Python<'_>, key: Key) -> PyResult<Call> {
        let client = self.client(py)?;
        Call::new(py, async move { client.get(key.0).await })
    }

    fn get_many(&self, py: Python<'_>, keys: Vec<Key>) -> PyResult<Call> {
        let client = self.client(py)?;
        let keys = Vec::from_iter(keys.into_iter().map(|key| key.0));
        Call::new(py, async move { client.multi_get(keys).await })
    }

    fn info(&self, py: Python<'_>, key: Key) -> PyResult<Call> {
        let client = self.client(py)?;
        Call::new(py, async move { client.info(key.0).await })
    }

    fn exists(&self, py: Python<'_>, key: Key) -> PyResult<Call> {
        let client = self.client(py)?;
        Call::new(py, async move { client.exists(key.0).await })
    }

    fn add(&self, py: Python<'_>, key: Key, amount: i64) -> PyResult<Call> {
        let client = self.client(py)?;
        Call::new(py, async move { client.add(key.0, amount).await })
    }

    fn commit(&self, py: Python<'_>, batch: PyRef<'_, Batch>) -> PyResult<Call> {
        let client = self.client(py)?;
        let batch = batch.to_rust();
        Call::new(py, async move { client.commit(batch).await })
    }

    fn discard(&self, py: Python<'_>, upload: &Upload) -> PyResult<Call> {
        let client = self.client(py)?;
        let upload = upload.to_rust();
        Call::new(py, async move { upload.discard(&client).await })
    }

    fn scan(&self, py: Python<'_>, range: Range) -> PyResult<Items> {
        Items::new(py, self.client(py)?.scan(range.into()))
    }

    fn browse(&self, py: Python<'_>, prefix: Key, delimiter: Key, after: Option<Key>) -> PyResult<Items> {
        let browse = Browse::prefix(prefix.0).delimiter(delimiter.0);
        Items::new(
            py,
            self.client(py)?.browse(after.into_iter().fold(browse, |browse, after| browse.after(after.0))),
        )
    }

    fn watch(
        &self,
        py: Python<'_>,
        prefix: Key,
        after: Option<&str>,
        value_bytes_max: Option<u64>,
    ) -> PyResult<Call> {
        let client = self.client(py)?;
        let after = after.map(str::parse::<StorePosition>).transpose();
        let after = after.map_err(|why| raised(py, Error::invalid(why.to_string())))?;
        let range = followed(prefix, value_bytes_max);
        Call::new(py, async move {
            match after {
                Some(position) => Watch::begin(client.resume_at(range, &position)).await,
                None => Watch::begin(client.watch(range, None)).await,
            }
        })
    }

    fn mirror(&self, py: Python<'_>, prefix: Key, value_bytes_max: Option<u64>) -> PyResult<Items> {
        Items::new(py, self.client(py)?.mirror(followed(prefix, value_bytes_max)))
    }

    fn feed(&self, py: Python<'_>, name: &str) -> PyResult<Feed> {
        Feed::new(py, self.client(py)?.feed(name))
    }

    fn open_reader(&self, py: Python<'_>, key: Key) -> PyResult<Call> {
        let client = self.client(py)?;
        Call::new(py, async move { client.get_reader(key.0).await })
    }

    fn begin_upload(&self, py: Python<'_>, key: Key, size: Option<u64>) -> PyResult<Writer> {
        Writer::new(py, Destination::Upload(self.client(py)?.begin_upload(key.0, size)))
    }

    fn begin_put(&self, py: Python<'_>, key: Key, size: Option<u64>, put: PutArguments) -> PyResult<Writer> {
        let mut options = PutOptions::new().ttl(ttl_of(put.ttl));
        if let Some(size) = size {
            options = options.length(size);
        }
        if let Some(expect) = put.expect {
            options = options.expect(expect.0);
        }
        let attributes = attributes_of(put.content_type, put.metadata);
        Writer::new(
            py,
            Destination::Key(UploadWriter::putting(self.client(py)?, key.0, options, &attributes)),
        )
    }
}

/// The options of `put`, as a `kvnode._arguments.PutOptions`.
#[derive(FromPyObject)]
struct PutArguments {
    ttl: Option<Seconds>,
    expect: Option<Expected>,
    content_type: Option<String>,
    metadata: Option<Metadata>,
}

fn followed(prefix: Key, value_bytes_max: Option<u64>) -> Scan {
    value_bytes_max.into_iter().fold(Scan::prefix(prefix.0), Scan::value_bytes_max)
}
