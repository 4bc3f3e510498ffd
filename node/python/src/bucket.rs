//! The operations of a client on a bucket, and on the feeds.

use kv_client::VersionId;
use pyo3::prelude::*;

use crate::call::Call;
use crate::changes::Items;
use crate::connection::Connection;
use crate::errors::raised;
use crate::records::Key;

/// Id of a version, as text.
struct Id(VersionId);

impl FromPyObject<'_, '_> for Id {
    type Error = PyErr;

    fn extract(text: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        text.extract::<&str>()?.parse().map(Self).map_err(|error| raised(text.py(), error))
    }
}

/// Handle of a bucket. It keeps no client, so it works after a fork.
#[pyclass(frozen, module = "kvnode._native")]
pub struct Bucket {
    connection: Py<Connection>,
    name: String,
}

impl Bucket {
    fn handle(&self, py: Python<'_>) -> PyResult<kv_client::Bucket> {
        Ok(self.connection.get().client(py)?.bucket(&self.name))
    }
}

#[pymethods]
impl Bucket {
    #[new]
    fn new(connection: Py<Connection>, name: String) -> Self {
        Self { connection, name }
    }

    fn create(&self, py: Python<'_>) -> PyResult<Call> {
        let bucket = self.handle(py)?;
        Call::new(py, async move { bucket.create().await })
    }

    fn status(&self, py: Python<'_>) -> PyResult<Call> {
        let bucket = self.handle(py)?;
        Call::new(py, async move { bucket.status().await })
    }

    fn set_versioning(&self, py: Python<'_>, keeps_versions: bool) -> PyResult<Call> {
        let bucket = self.handle(py)?;
        Call::new(py, async move { bucket.set_versioning(keeps_versions).await })
    }

    fn set_quota(&self, py: Python<'_>, size: Option<u64>) -> PyResult<Call> {
        let bucket = self.handle(py)?;
        Call::new(py, async move { bucket.set_quota(size).await })
    }

    fn versions(&self, py: Python<'_>, name: Key) -> PyResult<Items> {
        Items::new(py, self.handle(py)?.versions(name.0))
    }

    fn versions_with_prefix(&self, py: Python<'_>, prefix: Key) -> PyResult<Items> {
        Items::new(py, self.handle(py)?.versions_with_prefix(prefix.0))
    }

    fn open_version(&self, py: Python<'_>, name: Key, id: Id) -> PyResult<Call> {
        let bucket = self.handle(py)?;
        Call::new(py, async move { bucket.get_version(name.0, id.0).await })
    }

    fn restore_version(&self, py: Python<'_>, name: Key, id: Id) -> PyResult<Call> {
        let bucket = self.handle(py)?;
        Call::new(py, async move { bucket.restore_version(name.0, id.0).await })
    }

    fn remove_version(&self, py: Python<'_>, name: Key, id: Id) -> PyResult<Call> {
        let bucket = self.handle(py)?;
        Call::new(py, async move { bucket.remove_version(name.0, id.0).await })
    }
}

/// Handle for the feeds of a store.
#[pyclass(frozen, module = "kvnode._native")]
pub struct Feeds(Py<Connection>);

#[pymethods]
impl Feeds {
    #[new]
    fn new(connection: Py<Connection>) -> Self {
        Self(connection)
    }

    fn create(&self, py: Python<'_>, name: String, prefix: Key, user: Option<String>) -> PyResult<Call> {
        let feeds = self.0.get().client(py)?.feeds();
        Call::new(py, async move { feeds.create(&name, prefix.0, user.as_deref()).await })
    }

    fn list(&self, py: Python<'_>) -> PyResult<Call> {
        let feeds = self.0.get().client(py)?.feeds();
        Call::new(py, async move { feeds.list().await })
    }

    fn remove(&self, py: Python<'_>, name: String) -> PyResult<Call> {
        let feeds = self.0.get().client(py)?.feeds();
        Call::new(py, async move { feeds.remove(&name).await })
    }
}
