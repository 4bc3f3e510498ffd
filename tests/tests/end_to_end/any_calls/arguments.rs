//! Arguments of calls. Most come from small pools or from earlier answers, so that calls meet each other's keys, uploads,
//! scans and sessions. The others are at or beyond a limit.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::LazyLock;

use bytes::Bytes;
use kv_api::kv::Cursor;
use kv_api::limits::{BATCH_OPS_MAX, KEY_BYTES_MAX, TTL_MS_MAX, TTL_MS_MIN};
use kv_api::once::{SessionGrant, WriteId};
use kv_api::uploads::{UploadName, UploadTicket};
use kv_vlog::UploadId;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, RngExt as _, SeedableRng as _};

/// The lowest setting of `limits.batch_ops_max`.
pub const FEW_OPS: usize = 40;

const KEYS: [&[u8]; 8] = [b"a", b"a\0", b"a/1", b"a/2", b"b", b"n", b"\0", b"\xff\xff"];
const ODD_KEYS: [&[u8]; 9] = [
    b"",
    b"\0kv/",
    b"\0kv/other",
    b"\0kv/feature/sessions",
    b"\0kv/feature/cluster-version",
    b"\0kv/user/app",
    b"\0kv/part/",
    b"\0kv/part0",
    b"\0kv/space/\0\0\0\x01a",
];
const SHORT_VALUES: [&str; 10] = [
    "",
    "0",
    "7",
    "42",
    " -3\n",
    "x",
    "9223372036854775807",
    "-9223372036854775808",
    "0000000000000000000000000000001",
    "00000000000000000000000000000001",
];

/// 2 MiB that do not compress, and as many that do.
static CONTENTS: LazyLock<[Bytes; 2]> = LazyLock::new(|| {
    let mut noise = vec![0; 2 << 20];
    StdRng::seed_from_u64(0).fill_bytes(&mut noise);
    [noise.into(), vec![b'z'; 2 << 20].into()]
});

/// Places that calls may name. All belong to the test.
#[derive(Clone)]
pub struct OwnPlaces {
    /// Directory for checkpoints.
    pub checkpoints: PathBuf,
    /// Data directory of the node.
    pub data: PathBuf,
    /// Addresses of the node, and of listeners that close each connection.
    pub addresses: Vec<String>,
}

/// Source of arguments.
pub struct ArgumentPools {
    pub rng: StdRng,
    pub places: OwnPlaces,
    /// True once the store has ranges. No call switches them on before.
    pub has_ranges: bool,
    /// Last known revision of each key.
    pub revisions: BTreeMap<Bytes, u64>,
    /// Highest known revision.
    pub newest: u64,
    /// Token and number of parts of the last upload that has begun for each key.
    pub uploads: BTreeMap<Bytes, (u64, u64)>,
    /// Key of the last join.
    pub joined: Bytes,
    pub grant: SessionGrant,
    pub last_write: WriteId,
    /// Number of the last write with an ordinary id.
    writes: u64,
    pub cursor: Cursor,
    pub backup: u64,
    pub backup_files: Vec<String>,
}

impl ArgumentPools {
    pub fn new(seed: u64, places: OwnPlaces) -> Self {
        Self {
            rng: StdRng::seed_from_u64(seed),
            places,
            has_ranges: false,
            revisions: BTreeMap::new(),
            newest: 0,
            uploads: BTreeMap::new(),
            joined: Bytes::new(),
            grant: SessionGrant { issued: 0, random: [0; 8] },
            last_write: WriteId { session: [0; 14], number: 0 },
            writes: 0,
            cursor: Cursor { snapshot: 0, from: Bytes::new() },
            backup: 0,
            backup_files: vec!["CURRENT".into()],
        }
    }

    pub fn below(&mut self, end: u32) -> u32 {
        self.rng.random_range(0..end)
    }

    pub fn one_in(&mut self, cases: u32) -> bool {
        self.below(cases) == 0
    }

    pub fn pick<T: Clone>(&mut self, pool: &[T]) -> T {
        pool.choose(&mut self.rng).unwrap().clone()
    }

    /// Returns `None`, except in one of so many cases.
    pub fn rarely<T>(&mut self, cases: u32, make: impl FnOnce(&mut Self) -> T) -> Option<T> {
        self.one_in(cases).then(|| make(self))
    }

    /// Returns a few items. Rare lists are empty, or repeat an item up to a limit of batches.
    pub fn list<T: Clone>(&mut self, mut make: impl FnMut(&mut Self) -> T) -> Vec<T> {
        let length = match self.below(50_000) {
            0 => BATCH_OPS_MAX as usize / self.pick(&[1, 2, 3]) - self.pick(&[0, 1]),
            1..500 => self.pick(&[0, 16, 17, FEW_OPS / 2, FEW_OPS - 1, FEW_OPS, FEW_OPS + 1, 129]),
            _ => return (0..self.pick(&[1, 1, 1, 2, 2, 3, 5])).map(|_| make(self)).collect(),
        };
        vec![make(self); length]
    }

    /// Returns a number beside a power of two, or beside the end of its type.
    pub fn extreme(&mut self) -> u64 {
        let power = 1u64.checked_shl(self.pick(&[0, 7, 16, 17, 20, 22, 31, 32, 48, 63, 64])).unwrap_or(0);
        power.wrapping_add_signed(self.pick(&[-2, -1, -1, 0, 0, 1]))
    }

    /// Returns the usual number, or an extreme one.
    pub fn mostly(&mut self, usual: u64) -> u64 {
        self.rarely(20, Self::extreme).unwrap_or(usual)
    }

    /// Returns a number below `end`, or an extreme one.
    pub fn small(&mut self, end: u32) -> u32 {
        let usual = self.below(end);
        self.mostly(usual.into()) as u32
    }

    pub fn key(&mut self) -> Bytes {
        match self.below(400) {
            0 => CONTENTS[1].slice(..KEY_BYTES_MAX as usize + self.pick(&[0, 1, 2, 3]) - 1),
            1..8 => Bytes::from_static(self.pick(&ODD_KEYS)),
            8..10 => {
                let upload = UploadId(self.upload_of(KEYS[0].into()).id());
                Bytes::copy_from_slice(&upload.part_key(self.pick(&[0, u32::MAX])))
            }
            10..50 => format!("k{}", self.below(300)).into(),
            _ => Bytes::from_static(self.pick(&KEYS)),
        }
    }

    /// Returns the bounds of a range, in any order.
    pub fn range(&mut self) -> (Bytes, Option<Bytes>) {
        let from = if self.one_in(4) { Bytes::new() } else { self.key() };
        let to = match self.below(4) {
            0 => None,
            1 => Some([&from, &b"\0"[..]].concat().into()),
            _ => Some(self.key()),
        };
        (from, to)
    }

    pub fn value(&mut self) -> Bytes {
        let length = match self.below(1_000) {
            0 => self.pick(&[256 << 10, (256 << 10) + 1, (1 << 20) + 1]),
            1..30 => self.below(20_000),
            30..400 => self.below(2_000),
            _ => return self.pick(&SHORT_VALUES).into(),
        };
        self.pick(&*CONTENTS).slice(..length as usize)
    }

    pub fn ttl_ms(&mut self) -> u64 {
        let usual = self.pick(&[TTL_MS_MIN, TTL_MS_MIN, 1_001, 60_000, TTL_MS_MAX]);
        self.rarely(30, |pools| pools.pick(&[TTL_MS_MIN - 1, TTL_MS_MAX + 1])).unwrap_or(self.mostly(usual))
    }

    /// Returns a revision near the newest one, or an extreme one.
    pub fn revision(&mut self) -> u64 {
        let entries = self.pick(&[0, 0, 0, -1, -20, -2_000, 1, 50]);
        self.mostly(self.newest.saturating_add_signed(entries << 16))
    }

    pub fn upload_of(&mut self, key: Bytes) -> UploadName {
        let usual = if key.last().is_some_and(|byte| byte % 2 == 1) {
            kv_api::multipart::multipart_number(0)
        } else {
            0
        };
        let number = self.rarely(30, |pools| pools.pick(&[1, u64::MAX])).unwrap_or(usual);
        UploadName { key, number }
    }

    pub fn ticket_of(&mut self, key: Bytes) -> UploadTicket {
        let name = self.upload_of(key);
        let token = self.mostly(self.uploads.get(&name.key).map_or(0, |(token, _)| *token));
        UploadTicket { name, token }
    }

    pub fn write_id(&mut self) -> WriteId {
        self.writes += 1;
        let grant = self.grant;
        let id = match self.below(40) {
            0 | 1 => self.last_write,
            2 => WriteId { session: grant.session(u16::MAX - self.below(4) as u16), number: self.extreme() },
            3 => {
                let seconds = self.pick(&[i32::MIN, -3_601, -3_599, 1, 3_599, 3_700, i32::MAX]);
                let issued = grant.issued.saturating_add_signed(seconds);
                WriteId { session: SessionGrant { issued, ..grant }.session(0), number: self.writes }
            }
            _ => WriteId { session: grant.session(self.below(300) as u16), number: self.writes },
        };
        self.last_write = id;
        id
    }

    /// Returns the path for a checkpoint.
    pub fn directory(&mut self) -> String {
        let name = match self.below(8) {
            0 => self.pick(&["", "0", "0/inner", "none/inner", "0/../1", "nul\0"]).into(),
            1 => "long".repeat(100),
            _ => self.below(1_000).to_string(),
        };
        let parent = if self.one_in(12) { &self.places.data } else { &self.places.checkpoints };
        parent.join(name).to_str().unwrap().into()
    }

    /// Returns an address for a member.
    pub fn address(&mut self) -> String {
        match self.below(12) {
            0 => self.pick(&["", ":", "no address"]).into(),
            _ => self.places.addresses.choose(&mut self.rng).unwrap().clone(),
        }
    }
}
