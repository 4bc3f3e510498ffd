//! Streams: lists, watches and feeds. Each `next` returns a list of records, which is empty at the end.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use futures::stream::{BoxStream, Fuse};
use futures::{FutureExt as _, Stream, StreamExt as _, TryStreamExt as _};
use kv_client::{Error, FeedMark, FeedReporter, StorePosition};
use pyo3::prelude::*;

use crate::call::Call;
use crate::errors::Failure;
use crate::process::ProcessLocal;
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

/// A stream that records its progress after each poll. So other threads, and handlers of signals, can read that while one waits.
struct Tracked<S, P> {
    stream: S,
    progress: Arc<Mutex<P>>,
    progress_of: fn(&mut S) -> Option<P>,
}

impl<S: Stream + Unpin, P> Stream for Tracked<S, P> {
    type Item = S::Item;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<S::Item>> {
        let Self { stream, progress, progress_of } = self.get_mut();
        let next = stream.poll_next_unpin(context);
        if let Some(now) = progress_of(stream) {
            *locked(progress) = now;
        }
        next
    }
}

fn locked<P>(progress: &Mutex<P>) -> MutexGuard<'_, P> {
    progress.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A watch. It returns one change at a time, so that its position is that of the caller.
#[pyclass(frozen, module = "kvnode._native")]
pub struct Watch {
    changes: Resource<Tracked<kv_client::Watch, StorePosition>>,
    position: Arc<Mutex<StorePosition>>,
}

impl Watch {
    /// Waits until the watch has begun.
    pub async fn begin(mut stream: kv_client::Watch) -> Result<Conversion, Error> {
        let position = Arc::new(Mutex::new(stream.store_position().await?));
        let progress_of = |watch: &mut kv_client::Watch| watch.store_position().now_or_never()?.ok();
        let changes = Tracked { stream, progress: position.clone(), progress_of };
        Ok(Box::new(
            |py| Ok(Py::new(py, Self { changes: Resource::new(py, changes)?, position })?.into_any()),
        ))
    }
}

#[pymethods]
impl Watch {
    fn next(&self, py: Python<'_>) -> PyResult<Call> {
        next_of(py, &self.changes, |change| vec![change])
    }

    fn position(&self) -> String {
        locked(&self.position).to_string()
    }

    fn close(&self) {
        self.changes.close();
    }
}

/// A feed. It returns one change at a time, so that a commit confirms only those that the caller has.
#[pyclass(frozen, module = "kvnode._native")]
pub struct Feed {
    changes: Resource<Tracked<kv_client::Feed, FeedProgress>>,
    progress: Arc<Mutex<FeedProgress>>,
    reporter: ProcessLocal<FeedReporter>,
}

struct FeedProgress {
    mark: FeedMark,
    has_next: bool,
}

impl FeedProgress {
    fn of(feed: &kv_client::Feed) -> Self {
        Self { mark: feed.mark(), has_next: feed.has_next() }
    }
}

impl Feed {
    pub fn new(py: Python<'_>, stream: kv_client::Feed) -> PyResult<Self> {
        let reporter = ProcessLocal::new(py, stream.progress())?;
        let progress = Arc::new(Mutex::new(FeedProgress::of(&stream)));
        let changes =
            Tracked { stream, progress: progress.clone(), progress_of: |feed| Some(FeedProgress::of(feed)) };
        Ok(Self { changes: Resource::new(py, changes)?, progress, reporter })
    }
}

#[pymethods]
impl Feed {
    fn next(&self, py: Python<'_>) -> PyResult<Call> {
        next_of(py, &self.changes, |change| vec![change])
    }

    fn has_next(&self) -> bool {
        locked(&self.progress).has_next
    }

    fn commit(&self, py: Python<'_>) -> PyResult<Call> {
        let reporter = self.reporter.get()?.clone();
        let mark = locked(&self.progress).mark.clone();
        Call::new(py, async move {
            reporter.done_through(mark);
            reporter.store().await
        })
    }

    fn close(&self) {
        self.changes.close();
    }
}
