//! Reads the whole database.

use kv_lsm::{Bytes, Db, ScanRange, StoreError};

use super::script::{KEY_SPACE, KEYS};
use crate::key_model::Contents;
use crate::values::key;

/// Returns the name that a key of the key space has in the [`Contents`].
pub fn in_key_space(key: &[u8]) -> Bytes {
    [KEY_SPACE.as_bytes(), b"/", key].concat().into()
}

/// Returns the contents of a database, with those of its key space. Reads each key with a scan and with `get`, and checks that both are
/// equal.
///
/// # Errors
/// The database cannot be read.
///
/// # Panics
/// If the scan and `get` differ.
pub fn contents(db: &Db) -> Result<Contents, StoreError> {
    let mut found = contents_of_handle(db)?;
    for name in db.keyspaces() {
        let of_space = contents_of_handle(&*db.keyspace(name)?)?;
        found.extend(of_space.into_iter().map(|(key, value)| (in_key_space(&key), value)));
    }
    Ok(found)
}

fn contents_of_handle(db: &Db) -> Result<Contents, StoreError> {
    let mut found = Contents::new();
    for item in db.scan(ScanRange::default())? {
        let item = item?;
        let read = db.get(&item.key)?;
        let read = read.unwrap_or_else(|| panic!("{:?} is in the scan, but cannot be read", item.key));
        assert_eq!(read.revision, item.revision, "{:?}: the scan and the read differ", item.key);
        found.insert(item.key, read.value);
    }
    for absent in (0..KEYS).map(key).filter(|key| !found.contains_key(key)) {
        assert!(db.get(&absent)?.is_none(), "{absent:?} can be read, but is not in the scan");
    }
    Ok(found)
}
