//! Compression of values and of their chunks with zstd.

use std::cell::RefCell;

/// Rules for compression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compression {
    /// zstd level; `None`: never compress.
    pub level: Option<i32>,
    /// Values shorter than this many bytes stay raw. Default 512.
    pub bytes_min: usize,
}

impl Default for Compression {
    fn default() -> Self {
        Self { level: Some(1), bytes_min: 512 }
    }
}

/// Returns the compressed bytes, or `None` if compression saves less than an eighth. From 4 KiB on, a sample
/// of the start and the middle is compressed first, so that incompressible values cost little time.
pub(crate) fn compress(raw: &[u8], compression: &Compression) -> Option<Vec<u8>> {
    const SAMPLED_VALUE_BYTES_MIN: usize = 4 << 10;
    let level = compression.level?;
    if raw.len() < compression.bytes_min {
        return None;
    }
    if raw.len() >= SAMPLED_VALUE_BYTES_MIN {
        let half_sample = (raw.len() / 16).clamp(512, 2 << 10);
        let middle = raw.len() / 2;
        let sample = [raw.get(..half_sample)?, raw.get(middle..middle + half_sample)?].concat();
        // The whole value has more repetitions than the sample. So it is worth a try if the sample shrinks at all.
        if !with_compressed(&sample, level, |compressed| compressed.len() < sample.len())? {
            return None;
        }
    }
    let saves_enough = |compressed: &[u8]| compressed.len() < raw.len() - raw.len() / 8;
    with_compressed(raw, level, |compressed| saves_enough(compressed).then(|| compressed.to_vec()))?
}

thread_local! {
    /// A new zstd context costs more time than the compression of a small value. So each thread keeps a
    /// compressor with its buffer, and a decompressor.
    static COMPRESSOR: RefCell<Option<ThreadCompressor>> = const { RefCell::new(None) };
    static DECOMPRESSOR: RefCell<Option<zstd::bulk::Decompressor<'static>>> = const { RefCell::new(None) };
}

struct ThreadCompressor {
    level: i32,
    zstd: zstd::bulk::Compressor<'static>,
    compressed: Vec<u8>,
}

/// Compresses `raw` and passes the result to `f`. Returns `None` if zstd fails.
fn with_compressed<T>(raw: &[u8], level: i32, f: impl FnOnce(&[u8]) -> T) -> Option<T> {
    COMPRESSOR.with_borrow_mut(|kept| {
        let compressor = match kept {
            Some(compressor) if compressor.level == level => compressor,
            other => {
                let zstd = zstd::bulk::Compressor::new(level).ok()?;
                other.insert(ThreadCompressor { level, zstd, compressed: Vec::new() })
            }
        };
        compressor.compressed.clear();
        compressor.compressed.reserve(zstd::zstd_safe::compress_bound(raw.len()));
        compressor.zstd.compress_to_buffer(raw, &mut compressor.compressed).ok()?;
        Some(f(&compressor.compressed))
    })
}

pub(crate) fn decompress(compressed: &[u8], value_bytes: u64) -> Result<Vec<u8>, String> {
    // Damaged data cannot use too much memory: `value_bytes` comes from a verified header, and zstd does not
    // write more than that.
    let mut raw = Vec::with_capacity(value_bytes as usize);
    decompress_with(value_bytes, |zstd| zstd.decompress_to_buffer(compressed, &mut raw))?;
    Ok(raw)
}

/// Fills `out`, which must have the uncompressed length.
pub(crate) fn decompress_into(compressed: &[u8], out: &mut [u8]) -> Result<(), String> {
    decompress_with(out.len() as u64, |zstd| zstd.decompress_to_buffer(compressed, out))
}

/// Runs `decompress`, which must return the length `value_bytes`, with the decompressor of this thread.
fn decompress_with(
    value_bytes: u64,
    decompress: impl FnOnce(&mut zstd::bulk::Decompressor<'static>) -> std::io::Result<usize>,
) -> Result<(), String> {
    let length = DECOMPRESSOR.with_borrow_mut(|kept| {
        let zstd = match kept {
            Some(zstd) => zstd,
            none => none.insert(zstd::bulk::Decompressor::new()?),
        };
        decompress(zstd)
    });
    let length = length.map_err(|e| format!("zstd: {e}"))?;
    if length as u64 != value_bytes {
        return Err(format!("decompresses to {length} bytes instead of {value_bytes}"));
    }
    Ok(())
}
