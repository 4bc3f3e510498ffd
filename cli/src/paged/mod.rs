//! Work on many keys, for `import`, `export` and `restore --prefix`: a page of short values costs a few requests.
//!
//! ```text
//! keys in order -> page -> together: compare (`states`), write (`batches`) -> alone: each key that is left
//! ```
//!
//! A page decides only the plain cases. It leaves long values, and all keys of a request that has failed, to the step for single
//! keys. So that step alone names failures, and one bad key cannot fail its neighbours.

pub mod batches;
pub mod states;

use std::future::ready;

use futures::future::LocalBoxFuture;
use futures::stream::{self, LocalBoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::sync::{Semaphore, mpsc};

use crate::exit::{Exit, Failure};
use crate::local;

/// Maximum number of keys in a page.
pub const PAGE_KEYS: usize = 256;
/// Maximum length of a value that is handled with its page. A node sends no longer one together with others.
pub const SHORT_BYTES_MAX: u64 = 16 << 10;
/// Maximum number of pages in progress.
const PAGES_MAX: usize = 4;

/// The two steps of a command.
pub trait PagedWork {
    /// A key, or its file.
    type Item;
    /// An item that its page has left.
    type Left;

    /// Handles the items that can share requests, and returns the others. An error ends the command.
    fn together(&self, page: Vec<Self::Item>) -> LocalBoxFuture<'_, Result<Vec<Self::Left>, Failure>>;

    /// Handles one item. An error ends the command.
    fn alone(&self, left: Self::Left) -> LocalBoxFuture<'_, Result<(), Failure>>;
}

/// Handles all items, with at most `concurrency` steps at a time.
///
/// # Errors
/// The first one of a step, at once; or the first one of `items`, after all items before it are done.
pub async fn work_through<W: PagedWork>(
    work: &W,
    items: LocalBoxStream<'_, Result<W::Item, Failure>>,
    concurrency: usize,
) -> Result<(), Failure> {
    let turns = &Semaphore::new(concurrency);
    let finish = async |page| {
        let turn = turns.acquire().await;
        let left = work.together(page).await?;
        drop(turn);
        let alone = async |left| {
            let _turn = turns.acquire().await;
            work.alone(left).await
        };
        stream::iter(left).map(Ok).try_for_each_concurrent(concurrency, alone).await
    };
    let mut ending = Ok(());
    let items = items.scan(&mut ending, |ending, item| ready(item.map_err(|why| **ending = Err(why)).ok()));
    items.chunks(PAGE_KEYS).map(Ok).try_for_each_concurrent(PAGES_MAX.min(concurrency), finish).await?;
    ending
}

/// Returns the result of a request for a page; `None` if it has failed for a reason that may concern only some keys.
///
/// # Errors
/// No node answers.
pub fn if_answered<T>(result: Result<T, kv_client::Error>) -> Result<Option<T>, Failure> {
    match result.map_err(Failure::from) {
        Err(failure) if failure.exit == Exit::Unreachable => Err(failure),
        result => Ok(result.ok()),
    }
}

/// Runs a search on another thread, and returns what it passes to its argument. That returns false once the stream is dropped.
/// Items cross in pages, because each crossing wakes a thread. If the search panics, the stream ends with an error.
pub fn found_by<T: Send + 'static>(
    search: impl FnOnce(&mut dyn FnMut(T) -> bool) -> Result<(), Failure> + Send + 'static,
) -> LocalBoxStream<'static, Result<T, Failure>> {
    let (sender, mut receiver) = mpsc::channel(1);
    let searching = local::spawn_blocking(Box::new(move || {
        let mut page = Vec::new();
        let ending = search(&mut |item| {
            page.push(Ok(item));
            page.len() < PAGE_KEYS || sender.blocking_send(std::mem::take(&mut page)).is_ok()
        });
        page.extend(ending.err().map(Err));
        // Without a receiver, the command has failed already.
        _ = sender.blocking_send(page);
    }));
    let panic = stream::once(searching).filter_map(|ended| ready(ended.err()));
    let items = stream::poll_fn(move |context| receiver.poll_recv(context)).flat_map(stream::iter);
    items.chain(panic.map(|why| Err(Failure::error(why.to_string())))).boxed_local()
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// Handles even numbers together, and odd ones alone.
    #[derive(Default)]
    struct Numbers(RefCell<Vec<usize>>);

    impl PagedWork for Numbers {
        type Item = usize;
        type Left = usize;

        fn together(&self, page: Vec<usize>) -> LocalBoxFuture<'_, Result<Vec<usize>, Failure>> {
            let (even, odd): (Vec<_>, _) = page.into_iter().partition(|number| number % 2 == 0);
            self.0.borrow_mut().extend(even);
            Box::pin(ready(Ok(odd)))
        }

        fn alone(&self, number: usize) -> LocalBoxFuture<'_, Result<(), Failure>> {
            Box::pin(async move {
                tokio::task::yield_now().await;
                self.0.borrow_mut().push(number);
                Ok(())
            })
        }
    }

    /// Catches: an export that drops the keys before a damaged table; a failed search that passes for a complete one.
    #[tokio::test]
    async fn items_before_a_failed_search_are_done() {
        for count in [0, PAGE_KEYS, PAGE_KEYS + 1, 9 * PAGE_KEYS - 1] {
            let items = found_by(move |found| {
                assert!((0..count).all(found));
                Err(Failure::error("damaged"))
            });
            let numbers = Numbers::default();
            assert_eq!(work_through(&numbers, items, 3).await.unwrap_err().to_string(), "damaged");
            numbers.0.borrow_mut().sort_unstable();
            assert_eq!(numbers.0.into_inner(), Vec::from_iter(0..count));
        }
    }
}
