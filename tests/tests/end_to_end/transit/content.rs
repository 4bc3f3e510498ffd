//! Values that prove from their own bytes that they are one whole version.
//!
//! A value consists of blocks. Each block begins with the version and its own number, and continues with noise that
//! depends on both. So a block of another version, or at another place, is noticed.

use std::sync::LazyLock;

use bytes::Bytes;

use kv_tests::noise;

const BLOCK_BYTES: u64 = 64 << 10;
/// Three numbers of the version, and that of the block.
const LABEL_BYTES: usize = 32;

/// Copying from here is much faster than making new noise, and compresses as little.
static NOISE: LazyLock<Vec<u8>> = LazyLock::new(|| noise(0, 4 << 20));

/// One value of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Content {
    pub key: u64,
    pub id: u64,
    pub bytes: u64,
}

impl Content {
    /// Returns the whole value, in pieces.
    pub fn blocks(self) -> impl Iterator<Item = Bytes> + Send {
        (0..self.bytes.div_ceil(BLOCK_BYTES)).map(move |number| self.block(number))
    }

    fn block(self, number: u64) -> Bytes {
        let label = [self.key, self.id, self.bytes, number].map(u64::to_le_bytes).concat();
        let from = xxhash_rust::xxh3::xxh3_64(&label) % (NOISE.len() as u64 - BLOCK_BYTES);
        let block = [&label, &NOISE[from as usize..][..BLOCK_BYTES as usize - LABEL_BYTES]].concat();
        Bytes::from(block).slice(..BLOCK_BYTES.min(self.bytes - number * BLOCK_BYTES) as usize)
    }
}

/// Checks a download while it arrives. Panics at the first wrong byte: no failure of a node excuses that.
pub struct ContentCheck {
    /// Key and announced length. The id is that of the first label.
    content: Content,
    first_label: Vec<u8>,
    /// Rest of the current block.
    expected: Bytes,
    received: u64,
}

impl ContentCheck {
    pub fn new(key: u64, bytes: u64) -> Self {
        Self {
            content: Content { key, id: 0, bytes },
            first_label: vec![],
            expected: Bytes::new(),
            received: 0,
        }
    }

    pub fn add(&mut self, mut piece: &[u8]) {
        if self.first_label.len() < LABEL_BYTES {
            let (label, rest) = piece.split_at(piece.len().min(LABEL_BYTES - self.first_label.len()));
            self.first_label.extend(label);
            if self.first_label.len() < LABEL_BYTES {
                return;
            }
            self.content.id = u64::from_le_bytes(self.first_label[8..16].try_into().unwrap());
            self.compare(&self.first_label.clone());
            piece = rest;
        }
        self.compare(piece);
    }

    fn compare(&mut self, mut piece: &[u8]) {
        while !piece.is_empty() {
            assert!(!self.is_whole(), "more bytes than {:?} has", self.content);
            if self.expected.is_empty() {
                self.expected = self.content.block(self.received / BLOCK_BYTES);
            }
            let (part, rest) = piece.split_at(piece.len().min(self.expected.len()));
            let is_right = self.expected.split_to(part.len()) == part;
            assert!(is_right, "wrong bytes after offset {} of {:?}", self.received, self.content);
            (self.received, piece) = (self.received + part.len() as u64, rest);
        }
    }

    pub fn is_whole(&self) -> bool {
        self.received == self.content.bytes
    }
}

/// Catches: a check that accepts a mix of versions, blocks in another order, or the value of another key.
#[test]
fn check_accepts_only_one_whole_version() {
    let content = Content { key: 1, id: 7, bytes: 200_000 };
    let own: Vec<Bytes> = content.blocks().collect();
    let other: Vec<Bytes> = Content { id: 8, ..content }.blocks().collect();
    let passes = |key, blocks: &[&Bytes]| {
        let bytes = blocks.iter().map(|block| &block[..]).collect::<Vec<_>>().concat();
        let check = move || {
            let mut check = ContentCheck::new(key, content.bytes);
            bytes.chunks(31).for_each(|piece| check.add(piece));
            check.is_whole()
        };
        std::panic::catch_unwind(check).unwrap_or(false)
    };
    assert!(passes(1, &[&own[0], &own[1], &own[2], &own[3]]));
    assert!(!passes(2, &[&own[0], &own[1], &own[2], &own[3]]));
    assert!(!passes(1, &[&own[0], &own[1], &own[2]]));
    assert!(!passes(1, &[&own[0], &own[2], &own[1], &own[3]]));
    assert!(!passes(1, &[&own[0], &own[1], &other[2], &own[3]]));
}
