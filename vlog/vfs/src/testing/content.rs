//! Contents of a file in memory.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

const PAGE: usize = 4096;

#[derive(Clone, Debug)]
pub(super) enum FileChange {
    Write { offset: u64, bytes: Vec<u8> },
    SetLen(u64),
}

/// Contents of a file, in pages that are shared between the current data, the synced data and all clones. A missing
/// page is all zeroes. Invariant: bytes of a page at or beyond `len` are zero.
#[derive(Clone, Debug, Default)]
pub(super) struct Content {
    len: u64,
    pages: BTreeMap<u64, Arc<[u8; PAGE]>>,
}

/// A part of a page, and where its bytes are in the caller's buffer.
struct Part {
    page: u64,
    /// Bytes of the page.
    within: Range<usize>,
    in_buf: Range<usize>,
}

/// Cuts the range `[offset, offset + len)` at the borders of pages.
fn parts(offset: u64, len: usize) -> impl Iterator<Item = Part> {
    let mut done = 0;
    std::iter::from_fn(move || {
        let at = offset + done as u64;
        let start = (at % PAGE as u64) as usize;
        let n = (PAGE - start).min(len - done);
        let part = Part { page: at / PAGE as u64, within: start..start + n, in_buf: done..done + n };
        done += n;
        (n > 0).then_some(part)
    })
}

impl Content {
    pub(super) fn apply(&mut self, change: &FileChange) {
        match change {
            FileChange::Write { offset, bytes } => self.write(*offset, bytes),
            FileChange::SetLen(len) => self.set_len(*len),
        }
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Self {
        let mut content = Self::default();
        content.write(0, bytes);
        content
    }

    pub(super) fn len(&self) -> u64 {
        self.len
    }

    /// Reads up to the end of the file. Returns the number of bytes that were read.
    pub(super) fn read(&self, offset: u64, buf: &mut [u8]) -> usize {
        let available = usize::try_from(self.len.saturating_sub(offset)).unwrap_or(usize::MAX).min(buf.len());
        for Part { page, within, in_buf } in parts(offset, available) {
            let Some(to) = buf.get_mut(in_buf) else { break };
            match self.pages.get(&page).and_then(|page| page.get(within)) {
                Some(from) => to.copy_from_slice(from),
                None => to.fill(0),
            }
        }
        available
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = vec![0; self.len as usize];
        self.read(0, &mut bytes);
        bytes
    }

    /// Writes `bytes`, and extends the file if necessary. `offset + bytes.len()` must fit into a `u64`.
    pub(super) fn write(&mut self, offset: u64, bytes: &[u8]) {
        for Part { page, within, in_buf } in parts(offset, bytes.len()) {
            let page = self.pages.entry(page).or_insert_with(|| Arc::new([0; PAGE]));
            if let (Some(to), Some(from)) = (Arc::make_mut(page).get_mut(within), bytes.get(in_buf)) {
                to.copy_from_slice(from);
            }
        }
        if !bytes.is_empty() {
            self.len = self.len.max(offset + bytes.len() as u64);
        }
    }

    pub(super) fn set_len(&mut self, len: u64) {
        if len < self.len {
            self.pages.split_off(&len.div_ceil(PAGE as u64));
            let rest = (len % PAGE as u64) as usize..PAGE;
            let last = self.pages.get_mut(&(len / PAGE as u64));
            if let Some(cut) = last.and_then(|page| Arc::make_mut(page).get_mut(rest)) {
                cut.fill(0);
            }
        }
        self.len = len;
    }

    /// Copies the pages with `[offset, offset + len)` from `other`, but not the length.
    pub(super) fn adopt(&mut self, other: &Self, offset: u64, len: usize) {
        for Part { page, .. } in parts(offset, len) {
            match other.pages.get(&page) {
                Some(bytes) => self.pages.insert(page, bytes.clone()),
                None => self.pages.remove(&page),
            };
        }
    }
}
