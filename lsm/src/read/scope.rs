//! Scope of a reader of an embedded database.

use std::sync::Arc;

use kv_vfs::DirLock;

/// Ties a snapshot or an iterator to its [`Db`](crate::Db). Readers of a [`Store`](crate::Store) have the default.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReadScope {
    /// Keeps the directory locked. The next open would delete files that the reader still needs.
    pub _lock: Option<Arc<dyn DirLock>>,
}
