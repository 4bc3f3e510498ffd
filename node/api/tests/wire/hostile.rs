//! Invalid bytes from the other side cause an error: never a panic, and never a large allocation because of a
//! length that they claim.

use std::{io::Cursor, time::Duration};

use bytes::Bytes;
use kv_api::{
    admin::{AdminRequest, AdminResponse},
    kv::*,
    transport::{
        Service,
        codec::{Decode as _, Encode as _, encode_cold},
        frame::{LENGTH_BYTES, read_frame},
        message::{ToServer, decode_to_client, decode_to_server},
        preamble::{PreambleError, answer, greet},
    },
};
use proptest::prelude::*;
use tokio::io::AsyncWriteExt;

use crate::support::*;

/// Runs `work` on a paused clock, so that time limits pass at once.
fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap()
        .block_on(work)
}

/// Returns bodies of frames: valid requests with some bytes changed, or random bytes.
fn frames() -> impl Strategy<Value = Vec<u8>> {
    // The value of 5,000 bytes is an attachment, the others are part of the message.
    let valid = prop::sample::select(vec![0_usize, 100, 5000]).prop_map(|value_bytes| {
        let frame = request_frame(1, &KvRequest::Write { request: put(value_bytes) });
        [&frame.head[LENGTH_BYTES..], &frame.attachments.concat()].concat()
    });
    let damage = prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4);
    let damaged = (valid, damage, any::<prop::sample::Index>(), any::<bool>()).prop_map(
        |(mut frame, damage, end, cut)| {
            for (at, byte) in damage {
                let at = at.index(frame.len());
                frame[at] = byte;
            }
            if cut {
                frame.truncate(end.index(frame.len()));
            }
            frame
        },
    );
    prop_oneof![damaged, prop::collection::vec(any::<u8>(), 0..200)]
}

proptest! {
    #[test]
    fn decoding_any_frame_does_not_panic(frame in frames()) {
        let frame = Bytes::from(frame);
        if let Ok(ToServer::Request { body, .. }) = decode_to_server(frame.clone()) {
            let _ = body.decode::<KvRequest>();
            let _ = body.decode::<AdminRequest>();
        }
        if let Ok(Ok(body)) = decode_to_client(frame).map(|reply| reply.outcome) {
            let _ = body.decode::<KvResponse>();
            let _ = body.decode::<AdminResponse>();
        }
    }

    #[test]
    fn any_stream_is_cut_into_frames_or_refused(stream in prop::collection::vec(any::<u8>(), 0..100)) {
        block_on(async {
            let mut io = Cursor::new(stream);
            let bytes_max = 50;
            while let Ok(Some(frame)) = read_frame(&mut io, bytes_max, None).await {
                assert!(frame.body.len() <= bytes_max as usize);
            }
        });
    }

    #[test]
    fn any_preamble_is_answered_or_refused(
        begins_with_magic in any::<bool>(),
        rest in prop::collection::vec(any::<u8>(), 0..100),
    ) {
        block_on(async {
            let bytes = if begins_with_magic { [&b"KVNODE\r\n\x03\0"[..], &rest].concat() } else { rest };
            for reader_is_client in [true, false] {
                let (mut ours, mut theirs) = tokio::io::duplex(1000);
                ours.write_all(&bytes).await.unwrap();
                ours.shutdown().await.unwrap();
                // Any result is right, as long as the call ends without a panic.
                if reader_is_client {
                    let _ = greet(&mut theirs, Service::KV).await;
                } else {
                    let _ = answer(&mut theirs, |_| Err(kv_api::transport::ConnectionRefusal::Busy)).await;
                }
            }
        });
    }
}

#[tokio::test]
async fn a_length_over_the_limit_is_refused_before_the_body_is_read() {
    // No body follows: waiting for it would end in UnexpectedEof.
    let error = read_frame(&mut &u32::MAX.to_le_bytes()[..], 1 << 20, None).await.unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::InvalidData);
}

#[test]
fn decoding_limits_the_number_of_operations() {
    // A write (2) with 0 checks and 2,000,000 operations; 65,535 are allowed. Each deletes (1) a key of 0 bytes.
    let mut message = vec![2, 0, 0x80, 0x89, 0x7a];
    message.extend([1, 0].repeat(2_000_000));
    message.push(0xa0);
    let length = (message.len() as u32).to_le_bytes();
    // Kind (0: request), call number and deadline take 13 bytes.
    let frame = [&[0; 13][..], &length, &message].concat();
    let ToServer::Request { body, .. } = decode_to_server(frame.into()).unwrap() else { panic!() };
    let error = body.decode::<KvRequest>().unwrap_err().to_string();
    assert!(error.contains("malformed"), "{error}");
}

/// Returns a request for `release`, with a further field `x` that has this encoded value.
fn release_with(value: &[u8]) -> Raw {
    Raw([b"\0\xa1\x67Release\xa2\x68snapshot\x07\x61x", value].concat())
}

/// Catches: a decoder that follows the nesting of its input until the stack overflows.
#[test]
fn decoding_limits_the_depth() {
    // Two maps hold the field, and a number is in the innermost list.
    let error_at = |levels: usize| {
        let value = [vec![0x81; levels - 3], vec![0]].concat();
        received::<KvRequest>(&release_with(&value)).unwrap_err().to_string()
    };
    assert!(error_at(32).contains("unknown field `x`"), "{}", error_at(32));
    assert!(error_at(33).contains("more than 32 levels"), "{}", error_at(33));
    assert!(error_at(1_000_000).contains("more than 32 levels"));
}

/// Catches: a request of empty byte strings, each of which takes 32 times its size in memory.
#[test]
fn decoding_limits_the_items_of_a_cold_request() {
    // The list has two maps around it, each with one name.
    let request = |items: usize| KvRequest::BucketSizes { prefixes: vec![Bytes::new(); items - 5] };
    received::<KvRequest>(&request(1 << 18)).unwrap();
    let error = received::<KvRequest>(&request((1 << 18) + 1)).unwrap_err().to_string();
    assert!(error.contains("more than 262144 items"), "{error}");
}

/// Catches: a second way into a hot method, on which the limits of its frames do not hold.
#[test]
fn a_message_in_the_wrong_codec_is_refused() {
    let by_name = Raw(encode_cold(Vec::new(), &KvRequest::Get { request: get("k") }).unwrap());
    assert!(received::<KvRequest>(&by_name).unwrap_err().to_string().contains("by its number"));
    let reply_by_name = Raw(encode_cold(Vec::new(), &KvResponse::Get(Ok(None))).unwrap());
    assert!(received::<KvResponse>(&reply_by_name).unwrap_err().to_string().contains("by its number"));
}

/// Catches: bytes after a message that are ignored.
#[test]
fn a_message_must_end_where_its_frame_says() {
    for request in [KvRequest::Get { request: get("k") }, KvRequest::Nodes {}] {
        let bytes = request.encode(Vec::new()).unwrap();
        KvRequest::decode(&bytes).unwrap();
        KvRequest::decode(&[&bytes[..], &[0]].concat()).unwrap_err();
        KvRequest::decode(&bytes[..bytes.len() - 1]).unwrap_err();
    }
}

#[tokio::test(start_paused = true)]
async fn a_frame_that_stalls_fails() {
    let (mut ours, mut theirs) = tokio::io::duplex(1000);
    // Three bytes of a frame of 100 bytes.
    ours.write_all(&[100, 0, 0, 0, 1, 2, 3]).await.unwrap();
    let error = read_frame(&mut theirs, 1000, None).await.unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::TimedOut);
}

#[tokio::test]
async fn a_deadline_of_49_days_does_not_panic() {
    let node = Node::plain(Echo::default());
    let client = node.client().await;
    // The deadline field of a request has 32 bits for milliseconds, so the client reduces this deadline to 49
    // days.
    let context = kv_api::transport::context(Duration::MAX);
    assert!(client.get(context, get("k")).await.unwrap().is_ok());
}

#[tokio::test]
async fn greet_distinguishes_other_servers_from_nodes() {
    let greeted = async |words: &'static [u8]| {
        let (mut ours, mut theirs) = tokio::io::duplex(1000);
        theirs.write_all(words).await.unwrap();
        theirs.shutdown().await.unwrap();
        greet(&mut ours, Service::KV).await.unwrap_err()
    };
    let http = greeted(b"HTTP/1.1 400 Bad Request\r\n").await;
    assert_eq!(http.to_string(), r#"is not a kvnode server (its first bytes are "HTTP/1.1 400 Ba")"#);
    assert!(matches!(greeted(b"").await, PreambleError::Closed));
    // A node with protocol version 7, which refuses version 3 (status 1).
    assert!(matches!(
        greeted(b"KVNODE\r\n\x07\0\x01\0\0\0\0").await,
        PreambleError::Version { ours: 3, theirs: 7 }
    ));
    // A welcome of 4 GiB.
    assert!(matches!(greeted(b"KVNODE\r\n\x03\0\0\xff\xff\xff\xff").await, PreambleError::NotKvnode(_)));
}
