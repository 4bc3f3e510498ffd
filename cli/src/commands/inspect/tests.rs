use kv_vlog::{Compression, Expiry, Position};

use kv_vlog::{Expect, OpValue, StoredValue, ValueRecord, Vote};

use super::*;
use crate::args::Key;
use crate::stored::{UNKNOWN_FORMAT, variant_of, variants_in};

fn record_rows(offset: u32, length: u32, record: &Record) -> Vec<Vec<String>> {
    rows::record_rows(offset, length, record, &UploadOwners::default())
}

fn record_json(offset: u32, length: u32, record: &Record) -> Value {
    rows::record_json(offset, length, record, &UploadOwners::default())
}

fn filter(options: &InspectFilter) -> RecordFilter<'_> {
    RecordFilter::new(options, UploadOwners::default())
}

/// Catches: a new kind of operation or record that is shown as raw bytes, or not at all.
#[test]
fn each_kind_of_operation_and_record_has_a_readable_form() {
    let value = StoredValue::new(b"k", "v".into(), &Compression::default());
    let attributes = kv_client::Attributes::new().with_metadata("by", "ann").encode();
    let ops = [
        (Op::Put { key: "k".into(), value: OpValue::Full(value) }, "k"),
        (
            Op::Delete { key: UploadId([0; 24]).part_key(2).to_vec().into() },
            "(part 3 of upload 0000000000000000)",
        ),
        (Op::Check { key: "k".into(), expect: Expect::Seq(9) }, "k (has revision 9)"),
        (
            Op::CheckRange(kv_vlog::RangeCheck::new(b"a", Some(b"c"), 9, 2).unwrap()),
            "('a' until 'c' has 2 keys, none after revision 9)",
        ),
        (Op::Add { key: "k".into(), summand: 5 }, "k (+5)"),
        (
            Op::Session { id: vec![0, 255].into(), number: 4, is_repeated: true },
            "(write 4 of session 00ff, repeated)",
        ),
        (Op::Attributes { op: 0, attributes }, "(of operation 0: metadata by: ann)"),
        (Op::WriteTime { seconds: 60 }, "(1970-01-01T00:01:00Z)"),
        (Op::Owned { key: "k".into() }, "k"),
        (Op::Kept { op: 0, revision: 7, written_at: None }, "(of operation 0: 7)"),
        (Op::PartsOf { op: 1, id: 255 }, "(of operation 1: those of version 00000000000000ff)"),
        (Op::EditVersion { key: "k".into(), id: 255 }, "k (version 00000000000000ff)"),
        (kv_lsm::keeping::KeepOrder::SetLegalHold(true).for_op(0), "(of operation 0: set the legal hold)"),
        (Op::Delete { key: kv_lsm::keeping::kept_key(b"k", 0) }, "k (version null)"),
    ];
    let source = include_str!("../../../../vlog/src/entry.rs");
    assert_eq!(variants_in(source, "Op"), ops.iter().map(|(op, _)| variant_of(op)).collect());
    let entry =
        |payload| Record::Entry(Entry { at: Position { term: 1, index: 1 }, time: 0, payload }, vec![0]);
    for (op, text) in ops {
        assert_eq!(record_rows(0, 0, &entry(Payload::Ops(vec![op])))[1][10], text);
    }
    let members = kv_api::members::Membership { addresses: [(1, "h:1".into())].into(), ..Default::default() };
    let payloads =
        [Payload::Blank, Payload::Ops(Vec::new()), Payload::Membership(members.encode().unwrap().into())];
    assert_eq!(variants_in(source, "Payload"), payloads.iter().map(variant_of).collect());
    let vote = Record::Vote(Vote { term: 3, node: None, committed: false });
    let records =
        [&payloads.map(entry)[..], &[vote, Record::Truncate(4), Record::Footer, Record::Values(Vec::new())]]
            .concat();
    let source = include_str!("../../../../vlog/src/scan/mod.rs");
    assert_eq!(variants_in(source, "Record"), records.iter().map(variant_of).collect());
    for row in records.iter().flat_map(|record| record_rows(0, 0, record)) {
        assert!(
            !row[2].is_empty() && !row[10].contains(r"\x") && !row[10].contains(UNKNOWN_FORMAT),
            "{row:?}"
        );
    }
}

#[test]
fn an_entry_comes_with_its_operations() {
    let expires = Expiry::at(1_700_000_060);
    let value = StoredValue::expiring(b"k\0", vec![7; 4000].into(), &Compression::default(), expires);
    let ops = vec![
        Op::Check { key: "k".into(), expect: Expect::Seq(9) },
        Op::Put { key: b"k\0"[..].into(), value: OpValue::Full(value) },
        Op::Delete { key: "d".into() },
    ];
    let at = Position { term: 2, index: 5 };
    let entry = Entry { at, time: 1_700_000_000, payload: Payload::Ops(ops) };
    let op_offsets = vec![100, 141, 300];
    let record = Record::Entry(entry, op_offsets);
    let (offset, length) = (68, 500);
    let rows = record_rows(offset, length, &record);
    // Cells by column: 0 offset, 2 kind, 5 length of the value, 7 codec, 8 CRC, 9 expiry, 10 key or time.
    assert_eq!(rows[0][..5], ["68", "500", "entry", "2", "5"]);
    assert_eq!((&rows[1][2][..], &rows[3][2][..]), ("  check version", "  delete"));
    assert_eq!((&rows[2][0][..], &rows[2][5][..], &rows[2][7][..]), ("141", "4000", "zstd"));
    assert_eq!((&rows[0][10][..], &rows[2][9][..]), ("(at 2023-11-14T22:13:20Z)", "2023-11-14T22:14:20Z"));
    assert_eq!(rows[2][10], r"k\x00");
    assert_eq!(rows[2][8].len(), 8);
    assert!(rows.iter().all(|row| row.len() == 11));
    let json = record_json(offset, length, &record);
    assert_eq!((&json["kind"], &json["index"]), (&json!("entry"), &json!(5)));
    assert_eq!(
        (&json["time"], &json["ops"][1]["expires_at"]),
        (&json!(1_700_000_000), &json!(1_700_000_060))
    );
    assert_eq!((&json["ops"][0]["expected_seq"], &json["ops"][1]["key"]), (&json!(9), &json!("awA=")));
    // The deletion: a header of 40 bytes, and a key of one byte.
    assert_eq!(json["ops"][2]["bytes"], json!(41));
}

#[test]
fn attributes_and_write_times_have_rows_of_their_own() {
    let ops =
        vec![Op::Attributes { op: 3, attributes: "ab".into() }, Op::WriteTime { seconds: 1_700_000_000 }];
    let entry = Entry { at: Position { term: 2, index: 5 }, time: 0, payload: Payload::Ops(ops) };
    let record = Record::Entry(entry, vec![100, 142]);
    let rows = record_rows(68, 114, &record);
    assert_eq!(
        [&rows[1][1], &rows[1][2], &rows[1][10]],
        ["42", "  attributes", "(of operation 3: has 2 bytes of attributes: unknown format)"]
    );
    assert_eq!([&rows[2][1], &rows[2][2], &rows[2][10]], ["40", "  write time", "(2023-11-14T22:13:20Z)"]);
    let ops = &record_json(68, 114, &record)["ops"];
    assert_eq!((&ops[0]["of_op"], &ops[1]["written_at"]), (&json!(3), &json!(1_700_000_000)));
}

/// Catches: a kept revision that is shown as empty attributes.
#[test]
fn operations_of_ranges_have_rows_of_their_own() {
    let ops = vec![
        Op::Owned { key: "k".into() },
        Op::Kept { op: 3, revision: 77, written_at: Some(1_700_000_000) },
    ];
    let entry = Entry { at: Position { term: 2, index: 5 }, time: 0, payload: Payload::Ops(ops) };
    let record = Record::Entry(entry, vec![100, 141]);
    let rows = record_rows(68, 113, &record);
    assert_eq!([&rows[1][2], &rows[1][10]], ["  check owned", "k"]);
    assert_eq!(rows[2][10], "(of operation 3: 77, written 2023-11-14T22:13:20Z)");
    assert_eq!(record_json(68, 113, &record)["ops"][1]["revision"], 77);
}

#[test]
fn votes_truncations_and_footers_have_rows_of_their_own() {
    let (offset, length) = (1, 2);
    let vote = Vote { term: 3, node: Some(2), committed: true };
    for (record, what) in
        [(Record::Vote(vote), "vote"), (Record::Truncate(4), "truncate"), (Record::Footer, "footer")]
    {
        assert_eq!(record_json(offset, length, &record)["kind"], what);
        let rows = record_rows(offset, length, &record);
        assert_eq!((rows.len(), rows[0].len(), &rows[0][2][..]), (1, 11, what));
    }
    assert_eq!(rows::vote_text(vote), "for node 2 in term 3, committed");
}

/// Returns the matching records as text: entries with their index and keys, other records with their kind or
/// keys.
fn matching(shown: &InspectFilter, records: &[Placed]) -> Vec<String> {
    let text = |(_, _, record): Placed| match &record {
        Record::Entry(entry, offsets) => {
            assert_eq!(entry.payload.ops().len(), offsets.len());
            let keys = entry.payload.ops().iter().map(|op| keys::format(op.key()));
            format!("{}:{}", entry.at.index, keys.collect::<Vec<_>>().join(","))
        }
        Record::Values(values) => values.iter().map(|value| keys::format(&value.key)).collect(),
        other => format!("{other:?}").split(['(', ' ']).next().unwrap_or_default().to_owned(),
    };
    records.iter().filter_map(|record| filter(shown).part(record)).map(text).collect()
}

#[test]
fn records_must_match_all_filters() {
    let put = |key: &'static str| {
        let value = StoredValue::new(key.as_bytes(), key.into(), &Compression::default());
        Op::Put { key: key.into(), value: OpValue::Full(value) }
    };
    // The offsets of the operations do not matter here.
    let entry = |term, index, ops| {
        Record::Entry(Entry { at: Position { term, index }, time: 0, payload: Payload::Ops(ops) }, vec![0, 0])
    };
    let value = StoredValue::new(b"v", "v".into(), &Compression::default());
    let values = vec![ValueRecord { offset: 9, length: 9, seq: 1, key: "v".into(), value }];
    let records: Vec<Placed> = [
        entry(1, 4, vec![put("a"), put("b")]),
        entry(2, 5, vec![put("b"), Op::Delete { key: "c".into() }]),
        Record::Vote(Vote { term: 2, node: None, committed: false }),
        Record::Values(values),
        Record::Footer,
    ]
    .into_iter()
    .zip((100u32..).step_by(100))
    .map(|(record, offset)| {
        let length = 50;
        (offset, length, record)
    })
    .collect();
    let all = ["4:a,b", "5:b,c", "Vote", "v", "Footer"];
    assert_eq!(matching(&InspectFilter::default(), &records), all);
    assert!(!filter(&InspectFilter::default()).is_set());
    let cases = [
        (InspectFilter { from: Some(200), ..InspectFilter::default() }, vec!["5:b,c", "Vote", "v", "Footer"]),
        (InspectFilter { from_index: Some(5), ..InspectFilter::default() }, vec!["5:b,c"]),
        (InspectFilter { to_index: Some(4), ..InspectFilter::default() }, vec!["4:a,b"]),
        (InspectFilter { term: Some(2), ..InspectFilter::default() }, vec!["5:b,c", "Vote"]),
        (InspectFilter { kind: Some("vote".into()), ..InspectFilter::default() }, vec!["Vote"]),
        (InspectFilter { kind: Some("entry".into()), ..InspectFilter::default() }, vec!["4:a,b", "5:b,c"]),
        (InspectFilter { kind: Some("delete".into()), ..InspectFilter::default() }, vec!["5:c"]),
        (InspectFilter { kind: Some("put".into()), ..InspectFilter::default() }, vec!["4:a,b", "5:b", "v"]),
        (InspectFilter { key: Some(Key(b"b".to_vec())), ..InspectFilter::default() }, vec!["4:b", "5:b"]),
        (InspectFilter { key: Some(Key(b"v".to_vec())), ..InspectFilter::default() }, vec!["v"]),
        (
            InspectFilter { key: Some(Key(b"b".to_vec())), term: Some(1), ..InspectFilter::default() },
            vec!["4:b"],
        ),
        (InspectFilter { key: Some(Key(b"x".to_vec())), ..InspectFilter::default() }, vec![]),
    ];
    for (shown, expected) in cases {
        assert!(filter(&shown).is_set());
        assert_eq!(matching(&shown, &records), expected, "{shown:?}");
    }
}

/// Lists a segment, and lets `meddle` change its file after it was opened.
fn list_while(meddle: impl FnOnce(&Path)) -> Result<Exit, Failure> {
    let dir = tempfile::tempdir().unwrap();
    let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default()).unwrap();
    for n in 0..200u8 {
        db.put(&[n], vec![n; 5000]).unwrap();
    }
    db.close().unwrap();
    let files = FileSet::open(dir.path(), None).unwrap();
    let source = files.segments().unwrap().remove(0);
    let mut inspector = files.inspector(&source).unwrap();
    meddle(&source.path);
    let mut out = Output::new(crate::output::Format::Json);
    list(&files, &source, &mut inspector, &InspectFilter::default(), &mut out)
}

/// Catches: a `vlog inspect` that reports damage if a node recycles or deletes the file of a segment during
/// the read.
#[test]
fn a_file_that_is_dropped_meanwhile_is_not_damaged() {
    use kv_vfs::{IoMode, RealVfs, Vfs};
    // Overwrites groups of the segment, but not its header.
    let write_over = |path: &Path| {
        RealVfs.open(path, IoMode::Buffered).unwrap().write_at(&[7; 64 << 10], 8192).unwrap();
    };
    assert_eq!(list_while(|_| {}).unwrap(), Exit::Ok);
    assert_eq!(list_while(|path| write_over(path)).unwrap(), Exit::Corruption);
    let written_over = list_while(|path| {
        write_over(path);
        RealVfs.rename(path, &path.with_extension("free")).unwrap();
    });
    // A node deletes a long file in steps: it renames the file, and then truncates it.
    let being_deleted = list_while(|path| {
        RealVfs.rename(path, &path.with_extension("gone")).unwrap();
        RealVfs.open(&path.with_extension("gone"), IoMode::Buffered).unwrap().set_len(64 << 10).unwrap();
    });
    for error in [written_over, being_deleted].map(Result::unwrap_err) {
        assert_eq!(error.exit, Exit::Error);
        assert!(error.to_string().contains("deleted or reused while it was read"), "{error}");
    }
}
