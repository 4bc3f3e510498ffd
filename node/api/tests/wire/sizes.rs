//! Limits: requests and pages within them fit into a frame, and larger ones are refused.

use std::time::Duration;

use bytes::Bytes;
use kv_api::report;
use kv_api::{
    KvError, Limit, Limits,
    admin::{AdminResponse, GcFile, GcStatus, SegmentStatus},
    kv::*,
    limits::{BATCH_OPS_MAX, ITEM_BYTES, KEY_BYTES_MAX, OP_BYTES, REPLY_BYTES_MAX, TTL_MS_MAX, TTL_MS_MIN},
    transport::codec::Encode as _,
    transport::message::{Prepared, request},
};

/// Returns small limits, with the smallest `frame_bytes_max` that they allow.
fn tight() -> Limits {
    let mut limits = Limits {
        key_bytes_max: 100,
        value_bytes_max: 5000,
        batch_bytes_max: 70_000,
        batch_ops_max: 65_535,
        page_bytes_max: 20_000,
        frame_bytes_max: 0,
    };
    limits.frame_bytes_max = limits.frame_bytes_needed().try_into().unwrap();
    limits.validate().unwrap();
    limits
}

#[test]
fn the_default_limits_do_not_contradict_each_other() {
    Limits::default().validate().unwrap();
    let needed = Limits::default().frame_bytes_needed();
    assert!(needed <= 67 << 20, "67 MiB are the documented default of `frame_bytes_max`");
}

#[test]
fn limits_that_contradict_each_other_are_refused() {
    let check = |change: fn(&mut Limits), word: &str| {
        let mut limits = Limits::default();
        change(&mut limits);
        let error = limits.validate().unwrap_err().to_string();
        assert!(error.contains(word), "{error}");
    };
    // By default, a value has at most 64 MiB, and a batch 65 MiB.
    check(|l| l.frame_bytes_max = 65 << 20, "frame_bytes_max");
    check(|l| l.batch_bytes_max = 64 << 20, "batch_bytes_max");
    check(|l| l.key_bytes_max = (64 << 10) + 1, "key_bytes_max");
    check(|l| l.page_bytes_max = 0, "page_bytes_max");
    check(|l| l.page_bytes_max = u32::MAX, "frame_bytes_max");
    check(|l| l.batch_ops_max = 65_536, "batch_ops_max");
}

#[test]
fn the_batch_with_most_overhead_fits_into_a_frame() {
    let limits = tight();
    let check = |_| Check { key: "k".into(), expect: Expect::Revision(u64::MAX) };
    let checks: Vec<_> = (0..BATCH_OPS_MAX).map(check).collect();
    let only_checks = WriteRequest { checks, ops: vec![] };
    limits.check_write(&only_checks).unwrap();
    let message = KvRequest::Write { request: only_checks };
    request(u64::MAX, Duration::MAX, &message, limits.frame_bytes_max).unwrap();

    // A value of 4,097 bytes becomes an attachment. 17 of them, with their keys, almost fill the 70,000 bytes of a
    // batch.
    let value: Bytes = vec![0; 4097].into();
    let put = |key_bytes: usize, value: Bytes| WriteOp::Put {
        key: vec![0; key_bytes].into(),
        value,
        ttl_ms: Some(TTL_MS_MAX),
    };
    let with_attachments = WriteRequest { checks: vec![], ops: vec![put(20, value); 17] };
    let many_puts = WriteRequest { checks: vec![], ops: vec![put(1, Bytes::new()); BATCH_OPS_MAX as usize] };
    for write in [with_attachments, many_puts] {
        limits.check_write(&write).unwrap();
        request(u64::MAX, Duration::MAX, &KvRequest::Write { request: write }, limits.frame_bytes_max)
            .unwrap();
    }
}

/// Catches: a lowered limit that also applies to keys stored before.
#[test]
fn stored_keys_above_the_limit_can_be_read_and_deleted() {
    let (limits, key) = (tight(), Bytes::from(vec![0; KEY_BYTES_MAX as usize]));
    let beyond = Bytes::from(vec![0; KEY_BYTES_MAX as usize + 1]);
    limits.check_stored_key(&key).unwrap();
    assert!(limits.check_stored_key(&beyond).is_err());
    let delete = |key: &Bytes| WriteRequest {
        checks: vec![Check { key: key.clone(), expect: Expect::Revision(1) }],
        ops: vec![WriteOp::Delete { key: key.clone() }],
    };
    limits.check_write(&delete(&key)).unwrap();
    assert!(limits.check_write(&delete(&beyond)).is_err());
}

/// Checks the overhead constants with the largest numbers, whose encoding is longest. The other tests check only
/// examples of batches and pages.
#[test]
fn overhead_constants_cover_the_largest_numbers() {
    let key = Bytes::from(vec![0; KEY_BYTES_MAX as usize]);
    // The length of the longest value is encoded in five bytes.
    let value_length_bytes = 5;
    let put = WriteOp::Put { key: key.clone(), value: Bytes::new(), ttl_ms: Some(TTL_MS_MAX) };
    let bytes = postcard::to_vec(&put).unwrap().len() - key.len() + value_length_bytes;
    assert!(bytes as u64 <= OP_BYTES, "{bytes}");
    let item = Item { key: key.clone(), ..item(Some(Bytes::new())) };
    let bytes = postcard::to_vec(&item).unwrap().len() - key.len() + value_length_bytes;
    assert!(bytes as u64 <= ITEM_BYTES, "{bytes}");
}

fn item(value: Option<Bytes>) -> Item {
    let expires_at = Some(u64::MAX);
    Item { key: "k".into(), revision: u64::MAX, value_bytes: u64::MAX, value, expires_at }
}

#[test]
fn the_page_with_most_overhead_fits_into_a_frame() {
    let limits = tight();
    for one in [item(None), item(Some(Bytes::new())), item(Some(vec![0; 4096].into()))] {
        let count = u64::from(limits.page_bytes_max) / one.page_bytes();
        // The next page can begin directly after a key of the maximum length (100 bytes). The first key after
        // it has one more byte, a zero.
        let next = Some(Cursor { snapshot: u64::MAX, from: vec![0; 101].into() });
        let page = ScanPage { items: vec![one; count as usize], next };
        let reply = KvResponse::Scan(Ok(page));
        Prepared::reply(&reply, limits.frame_bytes_max).unwrap();
    }
    assert_eq!(item(None).page_bytes(), 1 + ITEM_BYTES, "the key has one byte");
}

/// Catches: a field that makes a reply with an entry for each file too long for a large store.
#[test]
fn replies_with_each_segment_of_100_tb_fit_into_a_frame() {
    // Segments are half full on average, with the default of 128 MiB.
    let count = 100_000_000_000_000 / (64 << 20);
    let number = u64::from(u32::MAX);
    let segment = report!(SegmentStatus {
        segment: number,
        file: number,
        bytes: number,
        live_bytes: number,
        free: false,
        sealed: true,
        moved: false,
        first_index: Some(u64::MAX),
        last_index: Some(u64::MAX),
    });
    let file = report!(GcFile {
        file: number,
        owner: number,
        segments: vec![number; 4],
        bytes: number,
        live_bytes: number,
        live_values: number,
        age_ms: Some(u64::MAX),
        chosen: false,
        why: "x".repeat(150),
    });
    let status = report!(GcStatus { files: vec![file; 1000] });
    for thousand in [AdminResponse::Segments(Ok(vec![segment; 1000])), AdminResponse::GcStatus(Ok(status))] {
        let bytes = thousand.encode(Vec::new()).unwrap().len() as u64 * count / 1000;
        assert!(bytes <= u64::from(REPLY_BYTES_MAX), "{bytes}");
    }
}

#[test]
fn each_limit_is_named() {
    let limits = tight();
    let exceeded = |request: WriteRequest| match limits.check_write(&request) {
        Err(KvError::TooLarge { limit, .. }) => limit,
        other => panic!("{other:?}"),
    };
    let put = |key_bytes: usize, value_bytes: usize| WriteOp::Put {
        key: vec![0; key_bytes].into(),
        value: vec![0; value_bytes].into(),
        ttl_ms: None,
    };
    let write = |ops| WriteRequest { checks: vec![], ops };
    // For the limits, see `tight`.
    assert_eq!(exceeded(write(vec![put(101, 1)])), Limit::Key);
    assert_eq!(exceeded(write(vec![put(1, 5001)])), Limit::Value);
    assert_eq!(exceeded(write(vec![put(1, 5000); 15])), Limit::BatchBytes);
    assert_eq!(exceeded(write(vec![put(0, 0); 65_536])), Limit::BatchOps);
    limits.check_write(&write(vec![put(100, 5000)])).unwrap();
    let put_with_ttl =
        |ttl_ms| write(vec![WriteOp::Put { key: "k".into(), value: "v".into(), ttl_ms: Some(ttl_ms) }]);
    assert_eq!(exceeded(put_with_ttl(TTL_MS_MAX + 1)), Limit::Ttl);
    let short = limits.check_write(&put_with_ttl(TTL_MS_MIN - 1)).unwrap_err();
    assert!(matches!(short, KvError::Invalid(why) if why.contains("1000 ms")));
    limits.check_write(&put_with_ttl(TTL_MS_MIN)).unwrap();
    limits.check_write(&put_with_ttl(TTL_MS_MAX)).unwrap();
    assert!(limits.check_key(&[0; 101]).is_err());
}
