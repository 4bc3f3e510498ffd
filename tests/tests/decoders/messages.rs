//! Messages in frames: requests, replies, cancellations and failures of all services.

use std::fmt::Debug;
use std::time::Duration;

use bytes::Bytes;
use kv_api::admin::{AdminRequest, AdminResponse};
use kv_api::kv::{KvRequest, KvResponse};
use kv_api::ranges::{KeySpan, SpanSet, StoreMap};
use kv_api::transport::frame::OutFrame;
use kv_api::transport::message::{
    Prepared, ToClient, ToServer, cancel, decode_to_client, decode_to_server, reply, request,
};
use kv_lsm::VersionList;
use kv_lsm::transfer::FillRecord;
use kv_replica::raft::peer::{PeerRequest, PeerResponse, TransferStep};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tarpc::ServerError;

use super::decoder::{Check, Decoder, NO_HEAD, check};
use super::generate::Generator;

/// Bytes before the message of a request: kind, call number, deadline, length of the message.
const REQUEST_HEAD_BYTES: usize = 1 + 8 + 4 + 4;
/// Bytes before the message of a reply: kind, call number, status, length of the message.
const REPLY_HEAD_BYTES: usize = 1 + 8 + 1 + 4;
/// Call number in generated messages.
const CALL: u64 = 1;
/// Number of generated messages of each type, beside the recorded ones.
const GENERATED: usize = 300;
/// No limit for the length of a frame.
const FRAME_BYTES_MAX: u32 = u32::MAX;
/// Files with recorded frames.
const OF_CLIENTS: &str = include_str!("../../../node/api/tests/wire/golden/kv.txt");
const OF_OPERATORS: &str = include_str!("../../../node/api/tests/wire/golden/admin.txt");
const OF_NODES: &str = include_str!("../../../node/replica/src/raft/peer/wire/golden.txt");
const OF_FAILURES: &str = include_str!("../../../node/api/tests/wire/golden/failures.txt");

/// Message of a service.
trait Message: Serialize + DeserializeOwned + Debug {}

impl<T: Serialize + DeserializeOwned + Debug> Message for T {}

/// Returns the decoders of all messages.
pub fn decoders(generator: &mut Generator) -> Vec<Decoder> {
    vec![
        requests::<KvRequest>("requests of clients", OF_CLIENTS, generator, check_request::<KvRequest>),
        replies::<KvResponse>("replies to clients", OF_CLIENTS, generator, check_reply::<KvResponse>),
        requests::<AdminRequest>(
            "requests of operators",
            OF_OPERATORS,
            generator,
            check_request::<AdminRequest>,
        ),
        replies::<AdminResponse>(
            "replies to operators",
            OF_OPERATORS,
            generator,
            check_reply::<AdminResponse>,
        ),
        replies::<StoreMap>("maps of ranges", "", generator, check_map),
        requests::<PeerRequest>("requests of nodes", OF_NODES, generator, check_peer_request),
        replies::<PeerResponse>("replies to nodes", OF_NODES, generator, check_reply::<PeerResponse>),
        Decoder::new("cancellations", NO_HEAD, recorded(OF_FAILURES, "cancellation"), check_cancellation),
        Decoder::new("failures", Some(REPLY_HEAD_BYTES), recorded(OF_FAILURES, "reply"), check_failure),
    ]
}

fn requests<T: Message>(name: &str, file: &str, generator: &mut Generator, check: Check) -> Decoder {
    let mut inputs = recorded(file, "request");
    let generated = (0..GENERATED).map(|_| encode_request(CALL, Duration::ZERO, &generator.message::<T>()));
    inputs.extend(generated.map(Bytes::from));
    Decoder::new(name, Some(REQUEST_HEAD_BYTES), inputs, check)
}

fn replies<T: Message>(name: &str, file: &str, generator: &mut Generator, check: Check) -> Decoder {
    let mut inputs = recorded(file, "reply");
    let generated = (0..GENERATED).map(|_| encode_reply(CALL, &generator.message::<T>()));
    inputs.extend(generated.map(Bytes::from));
    Decoder::new(name, Some(REPLY_HEAD_BYTES), inputs, check)
}

/// Returns the recorded frames of protocol 2 whose names begin with `kind`, without the length of the frame.
fn recorded(file: &str, kind: &str) -> Vec<Bytes> {
    let blocks = file.split("\n\n").map(str::trim).filter(|block| block.starts_with(kind));
    let frame = |block: &str| {
        let lines = block.lines().skip(1).filter(|line| !line.starts_with('#'));
        lines.flat_map(str::split_whitespace).flat_map(parse_word).skip(4).collect::<Bytes>()
    };
    blocks.map(frame).collect()
}

/// Returns the bytes of a word: `05`, or `05*4096` for 4,096 times the byte 05.
fn parse_word(word: &str) -> Vec<u8> {
    let (byte, times) = word.split_once('*').unwrap_or((word, "1"));
    vec![u8::from_str_radix(byte, 16).unwrap(); times.parse().unwrap()]
}

fn check_request<T: Message>(input: &Bytes) -> bool {
    check_request_with::<T>(input, |_| ())
}

/// Like [`check_request`], for messages between nodes. Also converts received entries and records, as a node
/// does before it stores them.
fn check_peer_request(input: &Bytes) -> bool {
    check_request_with::<PeerRequest>(input, |message| match message {
        PeerRequest::Append { request, .. } => {
            request.entries.iter().cloned().for_each(|entry| drop(entry.into_raft()));
        }
        PeerRequest::SnapshotPage { page, .. } => {
            page.records.iter().cloned().for_each(|record| drop(record.unpack()));
        }
        PeerRequest::TransferStep {
            step: TransferStep::Survey(page) | TransferStep::Versions(page), ..
        } => {
            drop(VersionList::try_from(page.clone()));
        }
        PeerRequest::TransferStep { step: TransferStep::Values(records), .. } => {
            records.iter().cloned().for_each(|record| drop(FillRecord::try_from(record)));
        }
        _ => {}
    })
}

fn check_request_with<T: Message>(input: &Bytes, process: impl Fn(&T)) -> bool {
    let read = |input: &Bytes| match decode_to_server(input.clone()) {
        Ok(ToServer::Request { id, deadline, body }) => {
            let message = body.decode::<T>().ok()?;
            process(&message);
            Some((id, deadline, message))
        }
        _ => None,
    };
    check(input, read, |(id, deadline, message)| encode_request(*id, *deadline, message))
}

fn check_reply<T: Message>(input: &Bytes) -> bool {
    let read = |input: &Bytes| {
        let ToClient { id, outcome } = decode_to_client(input.clone()).ok()?;
        Some((id, outcome.ok()?.decode::<T>().ok()?))
    };
    check(input, read, |(id, message)| encode_reply(*id, message))
}

/// Like [`check_reply`]. Clients route by any map that they can decode, so it must give each key exactly one group.
fn check_map(input: &Bytes) -> bool {
    let body = decode_to_client(input.clone()).ok().and_then(|reply| reply.outcome.ok());
    if let Some(map) = body.and_then(|body| body.decode::<StoreMap>().ok()) {
        let spans: Vec<_> = map.placement().into_iter().map(|(span, _)| span).collect();
        assert!(spans.is_sorted_by(|a, b| a.to.as_ref() == Some(&b.from)), "{spans:?}");
        assert_eq!(SpanSet::from(spans), KeySpan::default().into());
    }
    check_reply::<StoreMap>(input)
}

fn check_cancellation(input: &Bytes) -> bool {
    let read = |input: &Bytes| match decode_to_server(input.clone()) {
        Ok(ToServer::Cancel { id }) => Some(id),
        _ => None,
    };
    check(input, read, |id| without_length(&cancel(*id)))
}

/// Compares only the kind of the failure: a long explanation is cut when it is sent.
fn check_failure(input: &Bytes) -> bool {
    let read = |input: &Bytes| {
        let ToClient { id, outcome } = decode_to_client(input.clone()).ok()?;
        Some((id, outcome.err()?.kind))
    };
    let write = |(id, kind): &(u64, std::io::ErrorKind)| {
        without_length(&reply(*id, Err(ServerError::new(*kind, "why".into()))))
    };
    check(input, read, write)
}

fn encode_request<T: Serialize>(id: u64, deadline: Duration, message: &T) -> Vec<u8> {
    without_length(&request(id, deadline, message, FRAME_BYTES_MAX).unwrap())
}

fn encode_reply<T: Serialize>(id: u64, message: &T) -> Vec<u8> {
    without_length(&reply(id, Ok(Prepared::reply(message, FRAME_BYTES_MAX).unwrap())))
}

/// Returns the bytes of a frame after its length.
fn without_length(frame: &OutFrame) -> Vec<u8> {
    [&frame.head[4..], &frame.attachments.concat()].concat()
}
