//! Converts results to Python. The classes of records are in `kvnode/_records.py`.

use kv_client::{
    BrowseEntry, BucketInfo, Bytes, Change, ChangeKind, FeedChange, FeedInfo, Item, KeyInfo, Mirrored, Value,
    Version,
};
use pyo3::IntoPyObjectExt as _;
use pyo3::call::PyCallArgs;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{IntoPyDict as _, PyBytes, PyString};

/// A result of a call.
pub trait ToPython {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>>;
}

/// A result of any type. Converting it needs the GIL.
pub type Conversion = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;

impl ToPython for Conversion {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self(py)
    }
}

/// A key, which Python gets as text. Bytes that are not UTF-8 become surrogates, as in the names of files.
pub struct Key(pub Bytes);

fn records(py: Python<'_>) -> PyResult<&Bound<'_, PyModule>> {
    static RECORDS: PyOnceLock<Py<PyModule>> = PyOnceLock::new();
    Ok(RECORDS.get_or_try_init(py, || py.import("kvnode._records").map(Bound::unbind))?.bind(py))
}

fn record<'py>(py: Python<'py>, class: &str, fields: impl PyCallArgs<'py>) -> PyResult<Py<PyAny>> {
    Ok(records(py)?.getattr(class)?.call1(fields)?.unbind())
}

/// Returns `kvnode.ABSENT`.
pub fn absent(py: Python<'_>) -> PyResult<Bound<'_, PyAny>> {
    records(py)?.getattr("ABSENT")
}

/// Implements [`ToPython`] for types that PyO3 converts.
macro_rules! converted_by_pyo3 {
    ($($type:ty),*) => {$(
        impl ToPython for $type {
            fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
                self.into_py_any(py)
            }
        }
    )*};
}

converted_by_pyo3!(bool, i64, u64, String);

impl ToPython for () {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        Ok(py.None())
    }
}

impl<T: ToPython> ToPython for Option<T> {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.map_or_else(|| Ok(py.None()), |value| value.to_python(py))
    }
}

impl<T: ToPython> ToPython for Vec<T> {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.into_iter().map(|value| value.to_python(py)).collect::<PyResult<Vec<_>>>()?.into_py_any(py)
    }
}

impl ToPython for Bytes {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        PyBytes::new(py, &self).into_py_any(py)
    }
}

impl ToPython for Key {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        match str::from_utf8(&self.0) {
            Ok(text) => text.into_py_any(py),
            Err(_) => {
                PyString::from_encoded_object(&PyBytes::new(py, &self.0), None, Some(c"surrogateescape"))?
                    .into_py_any(py)
            }
        }
    }
}

impl ToPython for Value {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.bytes.to_python(py)
    }
}

impl ToPython for KeyInfo {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let Self { key, revision, value_bytes, expires_at, written_at, attributes, .. } = self;
        let metadata = attributes.all_metadata().into_py_dict(py)?;
        let key = Key(key).to_python(py)?;
        record(
            py,
            "KeyInfo",
            (key, revision, value_bytes, written_at, expires_at, attributes.content_type(), metadata),
        )
    }
}

impl ToPython for BrowseEntry {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        match self {
            Self::Key(info) => info.to_python(py),
            Self::Folder(name) => record(py, "Folder", (Key(name).to_python(py)?,)),
        }
    }
}

impl ToPython for Item {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let Self { key, revision, value_bytes, value, expires_at } = self;
        record(py, "Item", (Key(key).to_python(py)?, value.to_python(py)?, revision, value_bytes, expires_at))
    }
}

impl ToPython for Change {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let Self { key, revision, put } = self;
        let size = put.as_ref().map(|put| put.value_bytes);
        let expires_at = put.as_ref().and_then(|put| put.expires_at);
        let value = put.and_then(|put| put.value).to_python(py)?;
        record(py, "Change", (Key(key).to_python(py)?, revision, size, value, expires_at))
    }
}

impl ToPython for Mirrored {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        match self {
            Self::Put(change) => change.to_python(py),
            Self::Gone(key) => record(py, "Gone", (Key(key).to_python(py)?,)),
            Self::Current(_) => record(py, "UpToDate", ()),
        }
    }
}

impl ToPython for FeedChange {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let kind = match self.kind {
            ChangeKind::Put => "put",
            ChangeKind::Delete => "delete",
            ChangeKind::DeleteMarker => "delete-marker",
            ChangeKind::VersionRemoved => "version-removed",
            ChangeKind::Amendment => "amendment",
            _ => "other",
        };
        let Change { key, revision, put } = self.change;
        let size = put.map(|put| put.value_bytes);
        record(
            py,
            "FeedChange",
            (Key(key).to_python(py)?, revision, size, kind, self.is_old_version, self.changed_at),
        )
    }
}

impl ToPython for Version {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let Self { name, id, is_latest, is_delete_marker, info, .. } = self;
        record(
            py,
            "Version",
            (Key(name).to_python(py)?, id.to_string(), is_latest, is_delete_marker, info.to_python(py)?),
        )
    }
}

impl ToPython for BucketInfo {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        record(py, "BucketInfo", (self.keeps_versions, self.quota_bytes, self.used_bytes))
    }
}

impl ToPython for FeedInfo {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let Self { name, prefix, user, behind, has_gap, failure, .. } = self;
        record(
            py,
            "FeedInfo",
            (name, Key(prefix).to_python(py)?, user, behind.as_secs_f64(), has_gap, failure),
        )
    }
}
