//! Body of a frame: a request, a cancellation or a reply. Layout: `docs/dev/format/wire.md`.

use std::{fmt, io, time::Duration};

use bytes::{Buf, BufMut, Bytes};
use tarpc::ServerError;

use super::{
    budget::Permit,
    codec::{Decode, Encode},
    frame::{LENGTH_BYTES, OutFrame, TooLong, check_length},
    reply::StreamedValue,
};
use crate::encoding::{self, StreamedPlaceholder};

const REQUEST: u8 = 0;
const CANCEL: u8 = 1;
const REPLY: u8 = 2;

/// Status of a successful reply. The others are in [`encode_error`].
const STATUS_OK: u8 = 0;

/// Call number of a [`Notice`]. No call has this number.
const CONNECTION: u64 = u64::MAX;

/// Bytes before the message of a request: length of the frame, kind, call number, deadline, length of the
/// message.
const REQUEST_HEAD_BYTES: usize = LENGTH_BYTES + 1 + 8 + 4 + 4;
/// Bytes before the message of a reply: length of the frame, kind, call number, status, length of the
/// message.
const REPLY_HEAD_BYTES: usize = LENGTH_BYTES + 1 + 8 + 1 + 4;
/// Initial capacity for a head and its message. It suffices for most gets, and for most replies to writes.
const SHORT_FRAME_BYTES: usize = 128;
/// Maximum size of the text that explains a failed call, in bytes.
const DETAIL_BYTES_MAX: usize = 1024;

/// Error for bytes that are not a valid message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(String);

impl Malformed {
    pub(super) fn new(why: impl fmt::Display) -> Self {
        Self(format!("malformed message: {why}"))
    }

    /// Returns the error for a method or a field that this side does not know.
    pub(super) fn unknown(kind: &str, name: &str) -> Self {
        Self(format!("unknown {kind} `{name:.64}`: the sender has a later version; upgrade the receiver"))
    }
}

/// Reason why a message cannot be sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// The message does not fit into a frame.
    #[error(transparent)]
    TooLong(#[from] TooLong),
    /// serde cannot serialise the message.
    #[error("cannot be serialised: {0}")]
    Serialize(String),
}

impl From<EncodeError> for io::Error {
    fn from(error: EncodeError) -> Self {
        io::Error::new(io::ErrorKind::InvalidInput, error)
    }
}

impl From<Malformed> for io::Error {
    fn from(error: Malformed) -> Self {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// A serialised message and its attachments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Body {
    message: Bytes,
    attachments: Bytes,
}

impl Body {
    /// Deserialises the message. Its attachments become slices of the frame, without a copy.
    ///
    /// # Errors
    /// The bytes are not exactly one message.
    pub fn decode<T: Decode>(&self) -> Result<T, Malformed> {
        let (decoded, unused) = encoding::supply(self.attachments.clone(), || T::decode(&self.message));
        if decoded.is_ok() && !unused.is_empty() {
            return Err(Malformed::new(format!("{} extra bytes after the attachments", unused.len())));
        }
        decoded
    }
}

/// Message to a node.
#[derive(Debug)]
pub enum ToServer {
    /// A call.
    Request {
        /// Number of the call; unique among those in flight on a connection.
        id: u64,
        /// Timeout of the caller, counted from the start of the frame.
        deadline: Duration,
        /// The request.
        body: Body,
    },
    /// Cancels a call, because the caller has stopped waiting.
    Cancel {
        /// Number of the call.
        id: u64,
    },
}

/// Returns the number of the call of which only this part has arrived. `None`: the part does not contain the number
/// yet, or is not one of a request.
pub(super) fn call_of_part(mut frame: &[u8]) -> Option<u64> {
    let is_request = frame.try_get_u8() == Ok(REQUEST);
    frame.try_get_u64_le().ok().filter(|_| is_request)
}

/// Message of a node about the connection itself. It has the form of a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The node closes the connection soon. The client should make further calls on another connection.
    EndsSoon,
    /// The connection ends with this message. Calls without a reply had no effect, unless their deadline has passed.
    RestHadNoEffect,
}

/// Message to a client.
#[derive(Debug)]
pub struct ToClient {
    /// Number of the call.
    pub id: u64,
    /// The reply, or the error of a call without a reply.
    pub outcome: Result<Body, ServerError>,
}

impl ToClient {
    /// Returns the notice that this message contains, if it is not the reply to a call.
    pub fn notice(&self) -> Option<Notice> {
        let notice = if self.outcome.is_ok() { Notice::EndsSoon } else { Notice::RestHadNoEffect };
        (self.id == CONNECTION).then_some(notice)
    }
}

/// A serialised message whose head is not written yet.
#[derive(Debug)]
pub struct Prepared {
    /// Space for the head, then the serialised message.
    head: Vec<u8>,
    /// Values that follow the message.
    values: Vec<Bytes>,
    /// Value that follows `values`, and is read while it is sent.
    later: Option<StreamedValue>,
    /// Length of the frame in bytes, without the field that contains it.
    length: u32,
    /// Memory reserved for the frame.
    permit: Permit,
}

impl Prepared {
    /// Serialises a reply.
    ///
    /// # Errors
    /// The reply is longer than `frame_bytes_max`, or cannot be serialised.
    pub fn reply<T: Encode>(message: &T, frame_bytes_max: u32) -> Result<Self, EncodeError> {
        Self::reply_with(message, None, frame_bytes_max)
    }

    /// Serialises a reply. `later` is a value that is read while the reply is sent. `message` contains its
    /// [`StreamedPlaceholder`].
    pub(super) fn reply_with<T: Encode>(
        message: &T,
        later: Option<StreamedValue>,
        frame_bytes_max: u32,
    ) -> Result<Self, EncodeError> {
        Self::new(message, later, REPLY_HEAD_BYTES, frame_bytes_max)
    }

    fn new<T: Encode>(
        message: &T,
        later: Option<StreamedValue>,
        head_bytes: usize,
        frame_bytes_max: u32,
    ) -> Result<Self, EncodeError> {
        let placeholder = later.as_ref().map(|value| StreamedPlaceholder { bytes: value.bytes() });
        let mut head = Vec::with_capacity(SHORT_FRAME_BYTES);
        head.resize(head_bytes, 0);
        let (head, values) = encoding::collect(placeholder, || message.encode(head));
        let head = head?;
        let attached_bytes: usize = values.iter().map(Bytes::len).sum();
        let streamed_bytes =
            usize::try_from(placeholder.map_or(0, |value| value.bytes)).unwrap_or(usize::MAX);
        let length = (head.len() - LENGTH_BYTES + attached_bytes).saturating_add(streamed_bytes);
        let length = check_length(length, frame_bytes_max)?;
        Ok(Self { head, values, later, length, permit: Permit::default() })
    }

    /// Returns the maximum number of bytes of the frame that are in memory at once. A `later` value counts as
    /// one piece.
    pub(super) fn held_bytes(&self) -> u64 {
        let not_held = self.later.as_ref().map_or(0, |later| later.bytes() - later.held_bytes());
        u64::from(self.length) - not_held
    }

    /// Keeps a permit until the message is written.
    pub fn hold(&mut self, permit: Permit) {
        self.permit = permit;
    }

    /// Writes the head into the space reserved for it. `fields` writes the fields between the length of the
    /// frame and the length of the message.
    fn finish(mut self, head_bytes: usize, fields: impl FnOnce(&mut &mut [u8])) -> OutFrame {
        let message_bytes = self.head.len().saturating_sub(head_bytes);
        if let Some(mut head) = self.head.get_mut(..head_bytes) {
            head.put_u32_le(self.length);
            fields(&mut head);
            // The length of the frame fits into 32 bits, so the length of the message does, too.
            head.put_u32_le(u32::try_from(message_bytes).unwrap_or(u32::MAX));
        }
        OutFrame { head: self.head.into(), attachments: self.values, later: self.later, permit: self.permit }
    }
}

/// Returns the frame of a request. Deadlines beyond 49 days are reduced to that, the maximum of the field.
///
/// # Errors
/// The request is longer than `frame_bytes_max`, or cannot be serialised. Nothing was sent.
pub fn request<T: Encode>(
    id: u64,
    deadline: Duration,
    message: &T,
    frame_bytes_max: u32,
) -> Result<OutFrame, EncodeError> {
    let prepared = Prepared::new(message, None, REQUEST_HEAD_BYTES, frame_bytes_max)?;
    Ok(prepared.finish(REQUEST_HEAD_BYTES, |head| {
        head.put_u8(REQUEST);
        head.put_u64_le(id);
        // Rounded up: the node must not drop a call before its caller has stopped waiting (see `Notice`).
        head.put_u32_le(u32::try_from(deadline.as_nanos().div_ceil(1_000_000)).unwrap_or(u32::MAX));
    }))
}

/// Returns the frame of a cancellation.
pub fn cancel(id: u64) -> OutFrame {
    // The body has 9 bytes: the kind and the call number.
    let mut head = Vec::with_capacity(LENGTH_BYTES + 9);
    head.put_u32_le(9);
    head.put_u8(CANCEL);
    head.put_u64_le(id);
    OutFrame { head: head.into(), ..OutFrame::default() }
}

/// Returns the frame of a reply.
pub fn reply(id: u64, outcome: Result<Prepared, ServerError>) -> OutFrame {
    let (status, prepared) = match outcome {
        Ok(prepared) => (STATUS_OK, prepared),
        Err(error) => encode_error(error),
    };
    prepared.finish(REPLY_HEAD_BYTES, |head| {
        head.put_u8(REPLY);
        head.put_u64_le(id);
        head.put_u8(status);
    })
}

/// Returns the frame of a notice.
pub fn notice(notice: Notice) -> OutFrame {
    let no_text = ServerError::new(io::ErrorKind::WouldBlock, String::new());
    let (_, empty) = encode_error(no_text.clone());
    reply(CONNECTION, if notice == Notice::EndsSoon { Ok(empty) } else { Err(no_text) })
}

/// Converts the error of a call without a reply into a status and a text.
fn encode_error(error: ServerError) -> (u8, Prepared) {
    let status = match error.kind {
        io::ErrorKind::WouldBlock => 1,
        io::ErrorKind::InvalidData => 2,
        io::ErrorKind::FileTooLarge => 3,
        _ => 4,
    };
    let mut head = vec![0; REPLY_HEAD_BYTES];
    head.extend(error.detail.bytes().take(DETAIL_BYTES_MAX));
    let length = u32::try_from(head.len() - LENGTH_BYTES).unwrap_or(u32::MAX);
    (status, Prepared { head, values: Vec::new(), later: None, length, permit: Permit::default() })
}

/// Converts the status and the text of [`encode_error`] back into the error.
fn decode_error(status: u8, body: &Body) -> ServerError {
    let kind = match status {
        1 => io::ErrorKind::WouldBlock,
        2 => io::ErrorKind::InvalidData,
        3 => io::ErrorKind::FileTooLarge,
        _ => io::ErrorKind::Other,
    };
    let detail = body.message.get(..DETAIL_BYTES_MAX).unwrap_or(&body.message);
    ServerError::new(kind, String::from_utf8_lossy(detail).into_owned())
}

/// Decodes a frame that a node received.
///
/// # Errors
/// The frame is neither a request nor a cancellation.
pub fn decode_to_server(mut frame: Bytes) -> Result<ToServer, Malformed> {
    let kind = frame.try_get_u8().map_err(short)?;
    let id = frame.try_get_u64_le().map_err(short)?;
    match kind {
        REQUEST => {
            let deadline = Duration::from_millis(u64::from(frame.try_get_u32_le().map_err(short)?));
            Ok(ToServer::Request { id, deadline, body: decode_body(frame)? })
        }
        CANCEL if frame.is_empty() => Ok(ToServer::Cancel { id }),
        _ => Err(Malformed::new(format!("a node does not expect kind {kind} of {} bytes", frame.len()))),
    }
}

/// Decodes a frame that a client received.
///
/// # Errors
/// The frame is not a reply.
pub fn decode_to_client(mut frame: Bytes) -> Result<ToClient, Malformed> {
    let kind = frame.try_get_u8().map_err(short)?;
    let id = frame.try_get_u64_le().map_err(short)?;
    if kind != REPLY {
        return Err(Malformed::new(format!("a client does not expect kind {kind}")));
    }
    let status = frame.try_get_u8().map_err(short)?;
    let body = decode_body(frame)?;
    Ok(ToClient {
        id,
        outcome: if status == STATUS_OK { Ok(body) } else { Err(decode_error(status, &body)) },
    })
}

fn decode_body(mut frame: Bytes) -> Result<Body, Malformed> {
    let bytes = frame.try_get_u32_le().map_err(short)? as usize;
    if bytes > frame.len() {
        return Err(Malformed::new(format!("a message of {bytes} bytes where {} are left", frame.len())));
    }
    Ok(Body { message: frame.split_to(bytes), attachments: frame })
}

fn short(error: bytes::TryGetError) -> Malformed {
    Malformed::new(format!("frame too short: {error}"))
}
