//! `kvnode.Batch` and `kvnode.Upload`, which users get without a wrapper.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use kv_client::Ttl;
use pyo3::prelude::*;

use crate::arguments::{Content, Expected, Metadata, Seconds, attributes_of, ttl_of};
use crate::errors::raised;
use crate::records::{Key, ToPython};

/// Conditions and changes that take effect together, or not at all. Each method returns the batch. `Client.commit` writes it.
#[pyclass(module = "kvnode")]
#[derive(Default)]
pub struct Batch(kv_client::Batch);

impl Batch {
    pub fn to_rust(&self) -> kv_client::Batch {
        self.0.clone()
    }

    fn extended(
        mut this: PyRefMut<'_, Self>,
        extend: impl FnOnce(kv_client::Batch) -> kv_client::Batch,
    ) -> PyRefMut<'_, Self> {
        this.0 = extend(std::mem::take(&mut this.0));
        this
    }
}

#[pymethods]
impl Batch {
    #[new]
    fn new() -> Self {
        Self::default()
    }

    /// Adds the condition that the key has this revision, or is `kvnode.ABSENT`.
    fn check(this: PyRefMut<'_, Self>, key: Key, expect: Expected) -> PyRefMut<'_, Self> {
        Self::extended(this, |batch| batch.check(key.0, expect.0))
    }

    /// Sets a key to a value in memory. For a file or a long value, use `put_upload`.
    #[pyo3(signature = (key, value, *, ttl=None, content_type=None, metadata=None))]
    fn put(
        this: PyRefMut<'_, Self>,
        key: Key,
        value: Content,
        ttl: Option<Seconds>,
        content_type: Option<String>,
        metadata: Option<Metadata>,
    ) -> PyRefMut<'_, Self> {
        Self::extended(this, |batch| {
            let batch = match ttl_of(ttl) {
                Ttl::After(time) => batch.put_with_ttl(key.0, value.0, time),
                _ => batch.put(key.0, value.0),
            };
            batch.attributes(&attributes_of(content_type, metadata))
        })
    }

    /// Sets the key of an upload to its content. An upload can be written only once, but outlasts a batch that is refused.
    #[pyo3(signature = (upload, *, ttl=None, content_type=None, metadata=None))]
    fn put_upload<'py>(
        this: PyRefMut<'py, Self>,
        upload: &Upload,
        ttl: Option<Seconds>,
        content_type: Option<String>,
        metadata: Option<Metadata>,
    ) -> PyRefMut<'py, Self> {
        let attributes = attributes_of(content_type, metadata);
        Self::extended(this, |batch| batch.put_upload(upload.to_rust(), ttl_of(ttl)).attributes(&attributes))
    }

    /// Deletes a key.
    fn delete(this: PyRefMut<'_, Self>, key: Key) -> PyRefMut<'_, Self> {
        Self::extended(this, |batch| batch.delete(key.0))
    }

    /// Adds to a counter.
    #[pyo3(signature = (key, amount=1))]
    fn add(this: PyRefMut<'_, Self>, key: Key, amount: i64) -> PyRefMut<'_, Self> {
        Self::extended(this, |batch| batch.add(key.0, amount))
    }

    fn __repr__(&self) -> String {
        format!("Batch({:?})", self.0)
    }
}

/// Content that is stored, but not yet the value of its key. Pickle it, or use `to_bytes`, to let another process write it.
#[pyclass(frozen, eq, module = "kvnode")]
#[derive(PartialEq)]
pub struct Upload(kv_client::Upload);

impl Upload {
    pub fn to_rust(&self) -> kv_client::Upload {
        self.0.clone()
    }
}

#[pymethods]
impl Upload {
    /// The key that the content is for.
    #[getter]
    fn key(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        Key(self.0.key().clone()).to_python(py)
    }

    /// The length of the content in bytes.
    #[getter]
    fn size(&self) -> u64 {
        self.0.len()
    }

    /// Returns the handle in the form that Rust programs use, too.
    fn to_bytes(&self) -> Vec<u8> {
        self.0.to_bytes()
    }

    /// Decodes the result of `to_bytes`.
    #[staticmethod]
    fn from_bytes(py: Python<'_>, handle: Content) -> PyResult<Self> {
        kv_client::Upload::from_bytes(&handle.0).map(Self).map_err(|error| raised(py, error))
    }

    fn __hash__(&self) -> u64 {
        BuildHasherDefault::<DefaultHasher>::new().hash_one(self.0.key())
    }

    fn __reduce__<'py>(this: &Bound<'py, Self>) -> PyResult<(Bound<'py, PyAny>, (Vec<u8>,))> {
        Ok((this.get_type().getattr("from_bytes")?, (this.get().to_bytes(),)))
    }

    fn __repr__(&self, py: Python<'_>) -> PyResult<String> {
        Ok(format!("Upload(key={}, size={})", self.key(py)?.bind(py).repr()?, self.size()))
    }
}

impl ToPython for kv_client::Upload {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        Ok(Py::new(py, Upload(self))?.into_any())
    }
}
