//! Comparison of messages with recorded frames. The unit tests of `kvnode` use this file, too.

use std::{collections::BTreeMap, fmt::Debug, fmt::Write as _, time::Duration};

use bytes::{Buf, Bytes, BytesMut};
use kv_api::transport::{frame::OutFrame, message::*};
use serde::{Serialize, de::DeserializeOwned};

const FRAME_BYTES_MAX: u32 = 1 << 20;
/// Call number of all samples. Its bytes differ, so that the frames show their order.
pub const CALL: u64 = 0x0102;
/// Deadline of all requests.
const DEADLINE: Duration = Duration::from_secs(1);

/// Decodes a frame. Returns the message as Rust prints it, and the frame that the message has when it is
/// encoded again.
pub type ReadFrame = fn(Bytes) -> Result<(String, Vec<u8>), String>;

/// A message, its frame as the current code writes it, and a function that reads such a frame. Many samples
/// contain the numbers 300 and 70,000, because these take two and three bytes as a varint.
pub struct Sample {
    pub name: String,
    pub message: String,
    pub frame: Vec<u8>,
    pub read: ReadFrame,
}

pub fn request_of<T: Serialize + DeserializeOwned + Debug>(name: &str, message: &T) -> Sample {
    let frame = whole(&request(CALL, DEADLINE, message, FRAME_BYTES_MAX).unwrap());
    let read = |frame| match decode_to_server(frame) {
        Ok(ToServer::Request { id: CALL, deadline, body }) if deadline == DEADLINE => {
            let message = body.decode::<T>().map_err(|error| error.to_string())?;
            let again =
                request(CALL, deadline, &message, FRAME_BYTES_MAX).map_err(|error| error.to_string())?;
            Ok((format!("{message:?}"), whole(&again)))
        }
        other => Err(format!("unexpected {other:?}")),
    };
    Sample { name: format!("request: {name}"), message: format!("{message:?}"), frame, read }
}

pub fn reply_of<T: Serialize + DeserializeOwned + Debug>(name: &str, message: &T) -> Sample {
    fn encode<T: Serialize>(message: &T) -> Vec<u8> {
        whole(&reply(CALL, Ok(Prepared::reply(message, FRAME_BYTES_MAX).unwrap())))
    }
    let read = |frame| match decode_to_client(frame) {
        Ok(ToClient { id: CALL, outcome: Ok(body) }) => {
            let message = body.decode::<T>().map_err(|error| error.to_string())?;
            Ok((format!("{message:?}"), encode(&message)))
        }
        other => Err(format!("unexpected {other:?}")),
    };
    Sample { name: format!("reply: {name}"), message: format!("{message:?}"), frame: encode(message), read }
}

/// Returns all bytes of a frame, including its length field.
pub fn whole(frame: &OutFrame) -> Vec<u8> {
    let mut all = frame.head.to_vec();
    frame.attachments.iter().for_each(|piece| all.extend_from_slice(piece));
    all
}

/// Parses the text of a golden file. Returns its frames by name.
fn recorded(text: &str) -> BTreeMap<String, Vec<u8>> {
    let mut frames = BTreeMap::new();
    for block in text.split("\n\n").map(str::trim).filter(|block| !block.is_empty()) {
        let mut lines = block.lines();
        let name = lines.next().unwrap().to_owned();
        let bytes = lines.filter(|line| !line.starts_with('#')).flat_map(parse_line).collect();
        assert!(frames.insert(name.clone(), bytes).is_none(), "{name:?} is recorded twice");
    }
    frames
}

fn parse_line(line: &str) -> Vec<u8> {
    let parse = |word: &str| {
        let (byte, times) = word.split_once('*').unwrap_or((word, "1"));
        vec![u8::from_str_radix(byte, 16).unwrap(); times.parse().unwrap()]
    };
    line.split_whitespace().flat_map(parse).collect()
}

/// Returns the text of a sample in a golden file.
fn block(sample: &Sample) -> String {
    let mut text = format!("{}\n# {}\n", sample.name, shortened(&sample.message));
    let runs: Vec<&[u8]> = sample.frame.chunk_by(|a, b| a == b).collect();
    let words = runs.into_iter().flat_map(|run| match run.len() {
        ..16 => run.iter().map(|byte| format!("{byte:02x}")).collect(),
        long => vec![format!("{:02x}*{long}", run[0])],
    });
    let words: Vec<String> = words.collect();
    // The head is on a line of its own; `docs/dev/format/wire.md` gives its length.
    let head_bytes = if sample.name.starts_with("reply") { 18 } else { 21 };
    let (head, message) = words.split_at(words.len().min(head_bytes));
    for line in [head].into_iter().chain(message.chunks(32)) {
        writeln!(text, "{}", line.join(" ")).unwrap();
    }
    text
}

/// Shortens long runs of the same character.
fn shortened(text: &str) -> String {
    let characters: Vec<char> = text.chars().collect();
    let runs = characters.chunk_by(|a, b| a == b);
    runs.map(|run| if run.len() < 16 { String::from_iter(run) } else { format!("{}...", run[0]) }).collect()
}

/// Compares the current code with the recorded frames, in both directions.
#[track_caller]
pub fn compare(file: &str, text: &str, samples: &[Sample]) {
    let mut recorded = recorded(text);
    let mut wrong = Vec::new();
    for sample in samples {
        let Some(frame) = recorded.remove(&sample.name) else {
            wrong.push(format!("{}: not recorded yet; append to {file}:\n\n{}", sample.name, block(sample)));
            continue;
        };
        if frame != sample.frame {
            wrong.push(format!("{}: is encoded otherwise than before:\n\n{}", sample.name, block(sample)));
        }
        let length = Bytes::from(frame.clone()).get_u32_le() as usize;
        assert_eq!(length, frame.len() - 4, "{}: the recorded frame is incomplete", sample.name);
        match (sample.read)(BytesMut::from(&frame[4..]).freeze()) {
            Ok((message, again)) if message == sample.message && again == frame => {}
            Ok((message, _)) => wrong.push(format!("{}: is read as {}", sample.name, shortened(&message))),
            Err(error) => wrong.push(format!("{}: cannot be read: {error}", sample.name)),
        }
    }
    wrong.extend(recorded.keys().map(|name| format!("{name}: has no sample any more")));
    assert!(
        wrong.is_empty(),
        "protocol 2 has changed; programs that speak it are in use.\n{}",
        wrong.join("\n")
    );
}
