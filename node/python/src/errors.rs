//! Chooses the exception for an error of the client. The classes are in `kvnode/_errors.py`.

use kv_client::{Cause, Error};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

use crate::records::{Key, ToPython as _, absent};

/// Reason why a call has no result.
pub enum Failure {
    Client(Error),
    /// The file or iterator of the call is closed.
    Closed,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Client(error)
    }
}

impl Failure {
    pub fn raised(self, py: Python<'_>) -> PyErr {
        match self {
            Self::Client(error) => raised(py, error),
            Self::Closed => PyValueError::new_err("I/O operation on closed file"),
        }
    }
}

pub fn raised(py: Python<'_>, error: Error) -> PyErr {
    exception(py, error).map_or_else(|failure| failure, PyErr::from_value)
}

fn exception(py: Python<'_>, error: Error) -> PyResult<Bound<'_, PyAny>> {
    let exception = py.import("kvnode._errors")?.getattr(class_of(&error))?.call1((error.to_string(),))?;
    exception.setattr("may_have_happened", error.may_have_happened())?;
    exception.setattr("retryable", error.is_retryable())?;
    exception.setattr("cause", error.cause().map(|cause| format!("{cause:?}")))?;
    if let Error::Refused { key, current } = error {
        exception.setattr("key", Key(key).to_python(py)?)?;
        match current {
            Some(revision) => exception.setattr("current", revision)?,
            None => exception.setattr("current", absent(py)?)?,
        }
    }
    Ok(exception)
}

fn class_of(error: &Error) -> &'static str {
    match (error, error.cause()) {
        _ if error.may_have_happened() => "OutcomeUnknown",
        (
            _,
            Some(Cause::DiskFull | Cause::QuotaReached | Cause::TooManyUploads | Cause::TooManyUploadBytes),
        ) => "NoSpace",
        (_, Some(Cause::UploadEnded)) => "UploadEnded",
        (Error::Refused { .. }, _) => "Refused",
        (Error::Compacted { .. } | Error::ForeignCluster { .. }, _) => "Gap",
        _ if error.is_unreachable() => "Unavailable",
        (Error::Deadline { .. }, _) => "Timeout",
        (Error::Denied(_), _) => "Denied",
        (Error::Invalid(_) | Error::TooLarge { .. } | Error::Content(_), _) => "Invalid",
        (Error::Corrupt(_), _) => "Corrupt",
        _ => "Error",
    }
}
