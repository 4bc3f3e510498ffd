//! Values that are read or written piece by piece.

use std::io::SeekFrom;

use kv_client::{Bytes, Error, KeyInfo, Revision, Upload, UploadWriter, ValueReader};
use pyo3::buffer::PyBuffer;
use pyo3::prelude::*;
use pyo3::types::PySlice;
use tokio::io::AsyncSeekExt as _;

use crate::arguments::Content;
use crate::call::Call;
use crate::errors::Failure;
use crate::records::ToPython;
use crate::resource::Resource;

/// Reader of one version.
#[pyclass(frozen, module = "kvnode._native")]
pub struct Reader {
    reader: Resource<ValueReader>,
    info: KeyInfo,
}

impl ToPython for ValueReader {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let info = self.info();
        Ok(Py::new(py, Reader { reader: Resource::new(py, self)?, info })?.into_any())
    }
}

/// Bytes for the start of a `memoryview`. They are copied only with the GIL, because other threads may use its memory.
struct Filling {
    view: Py<PyAny>,
    bytes: Bytes,
}

impl ToPython for Filling {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let start = self.view.bind(py).get_item(PySlice::new(py, 0, self.bytes.len().cast_signed(), 1))?;
        PyBuffer::get(&start)?.copy_from_slice(py, &self.bytes)?;
        (self.bytes.len() as u64).to_python(py)
    }
}

#[pymethods]
impl Reader {
    fn info(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.info.clone().to_python(py)
    }

    /// Reads at `position` into a writable view of bytes. Returns the number of bytes, which is 0 only at the end.
    fn read_into(&self, py: Python<'_>, position: u64, view: Py<PyAny>) -> PyResult<Call> {
        let wanted = view.bind(py).len()?;
        let read = self.reader.with(move |mut reader| async move {
            reader
                .seek(SeekFrom::Start(position))
                .await
                .map_err(|error| Error::invalid(error.to_string()))?;
            Ok(Filling { view, bytes: reader.read_bytes(wanted).await? })
        });
        Call::new(py, read?)
    }

    fn close(&self) {
        self.reader.close();
    }
}

/// Writer of one value. Only `finish` has an effect on the store.
#[pyclass(frozen, generic, module = "kvnode._native")]
pub struct Writer(Resource<Option<Destination>>);

pub enum Destination {
    Key(UploadWriter<Revision>),
    Upload(UploadWriter),
}

/// Result of [`Writer::finish`].
enum Finished {
    Key(Revision),
    Upload(Upload),
}

impl ToPython for Finished {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        match self {
            Self::Key(revision) => revision.to_python(py),
            Self::Upload(upload) => upload.to_python(py),
        }
    }
}

impl Writer {
    pub fn new(py: Python<'_>, destination: Destination) -> PyResult<Self> {
        Resource::new(py, Some(destination)).map(Self)
    }
}

#[pymethods]
impl Writer {
    /// If the call is interrupted, a part of the bytes may be written: close the writer then.
    fn write(&self, py: Python<'_>, bytes: Content) -> PyResult<Call> {
        let write = self.0.with(|mut destination| async move {
            match destination.as_mut().ok_or(Failure::Closed)? {
                Destination::Key(writer) => Ok(writer.write_bytes(bytes.0).await?),
                Destination::Upload(writer) => Ok(writer.write_bytes(bytes.0).await?),
            }
        });
        Call::new(py, write?)
    }

    /// Returns the new revision of the key, or the upload.
    fn finish(&self, py: Python<'_>) -> PyResult<Call> {
        let finish = self.0.with(|mut destination| async move {
            match destination.take().ok_or(Failure::Closed)? {
                Destination::Key(writer) => Ok(Finished::Key(writer.finish().await?)),
                Destination::Upload(writer) => Ok(Finished::Upload(writer.finish().await?)),
            }
        });
        Call::new(py, finish?)
    }

    /// Deletes the parts, unless the writer has finished.
    fn close(&self) {
        self.0.close();
    }
}
