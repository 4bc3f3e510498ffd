//! Invalid contents with valid checksums, as the programs in `tests/fuzz` make them.

use kv_vfs::{AlignedBuf, MemVfs};

use super::*;
use crate::format::record::{self, Parsed};
use crate::format::{NUMBER_MAX, RECORD_HEADER_BYTES};
use crate::value::value_crc;

const IDENTITY: SegmentIdentity = SegmentIdentity {
    cluster_id: [7; 16],
    incarnation: 0,
    group_id: 0,
    segment: 1,
    file: 1,
    generation: 0,
    epoch: 1,
};

fn encoded(index: u64, payload: Payload) -> Vec<u8> {
    let mut out = AlignedBuf::new();
    record::put_entry(&mut out, &Entry { at: Position { term: 1, index }, time: 0, payload });
    out.as_slice().to_vec()
}

/// Catches: an overflow in the computation of the next segment, epoch, group or index.
#[test]
fn numbers_in_files_are_accepted_up_to_their_limit() {
    for (number, is_valid) in [(NUMBER_MAX, true), (NUMBER_MAX + 1, false)] {
        let (at, state) = (Some(Position { term: 1, index: number }), HardState::default());
        for (identity, state) in [
            (SegmentIdentity { segment: number, ..IDENTITY }, state),
            (SegmentIdentity { epoch: number, ..IDENTITY }, state),
            (IDENTITY, HardState { last: at, ..state }),
            (IDENTITY, HardState { purged: at, ..state }),
            (IDENTITY, HardState { committed_next: number + 1, ..state }),
        ] {
            let decoded =
                SegmentHeader::decode(Path::new("1.seg"), &SegmentHeader::encode(&identity, &state).0);
            assert_eq!(decoded.is_ok(), is_valid, "{identity:?} {state:?}");
        }
        let group = GroupHeader { length: 4096, used: 96, ..GroupHeader::default() };
        for group in [
            GroupHeader { segment: number, ..group },
            GroupHeader { epoch: number, ..group },
            GroupHeader { committed_next: number + 1, ..group },
            GroupHeader { number: u32::MAX - u32::from(is_valid), ..group },
        ] {
            assert_eq!(GroupHeader::decode(&group.encode().0).is_ok(), is_valid, "{group:?}");
        }
        assert_eq!(record::parse(&encoded(number, Payload::Blank).into()).is_ok(), is_valid);
    }
}

/// Catches: the same overflows, for segments that recovery does not read.
#[test]
fn recovery_refuses_a_catalog_with_numbers_above_the_limit() {
    let vfs: Arc<dyn Vfs> = Arc::new(MemVfs::new());
    let recovers = |segment, first, last, purged| {
        let (first_index, last_index) = (Some(first), Some(last));
        let segments = vec![SegmentDescriptor {
            kind: SegmentKind::Log,
            identity: SegmentIdentity { segment, ..IDENTITY },
            path: "/1.seg".into(),
            sealed: Some(SegmentSummary { first_index, last_index, ..SegmentSummary::default() }),
        }];
        let purged = Some(Position { term: 1, index: purged });
        let input = RecoverInput { segments, purged, replay_from: u64::MAX, ..RecoverInput::default() };
        recover(&vfs, input, &mut Replayed::default()).is_ok()
    };
    assert!(recovers(NUMBER_MAX, 0, NUMBER_MAX, NUMBER_MAX));
    assert!(!recovers(1, 1, 0, 0));
    for number in [NUMBER_MAX + 1, u64::MAX - 1, u64::MAX] {
        assert!(!recovers(number, 0, 0, 0) && !recovers(1, 0, number, 0) && !recovers(1, 0, 0, number));
    }
}

/// Catches: an acknowledged entry that recovery would refuse.
#[test]
fn entry_above_the_highest_index_is_not_appended() {
    let mut home = Home::new(1 << 20);
    let (log, _) = home.open();
    append(&log, vec![put(1, NUMBER_MAX, Bytes::new())]);
    let appended = log.append(vec![put(1, NUMBER_MAX + 1, Bytes::new())], Box::new(|_| {}));
    assert!(matches!(appended, Err(VlogError::Refused { .. })), "{appended:?}");
    log.close().unwrap();
    assert_eq!(home.recover().unwrap().1.entries.len(), 1);
}

/// Catches: an entry whose checksum in the file differs from the one that other replicas compute, because a field
/// that its kind does not use is not zero.
#[test]
fn decoded_entry_has_the_checksum_of_its_record() {
    const HEAD: usize = RECORD_HEADER_BYTES as usize;
    let key = || Bytes::from_static(b"key");
    let ops = [
        Op::Delete { key: key() },
        Op::Check { key: key(), expect: Expect::Absent },
        Op::Check { key: key(), expect: Expect::Seq(5) },
        Op::CheckRange(RangeCheck::new(b"a", Some(b"b"), 5, 1).unwrap()),
        Op::Add { key: key(), summand: -1 },
        Op::Session { id: key(), number: 5, is_repeated: false },
        Op::Attributes { op: 0, attributes: key() },
        Op::WriteTime { seconds: 5 },
        Op::Owned { key: key() },
        Op::Kept { op: 0, revision: 70_000, written_at: Some(5) },
        Op::PartsOf { op: 1, id: 70_000 },
    ];
    let payloads = ops.map(|op| Payload::Ops(vec![op])).into_iter();
    for payload in payloads.chain([Payload::Blank, Payload::Membership(key())]) {
        let (has_op, good) = (!payload.ops().is_empty(), encoded(1, payload));
        for at in 0..good.len() {
            // One more byte follows the record, so that its length may grow.
            let mut bytes = [&good[..], &[0]].concat();
            bytes[at] ^= 1;
            let (head, body) = bytes[..good.len()].split_at_mut(HEAD);
            let crc = if has_op {
                let crc = crc32fast::hash(&body[4..]);
                body[..4].copy_from_slice(&crc.to_le_bytes());
                record::record_crc(head, [crc].into_iter(), &[])
            } else {
                record::record_crc(head, std::iter::empty(), body)
            };
            head[8..12].copy_from_slice(&crc.to_le_bytes());
            match record::parse(&bytes.into()) {
                Ok((Parsed::Entry(entry, _), crc)) => {
                    assert_eq!(entry.record_checksum(), Some(crc), "byte {at} of {entry:?}");
                }
                other => assert!(!(8..12).contains(&at), "the record is unchanged: {other:?}"),
            }
        }
    }
}

/// Catches: a value that claims any length, and is read as an empty one.
#[test]
fn chunks_without_a_length_are_refused() {
    let (codec, value_bytes, expires, head) = (Codec::Chunked, 5, Expiry::NEVER, Bytes::from(vec![0; 8]));
    let crc = value_crc(b"key", codec, value_bytes, expires, &head);
    let value = StoredValue { codec, crc, value_bytes, expires, head, body: Bytes::new() };
    assert!(value.verify(b"key").is_err());
}

/// Catches: 4 GiB that are allocated for the length in a pointer, before the read fails.
#[test]
fn long_read_is_compared_with_the_length_of_its_file() {
    let mut home = Home::new(1 << 20);
    home.open().0.close().unwrap();
    let (log, _) = home.open();
    let error = log.value_reader(1).unwrap().value(4096, u32::MAX).unwrap_err();
    assert!(error.to_string().contains("the file has only"), "{error}");
    log.close().unwrap();
}
