//! RocksDB.

use std::path::Path;

use rocksdb::{BlockBasedOptions, Cache, DB, Options, WriteOptions};

use super::{CACHE_BYTES, Engine, MEMTABLE_BYTES, SEPARATED_BYTES_MIN};

pub struct Rocks(DB);

impl Rocks {
    pub fn open(dir: &Path, separated: bool) -> anyhow::Result<Self> {
        let cache = Cache::new_lru_cache(CACHE_BYTES);
        let mut blocks = BlockBasedOptions::default();
        blocks.set_block_cache(&cache);
        // By default, there is no filter, and each get would search all levels.
        let (bits_per_key, block_based) = (10.0, false);
        blocks.set_bloom_filter(bits_per_key, block_based);
        let mut options = Options::default();
        options.create_if_missing(true);
        options.set_block_based_table_factory(&blocks);
        options.set_write_buffer_size(MEMTABLE_BYTES);
        if separated {
            options.set_enable_blob_files(true);
            options.set_min_blob_size(SEPARATED_BYTES_MIN as u64);
            options.set_enable_blob_gc(true);
            options.set_blob_cache(&cache);
        }
        Ok(Self(DB::open(&options, dir)?))
    }
}

impl Engine for Rocks {
    fn put(&self, key: &[u8], value: &[u8], durable: bool) -> anyhow::Result<()> {
        let mut options = WriteOptions::default();
        options.set_sync(durable);
        Ok(self.0.put_opt(key, value, &options)?)
    }

    fn sync(&self) -> anyhow::Result<()> {
        let sync = true;
        Ok(self.0.flush_wal(sync)?)
    }

    fn get(&self, key: &[u8]) -> anyhow::Result<Option<usize>> {
        Ok(self.0.get_pinned(key)?.map(|value| value.len()))
    }

    fn scan(&self, from: &[u8], count: usize) -> anyhow::Result<usize> {
        // The other iterator of the crate would copy each key and value.
        let mut iter = self.0.raw_iterator();
        let mut seen = 0;
        iter.seek(from);
        while seen < count
            && let Some(value) = iter.value()
        {
            // No value is empty.
            seen += usize::from(!value.is_empty());
            iter.next();
        }
        iter.status()?;
        Ok(seen)
    }

    fn close(self: Box<Self>) -> anyhow::Result<()> {
        self.0.flush()?;
        let wait = true;
        self.0.cancel_all_background_work(wait);
        Ok(())
    }
}

/// Stands in for a function that RocksDB 7.8 lacks. The crate's `Options` refer to it, but call it only if they have a
/// write buffer manager, and these have none.
#[cfg(system_rocksdb)]
// SAFETY: The signature is that of RocksDB's C API. A newer shared library may have the same symbol, which is never called.
#[unsafe(no_mangle)]
extern "C" fn rocksdb_write_buffer_manager_destroy(_manager: *mut std::ffi::c_void) {
    unreachable!("the benchmark creates no write buffer manager");
}
