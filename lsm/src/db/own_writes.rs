//! Detects writes that the body of a transaction makes through its database, and not through the transaction.
//!
//! If such a write changes a key that the body has read, each attempt is refused, and adds an entry to the log.

use std::cell::Cell;

use crate::store::Store;

thread_local! {
    /// Store of the innermost body that runs on this thread, and whether that body has written to it. The pointer is
    /// only compared.
    static WATCHED: Cell<(*const Store, bool)> = const { Cell::new((std::ptr::null(), false)) };
}

/// Runs `body`. Returns its result, and true if it has written to `store` on this thread.
pub(super) fn watch<T>(store: &Store, body: impl FnOnce() -> T) -> (T, bool) {
    let outer = WATCHED.replace((store, false));
    let result = body();
    (result, WATCHED.replace(outer).1)
}

/// Notes a call that may change `store`.
#[inline]
pub(super) fn note(store: &Store) {
    if std::ptr::eq(WATCHED.get().0, store) {
        WATCHED.set((store, true));
    }
}
