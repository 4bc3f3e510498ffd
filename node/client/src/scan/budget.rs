//! Ends a list early, so that one request of HTTP or S3 has a bounded cost although nodes send pages without entries.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::{Client, routing::Sought};

/// Number of barren pages after which a list ends. For each, a node has passed as many stored versions as it may, and found
/// nothing to list.
const BARREN_PAGES_MAX: u32 = 2;
/// Time after which a list asks for no further page.
const TIME_MAX: Duration = Duration::from_secs(5);

/// Start of the rest of a list. Unlike the name of its last entry, it may lie within a folder that is not listed yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListPosition {
    /// The first key. In a reverse scan: the end of the keys, exclusive.
    pub from: Bytes,
    /// See [`VersionsRequest::below`](kv_api::versions::VersionsRequest::below).
    pub below: Option<u64>,
}

/// Limit for the pages of one list. Its stream ends at this limit as if it were complete; [`ListBudget::rest`] tells the
/// difference. Clones share their state, and the default has no limit.
#[derive(Clone, Debug, Default)]
pub struct ListBudget(Option<Arc<SpentBudget>>);

#[derive(Debug)]
struct SpentBudget {
    deadline: Instant,
    barren_pages: AtomicU32,
    rest: OnceLock<ListPosition>,
}

impl ListBudget {
    /// Returns the budget of a request that begins now.
    #[must_use]
    pub fn of_request() -> Self {
        let deadline = Instant::now() + TIME_MAX;
        Self(Some(Arc::new(SpentBudget { deadline, barren_pages: AtomicU32::new(0), rest: OnceLock::new() })))
    }

    /// Returns where the list continues, if its stream has ended early. Has no meaning before the stream has ended.
    #[must_use]
    pub fn rest(&self) -> Option<&ListPosition> {
        self.0.as_ref()?.rest.get()
    }

    /// Counts a page that is not the last one. Returns true if the list ends before the next.
    pub(crate) fn ends_before(&self, from: &Bytes, below: Option<u64>, is_barren: bool) -> bool {
        let Some(spent) = &self.0 else { return false };
        spent.barren_pages.fetch_add(is_barren.into(), Relaxed);
        if spent.barren_pages.load(Relaxed) >= BARREN_PAGES_MAX || Instant::now() >= spent.deadline {
            spent.rest.get_or_init(|| ListPosition { from: from.clone(), below });
        }
        spent.rest.get().is_some()
    }
}

impl PartialEq for ListBudget {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_ref().map(Arc::as_ptr) == other.0.as_ref().map(Arc::as_ptr)
    }
}

impl Eq for ListBudget {}

/// Returns true if one group has both keys. A page that ends with the keys of its group may be empty at no cost.
pub(crate) fn is_one_group(client: &Client, first: &[u8], second: &[u8]) -> bool {
    client.router.owner(Sought::Key(first)).id() == client.router.owner(Sought::Key(second)).id()
}
