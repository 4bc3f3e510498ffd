//! Recorded messages of protocol 3, in the folder `recorded`. Released programs send them, so each must keep its meaning.
//!
//! A line has a message in the encoding of cold methods, which names each field. For a hot method, its real bytes
//! follow. Both are percent-encoded. `KV_BLESS=1` appends a message for each new method, field and variant, and removes
//! no line. `docs/dev/format/wire.md` has the rules for such changes.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;

use cbor4ii::core::{Value, dec::Decode as _, utils::SliceReader};
use kv_api::admin::{AdminRequest, AdminResponse};
use kv_api::kv::{KvRequest, KvResponse};
use kv_api::transport::codec::{Decode, Encode, encode_cold, method_names};
use kv_replica::raft::peer::{PeerRequest, PeerResponse};
use kv_tests::files;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};
use serde::{Serialize, de::DeserializeOwned};

use super::generate::Generator;

/// Number of generated messages in which the test looks for names that are not recorded.
const SEARCHED: usize = 1_000;
/// The same number with `KV_BLESS`. It is much higher, so that the test finds no rare variant that was left out.
const SEARCHED_TO_RECORD: usize = 40_000;
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%');

/// Names of fields and variants, each with the name of its parent.
type Names = BTreeSet<(String, String)>;

/// Catches: a method, field or variant that is removed, renamed or of another type; a new field that old messages lack;
/// a hot method with another number, or with other fields.
#[test]
fn recorded_messages_keep_their_meaning() {
    check_file::<KvRequest>("kv-requests.txt");
    check_file::<KvResponse>("kv-replies.txt");
    check_file::<AdminRequest>("admin-requests.txt");
    check_file::<AdminResponse>("admin-replies.txt");
    check_file::<PeerRequest>("peer-requests.txt");
    check_file::<PeerResponse>("peer-replies.txt");
}

fn check_file<T: Encode + Decode + Serialize + DeserializeOwned>(file: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/decoders/recorded").join(file);
    let mut text = String::from_utf8(files::read(&path)).unwrap();
    let mut names = Names::new();
    for (line, number) in text.lines().zip(1..) {
        let columns: Vec<Vec<u8>> =
            line.split(' ').map(|column| percent_decode_str(column).collect()).collect();
        let recorded = value_of(&columns[0]);
        let decoded = T::decode(columns.last().unwrap()).map(|message| value_of(&named(&message)));
        let is_kept = decoded.as_ref().is_ok_and(|decoded| covers(decoded, &recorded));
        assert!(is_kept, "{file}:{number} was {recorded:?}, and is now {decoded:?}");
        add_names(&recorded, "", &mut names);
    }

    if std::env::var_os("KV_BLESS").is_some() {
        text.push_str(&new_lines::<T>(SEARCHED_TO_RECORD, &mut names));
        files::write(&path, text.as_bytes());
    }
    let advice = "check the rules in docs/dev/format/wire.md, and record it with KV_BLESS=1";
    for method in method_names::<T>() {
        assert!(names.iter().any(|(parent, _)| parent == method), "{file} lacks {method}: {advice}");
    }
    let unrecorded = new_lines::<T>(SEARCHED, &mut names);
    assert!(unrecorded.is_empty(), "{file} lacks a field or a variant: {advice}\n{unrecorded}");
}

/// Generates messages. Returns the lines of those that add to `names`.
fn new_lines<T: Encode + Decode + Serialize + DeserializeOwned>(count: usize, names: &mut Names) -> String {
    let mut generator = Generator::of_examples(1);
    let mut lines = String::new();
    for _ in 0..count {
        let message = generator.message::<T>();
        let by_name = named(&message);
        let known = names.len();
        add_names(&value_of(&by_name), "", names);
        if names.len() > known {
            let sent = message.encode(Vec::new()).unwrap();
            write!(lines, "{}", percent_encode(&by_name, ESCAPED)).unwrap();
            if sent != by_name {
                write!(lines, " {}", percent_encode(&sent, ESCAPED)).unwrap();
            }
            lines.push('\n');
        }
    }
    lines
}

fn named(message: &impl Serialize) -> Vec<u8> {
    encode_cold(Vec::new(), message).unwrap()
}

/// Returns the content of a message in the encoding of cold methods.
fn value_of(message: &[u8]) -> Value {
    Value::decode(&mut SliceReader::new(&message[1..])).unwrap()
}

/// Adds the names in a value. An empty map has the empty name.
fn add_names(value: &Value, parent: &str, names: &mut Names) {
    // Generated texts are numbers.
    let name_of = |value: &Value| match value {
        Value::Text(text) if text.parse::<u64>().is_err() => Some(text.clone()),
        _ => None,
    };
    match value {
        Value::Array(items) => items.iter().for_each(|item| add_names(item, parent, names)),
        Value::Map(fields) if fields.is_empty() => _ = names.insert((parent.into(), String::new())),
        Value::Map(fields) => {
            for (key, field) in fields {
                let name = name_of(key).unwrap_or_else(|| "any key".into());
                // All methods have the same errors, and only a success shows the type of the result.
                if !parent.is_empty() && name != "Err" {
                    names.insert((parent.into(), name.clone()));
                }
                add_names(field, if name == "Ok" { parent } else { &name }, names);
            }
        }
        _ => names.extend(name_of(value).map(|variant| (parent.into(), variant))),
    }
}

/// Returns true if `now` is the recorded value, apart from further fields.
fn covers(now: &Value, recorded: &Value) -> bool {
    match (now, recorded) {
        (Value::Map(now), Value::Map(recorded)) => recorded
            .iter()
            .all(|(key, recorded)| now.iter().any(|(other, now)| other == key && covers(now, recorded))),
        (Value::Array(now), Value::Array(recorded)) => {
            now.len() == recorded.len()
                && now.iter().zip(recorded).all(|(now, recorded)| covers(now, recorded))
        }
        // The result of a hot method has got its `more`.
        (Value::Array(now), Value::Map(_)) => matches!(&now[..], [result, _] if covers(result, recorded)),
        _ => now == recorded,
    }
}
