//! Streams: lists, watches and feeds. Each `next` returns a list of records, which is empty at the end.

use futures::stream::{BoxStream, Fuse};
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use kv_client::Error;
use pyo3::prelude::*;

use crate::call::Call;
use crate::errors::Failure;
use crate::records::{Conversion, ToPython};
use crate::resource::Resource;

/// Maximum number of records that one call returns, so that a long list needs few calls.
const RECORDS_MAX: usize = 256;

type RecordLists = Fuse<BoxStream<'static, Result<Vec<Conversion>, Error>>>;

/// Returns the call for the next records. A closed stream has ended.
fn next_of<S, T>(py: Python<'_>, stream: &Resource<S>, into_list: fn(S::Ok) -> Vec<T>) -> PyResult<Call>
where
    S: futures::TryStream<Error = Error> + Unpin + Send + 'static,
    S::Ok: Send + 'static,
    T: ToPython + Send + 'static,
{
    let next = stream.with(|mut stream| async move { Ok(stream.try_next().await?) })?;
    Call::new(py, async move {
        match next.await {
            Err(Failure::Closed) => Ok(Vec::new()),
            next => next.map(|next| next.map(into_list).unwrap_or_default()),
        }
    })
}

/// Records that need no confirmation.
#[pyclass(frozen, generic, module = "kvnode._native")]
pub struct Items(Resource<RecordLists>);

impl Items {
    pub fn new<T: ToPython + Send + 'static>(
        py: Python<'_>,
        records: impl Stream<Item = Result<T, Error>> + Send + 'static,
    ) -> PyResult<Self> {
        let records = records.map_ok(|record| -> Conversion { Box::new(|py| record.to_python(py)) });
        Self::of_boxed(py, records.boxed())
    }

    fn of_boxed(py: Python<'_>, records: BoxStream<'static, Result<Conversion, Error>>) -> PyResult<Self> {
        let lists = records.try_ready_chunks(RECORDS_MAX).flat_map(|chunk| {
            let (records, error) =
                chunk.map_or_else(|failed| (failed.0, Some(failed.1)), |records| (records, None));
            // The records before an error are returned first.
            futures::stream::iter(
                (!records.is_empty()).then_some(Ok(records)).into_iter().chain(error.map(Err)),
            )
        });
        Resource::new(py, lists.boxed().fuse()).map(Self)
    }
}

#[pymethods]
impl Items {
    fn next(&self, py: Python<'_>) -> PyResult<Call> {
        next_of(py, &self.0, |records| records)
    }

    fn close(&self) {
        self.0.close();
    }
}

/// A watch. It returns one change at a time, so that its position is that of the caller.
#[pyclass(frozen, module = "kvnode._native")]
pub struct Watch(Resource<kv_client::Watch>);

impl ToPython for kv_client::Watch {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        Ok(Py::new(py, Watch(Resource::new(py, self)?))?.into_any())
    }
}

#[pymethods]
impl Watch {
    fn next(&self, py: Python<'_>) -> PyResult<Call> {
        next_of(py, &self.0, |change| vec![change])
    }

    fn position(&self, py: Python<'_>) -> PyResult<Call> {
        Call::new(py, self.0.with(|mut watch| async move { Ok(watch.store_position().await?.to_string()) })?)
    }

    fn close(&self) {
        self.0.close();
    }
}

/// A feed. It returns one change at a time, so that a commit confirms only those that the caller has.
#[pyclass(frozen, module = "kvnode._native")]
pub struct Feed(Resource<kv_client::Feed>);

impl Feed {
    pub fn new(py: Python<'_>, feed: kv_client::Feed) -> PyResult<Self> {
        Resource::new(py, feed).map(Self)
    }
}

#[pymethods]
impl Feed {
    fn next(&self, py: Python<'_>) -> PyResult<Call> {
        next_of(py, &self.0, |change| vec![change])
    }

    fn has_next(&self, py: Python<'_>) -> PyResult<Call> {
        Call::new(py, self.0.with(|feed| async move { Ok(feed.has_next()) })?)
    }

    fn commit(&self, py: Python<'_>) -> PyResult<Call> {
        Call::new(py, self.0.with(|mut feed| async move { Ok(feed.commit().await?) })?)
    }

    fn close(&self) {
        self.0.close();
    }
}
