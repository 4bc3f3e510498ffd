//! Messages in frames: requests, replies, cancellations and failures of all services.

use std::fmt::Debug;
use std::io::ErrorKind;
use std::time::Duration;

use bytes::Bytes;
use kv_api::admin::{AdminRequest, AdminResponse};
use kv_api::kv::{KvRequest, KvResponse};
use kv_api::ranges::{KeySpan, MapReply, SpanSet};
use kv_api::transport::codec::{Decode, Encode};
use kv_api::transport::frame::OutFrame;
use kv_api::transport::message::{
    Prepared, ToClient, ToServer, cancel, decode_to_client, decode_to_server, reply, request,
};
use kv_lsm::VersionList;
use kv_lsm::transfer::FillRecord;
use kv_replica::raft::peer::{PeerRequest, PeerResponse, SentValue, SentValues, TransferStep};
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
/// Number of generated messages of each type.
const GENERATED: usize = 300;
/// No limit for the length of a frame.
const FRAME_BYTES_MAX: u32 = u32::MAX;

/// Message of a service.
trait Message: Encode + Decode + DeserializeOwned + Debug {}

impl<T: Encode + Decode + DeserializeOwned + Debug> Message for T {}

/// Returns the decoders of all messages.
pub fn decoders(generator: &mut Generator) -> Vec<Decoder> {
    let maps =
        (0..GENERATED).map(|_| encode_reply(CALL, &KvResponse::Map(Ok(Some(generator.message())))).into());
    let kinds = [ErrorKind::WouldBlock, ErrorKind::InvalidData, ErrorKind::FileTooLarge, ErrorKind::Other];
    let failures = kinds.map(|kind| encode_failure(CALL, kind).into());
    vec![
        Decoder::new("maps of ranges", Some(REPLY_HEAD_BYTES), maps.collect(), check_map),
        requests::<KvRequest>("requests of clients", generator, check_request::<KvRequest>),
        replies::<KvResponse>("replies to clients", generator, check_reply::<KvResponse>),
        requests::<AdminRequest>("requests of operators", generator, check_request::<AdminRequest>),
        replies::<AdminResponse>("replies to operators", generator, check_reply::<AdminResponse>),
        requests::<PeerRequest>("requests of nodes", generator, check_peer_request),
        replies::<PeerResponse>("replies to nodes", generator, check_peer_reply),
        Decoder::new(
            "cancellations",
            NO_HEAD,
            vec![without_length(&cancel(CALL)).into()],
            check_cancellation,
        ),
        Decoder::new("failures", Some(REPLY_HEAD_BYTES), failures.into(), check_failure),
    ]
}

fn requests<T: Message>(name: &str, generator: &mut Generator, check: Check) -> Decoder {
    let inputs =
        (0..GENERATED).map(|_| encode_request(CALL, Duration::ZERO, &generator.message::<T>()).into());
    Decoder::new(name, Some(REQUEST_HEAD_BYTES), inputs.collect(), check)
}

fn replies<T: Message>(name: &str, generator: &mut Generator, check: Check) -> Decoder {
    let inputs = (0..GENERATED).map(|_| encode_reply(CALL, &generator.message::<T>()).into());
    Decoder::new(name, Some(REPLY_HEAD_BYTES), inputs.collect(), check)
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

/// Like [`check_reply`], for messages between nodes. Also converts received values, as a repair does.
fn check_peer_reply(input: &Bytes) -> bool {
    let body = decode_to_client(input.clone()).ok().and_then(|reply| reply.outcome.ok());
    if let Some(Ok(PeerResponse::Values(Ok((_, SentValues(sent)))))) = body.map(|body| body.decode()) {
        for value in sent {
            if let SentValue::Record(record) = value {
                drop(record.unpack());
            }
        }
    }
    check_reply::<PeerResponse>(input)
}

/// Like [`check_reply`]. Clients route by any map that they can decode, so it must give each key exactly one group.
fn check_map(input: &Bytes) -> bool {
    let body = decode_to_client(input.clone()).ok().and_then(|reply| reply.outcome.ok());
    if let Some(Ok(KvResponse::Map(Ok(Some(MapReply { map: Some(map), .. }))))) =
        body.map(|body| body.decode())
    {
        let spans: Vec<_> = map.placement().into_iter().map(|(span, _)| span).collect();
        assert!(spans.is_sorted_by(|a, b| a.to.as_ref() == Some(&b.from)), "{spans:?}");
        assert_eq!(SpanSet::from(spans), KeySpan::default().into());
    }
    check_reply::<KvResponse>(input)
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
    check(input, read, |(id, kind)| encode_failure(*id, *kind))
}

fn encode_failure(id: u64, kind: ErrorKind) -> Vec<u8> {
    without_length(&reply(id, Err(ServerError::new(kind, "why".into()))))
}

fn encode_request<T: Encode>(id: u64, deadline: Duration, message: &T) -> Vec<u8> {
    without_length(&request(id, deadline, message, FRAME_BYTES_MAX).unwrap())
}

fn encode_reply<T: Encode>(id: u64, message: &T) -> Vec<u8> {
    without_length(&reply(id, Ok(Prepared::reply(message, FRAME_BYTES_MAX).unwrap())))
}

/// Returns the bytes of a frame after its length.
fn without_length(frame: &OutFrame) -> Vec<u8> {
    [&frame.head[4..], &frame.attachments.concat()].concat()
}
