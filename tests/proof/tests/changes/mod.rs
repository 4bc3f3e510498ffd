//! The changes on disk: their kinds, crashes, damage and limits.

mod crashes;
mod kinds;
mod limits;

use std::path::PathBuf;
use std::sync::Arc;

use kv_lsm::changes::visit_logged;
use kv_lsm::{Db, Options, Seq, Store, StoreError};
use kv_manifest::names;
use kv_proof::world::{TestProcess, dir, shared};
use kv_vfs::MemVfs;

/// The list in memory is too short for any change.
fn options() -> Options {
    Options {
        change_list_bytes: 1,
        change_log_bytes: 1 << 30,
        manifest_history_age: None,
        ..Options::default()
    }
}

fn open(disk: &MemVfs, options: Options) -> (Db, Arc<TestProcess<()>>) {
    let process = TestProcess::new(());
    (Db::open_in(&process.environment(&shared(disk)), dir(), options).unwrap(), process)
}

fn files(disk: &MemVfs) -> Vec<PathBuf> {
    let has_changes =
        |path: &PathBuf| names::changes_start(path.file_name().unwrap().to_str().unwrap()).is_some();
    disk.files().into_iter().filter(has_changes).collect()
}

/// All that a reader gets from revision 0 on.
#[derive(Debug, Default, PartialEq)]
struct ReadChanges {
    /// Revisions and keys.
    changes: Vec<(Seq, String)>,
    /// The revisions before and at the end of each hole.
    holes: Vec<(Seq, Seq)>,
}

impl ReadChanges {
    fn of(store: &Store) -> Self {
        let mut read = Self::default();
        let mut after = 0;
        while after < store.newest_revision() {
            let visited = visit_logged(store, after, &mut |change, _| {
                read.changes.push((change.revision, String::from_utf8(change.key.to_vec()).unwrap()));
                true
            });
            let next = match visited {
                Err(StoreError::Compacted { oldest, .. }) => {
                    let begun = read.holes.pop_if(|(_, end)| *end == after);
                    read.holes.push((begun.map_or(after, |(before, _)| before), oldest));
                    oldest
                }
                visited => visited.unwrap(),
            };
            assert!(next > after);
            after = next;
        }
        read
    }

    /// Checks that these are exactly the written changes outside the holes. Returns the number of holes.
    #[track_caller]
    fn compare(self, written: &[(Seq, String)]) -> usize {
        let is_lost = |seq: Seq| self.holes.iter().any(|(before, end)| *before < seq && seq <= *end);
        assert_eq!(self.changes, Vec::from_iter(written.iter().filter(|(seq, _)| !is_lost(*seq)).cloned()));
        self.holes.len()
    }
}

fn put(db: &Db, key: &str) -> (Seq, String) {
    (db.put(key, "").unwrap(), key.into())
}

fn put_and_flush(db: &Db, key: &str) -> (Seq, String) {
    let change = put(db, key);
    db.store().flush().unwrap();
    change
}
