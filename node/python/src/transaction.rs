//! The steps of a transaction. Python runs the loop, so that the user's function runs on the caller's thread.

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

use crate::arguments::{Content, Metadata, Range, Seconds, attributes_of, ttl_of};
use crate::batch::Upload;
use crate::call::Call;
use crate::connection::Connection;
use crate::errors::raised;
use crate::process::ProcessLocal;
use crate::records::{Key, ToPython};
use crate::resource::Resource;

/// All runs of one transaction.
#[pyclass(frozen, module = "kvnode._native")]
pub struct Conflicts(Resource<kv_client::Conflicts>);

#[pymethods]
impl Conflicts {
    #[new]
    fn new(py: Python<'_>, connection: &Connection) -> PyResult<Self> {
        Resource::new(py, kv_client::Conflicts::of_transaction(&connection.client(py)?)).map(Self)
    }

    fn begin(&self, py: Python<'_>) -> PyResult<Call> {
        Call::new(py, self.0.with(|conflicts| async move { Ok(conflicts.begin()) })?)
    }

    /// Commits a run. Returns false if the function must run again.
    fn end(&self, py: Python<'_>, run: PyRef<'_, Transaction>) -> PyResult<Call> {
        let run = run.open()?;
        Call::new(py, self.0.with(|mut conflicts| async move { Ok(conflicts.end(&run, None).await?) })?)
    }
}

/// One run of a transaction.
#[pyclass(module = "kvnode._native")]
pub struct Transaction(Option<ProcessLocal<kv_client::Transaction>>);

impl ToPython for kv_client::Transaction {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        Ok(Py::new(py, Transaction(Some(ProcessLocal::new(py, self)?)))?.into_any())
    }
}

impl Transaction {
    fn open(&self) -> PyResult<kv_client::Transaction> {
        let ended = || PyValueError::new_err("a transaction can be used only until its function returns");
        self.0.as_ref().ok_or_else(ended)?.get().cloned()
    }
}

#[pymethods]
impl Transaction {
    fn get(&self, py: Python<'_>, key: Key) -> PyResult<Call> {
        let run = self.open()?;
        Call::new(py, async move { run.get(key.0).await })
    }

    fn info(&self, py: Python<'_>, key: Key) -> PyResult<Call> {
        let run = self.open()?;
        Call::new(py, async move { run.info(key.0).await })
    }

    fn scan(&self, py: Python<'_>, range: Range) -> PyResult<Call> {
        let run = self.open()?;
        Call::new(py, async move { run.scan(range.into()).await })
    }

    fn add(&self, py: Python<'_>, key: Key, amount: i64) -> PyResult<Call> {
        let run = self.open()?;
        Call::new(py, async move { run.add(key.0, amount).await })
    }

    fn put(
        &self,
        py: Python<'_>,
        key: Key,
        value: Content,
        ttl: Option<Seconds>,
        content_type: Option<String>,
        metadata: Option<Metadata>,
    ) -> PyResult<()> {
        let run = self.open()?;
        run.put_with_ttl(&key.0, value.0, ttl_of(ttl));
        run.set_attributes(key.0, &attributes_of(content_type, metadata)).map_err(|error| raised(py, error))
    }

    fn put_upload(
        &self,
        py: Python<'_>,
        upload: &Upload,
        ttl: Option<Seconds>,
        content_type: Option<String>,
        metadata: Option<Metadata>,
    ) -> PyResult<()> {
        let run = self.open()?;
        let upload = upload.to_rust();
        let key = upload.key().clone();
        run.put_upload(upload, ttl_of(ttl));
        run.set_attributes(key, &attributes_of(content_type, metadata)).map_err(|error| raised(py, error))
    }

    fn delete(&self, key: Key) -> PyResult<()> {
        self.open().map(|run| run.delete(key.0))
    }

    fn discard(&self) -> PyResult<()> {
        self.open().map(|run| run.discard())
    }

    /// Makes later calls fail, because no commit would follow their writes.
    fn close(&mut self) {
        self.0 = None;
    }
}
