//! Converts arguments from Python.

use std::collections::BTreeMap;
use std::time::Duration;

use kv_client::{Attributes, Bytes, ContentHeader, Expect, Scan, Ttl, prefix_end};
use pyo3::exceptions::{PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::{PyBool, PyBytes, PyDelta, PyMapping, PyMemoryView, PyString};

use crate::records::{Key, absent};

fn wrong_type(expected: &str, found: &Bound<'_, PyAny>) -> PyErr {
    match found.get_type().name() {
        Ok(name) => PyTypeError::new_err(format!("expected {expected}, not {name}")),
        Err(error) => error,
    }
}

impl FromPyObject<'_, '_> for Key {
    type Error = PyErr;

    fn extract(key: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        if let Ok(bytes) = key.cast::<PyBytes>() {
            return Ok(Self(Bytes::copy_from_slice(bytes.as_bytes())));
        }
        let text = key.cast::<PyString>().map_err(|_| wrong_type("a key as str or bytes", &key))?;
        match text.to_str() {
            Ok(text) => Ok(Self(text.to_owned().into())),
            Err(_) => text.call_method1("encode", ("utf-8", "surrogateescape"))?.extract(),
        }
    }
}

/// A value in memory. `bytes` are borrowed. Other buffers are copied, because they may change before a retry.
pub struct Content(pub Bytes);

impl FromPyObject<'_, '_> for Content {
    type Error = PyErr;

    fn extract(value: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        if let Ok(bytes) = value.cast::<PyBytes>() {
            return Ok(Self(Bytes::from_owner(PyBackedBytes::from(bytes.to_owned()))));
        }
        if let Ok(text) = value.cast::<PyString>() {
            return text.encode_utf8()?.extract();
        }
        let wrong =
            |_| wrong_type("a value as str, bytes or another buffer (stage a file with `upload`)", &value);
        view_of(&value).map_err(wrong)?.call_method0("tobytes")?.extract()
    }
}

/// Returns the `memoryview` of a buffer. Refuses an array of objects, whose bytes are addresses in memory.
#[pyfunction]
pub fn view_of<'py>(buffer: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyMemoryView>> {
    let view = PyMemoryView::from(buffer)?;
    let format: String = view.getattr("format")?.extract()?;
    // The names of fields stand between colons.
    if format.split(':').step_by(2).any(|codes| codes.contains('O')) {
        return Err(PyTypeError::new_err("an array of objects has no bytes to store: pickle it first"));
    }
    Ok(view)
}

/// A time in seconds, or a `timedelta`.
pub struct Seconds(pub Duration);

impl FromPyObject<'_, '_> for Seconds {
    type Error = PyErr;

    fn extract(time: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        if time.is_instance_of::<PyDelta>() {
            return time.extract().map(Self);
        }
        let seconds: f64 = time.extract().map_err(|_| wrong_type("seconds or a timedelta", &time))?;
        Duration::try_from_secs_f64(seconds).map(Self).map_err(|_| {
            PyValueError::new_err(format!("a time must be finite and not negative, but is {seconds}"))
        })
    }
}

pub fn ttl_of(time: Option<Seconds>) -> Ttl {
    time.map_or(Ttl::Never, |time| Ttl::After(time.0))
}

/// A revision, or `kvnode.ABSENT`.
pub struct Expected(pub Expect);

impl FromPyObject<'_, '_> for Expected {
    type Error = PyErr;

    fn extract(expected: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        if expected.is(absent(expected.py())?) {
            return Ok(Self(Expect::Absent));
        }
        let revision = expected.extract().ok().filter(|_| !expected.is_instance_of::<PyBool>());
        revision
            .map(|revision| Self(Expect::Revision(revision)))
            .ok_or_else(|| wrong_type("a revision of 0 or more, or kvnode.ABSENT", &expected))
    }
}

/// A mapping from names to texts.
pub struct Metadata(BTreeMap<String, String>);

impl FromPyObject<'_, '_> for Metadata {
    type Error = PyErr;

    fn extract(mapping: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        let entries = mapping.cast::<PyMapping>()?.items()?;
        entries.iter().map(|entry| entry.extract()).collect::<PyResult<_>>().map(Self)
    }
}

pub fn attributes_of(content_type: Option<String>, metadata: Option<Metadata>) -> Attributes {
    let typed = content_type
        .into_iter()
        .fold(Attributes::new(), |all, text| all.with_header(ContentHeader::ContentType, text));
    metadata
        .into_iter()
        .flat_map(|metadata| metadata.0)
        .fold(typed, |all, (name, text)| all.with_metadata(&name, text))
}

/// The arguments of `scan`, as a `kvnode._arguments.Range`.
#[derive(FromPyObject)]
pub struct Range {
    prefix: Key,
    start: Option<Key>,
    end: Option<Key>,
    limit: Option<u64>,
    reverse: bool,
    keys_only: bool,
    omit_long_values: bool,
}

impl From<Range> for Scan {
    fn from(range: Range) -> Self {
        let end = [prefix_end(&range.prefix.0), range.end.map(|end| end.0)].into_iter().flatten().min();
        let start = range.prefix.0.max(range.start.map(|start| start.0).unwrap_or_default());
        let mut scan = match end {
            Some(end) => Scan::range(start.min(end.clone())..end),
            None => Scan::range(start..),
        };
        if let Some(limit) = range.limit {
            scan = scan.limit(limit);
        }
        if range.reverse {
            scan = scan.reverse();
        }
        if range.keys_only {
            scan = scan.keys_only();
        }
        if range.omit_long_values {
            scan = scan.omit_long_values();
        }
        scan
    }
}
