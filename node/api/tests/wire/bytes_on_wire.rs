//! Checks the layouts in `docs/dev/format/wire.md` byte by byte. An intended change of a layout needs a new
//! protocol version.

use std::{sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use kv_api::{
    kv::*,
    transport::{
        AllowedNodes, Connection, ConnectionSlots, Hello, PreambleError,
        message::{
            Notice, Prepared, ToServer, cancel, decode_to_client, decode_to_server, notice, reply, request,
        },
        preamble::{ConnectionRefusal, Service, answer, answer_hello, greet, greet_as},
        serve,
    },
    users::Token,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::sync::CancellationToken;

use crate::support::*;

/// Joins the pieces of a frame, and removes its length.
fn body(frame: kv_api::transport::frame::OutFrame) -> Bytes {
    let mut all = BytesMut::from(&frame.head[..]);
    frame.attachments.iter().for_each(|piece| all.extend_from_slice(piece));
    let length = u32::from_le_bytes(all.split_to(4)[..].try_into().unwrap());
    assert_eq!(length as usize, all.len());
    all.freeze()
}

#[test]
fn a_small_request_has_the_documented_bytes() {
    let write = KvRequest::Write { request: put(2) };
    let frame = request(0x0102, Duration::from_millis(1000), &write, 1000).unwrap();
    #[rustfmt::skip]
    assert_eq!(frame.head[..], [
        28, 0, 0, 0, // length of the body
        0, // request
        2, 1, 0, 0, 0, 0, 0, 0, // number
        0xe8, 3, 0, 0, // deadline, ms
        11, 0, 0, 0, // length of the message
        1, // write
        0, 1, // no checks, one operation
        0, 1, b'k', // put, key
        0, 2, 5, 5, // value, inline
        0, // no time to live
    ]);
}

#[test]
fn a_large_value_follows_its_message_and_is_not_copied() {
    let value = Bytes::from(vec![9; 5000]);
    let item = GetReply { value: value.clone(), revision: 4, value_bytes: 5000, expires_at: Some(300) };
    let frame = reply(1, Ok(Prepared::reply(&item, 10_000).unwrap()));
    #[rustfmt::skip]
    assert_eq!(frame.head[4..], [
        2, // reply
        1, 0, 0, 0, 0, 0, 0, 0, // number
        0, // ok
        9, 0, 0, 0, // length of the message
        1, 0x88, 0x27, // value as attachment, its length as varint
        4, // revision
        0x88, 0x27, // value_bytes
        1, 0xac, 2, // expires_at
    ]);
    assert_eq!(frame.attachments[0].as_ptr(), value.as_ptr(), "sent without a copy");

    let frame = body(frame);
    let received: GetReply = decode_to_client(frame.clone()).unwrap().outcome.unwrap().decode().unwrap();
    assert_eq!(received, item);
    assert!(frame.as_ptr_range().contains(&received.value.as_ptr()), "received without a copy");
}

#[test]
fn keys_and_small_values_do_not_keep_the_frame_in_memory() {
    let ops = vec![WriteOp::Put { key: vec![1; 5000].into(), value: vec![2; 4095].into(), ttl_ms: None }];
    let sent = WriteRequest { checks: vec![], ops };
    let frame = body(request(1, Duration::ZERO, &sent, 20_000).unwrap());
    let ToServer::Request { body, .. } = decode_to_server(frame.clone()).unwrap() else { panic!() };
    let received: WriteRequest = body.decode().unwrap();
    assert_eq!(received, sent);
    let range = frame.as_ptr_range();
    assert!(!range.contains(&received.ops[0].key().as_ptr()));
    assert!(!range.contains(&received.ops[0].value().unwrap().as_ptr()));
}

#[test]
fn a_large_value_is_ordinary_bytes_outside_of_a_frame() {
    let reply = GetReply { value: vec![1; 5000].into(), revision: 1, value_bytes: 5000, expires_at: None };
    let bytes = postcard::to_stdvec(&reply).unwrap();
    // The length 5000 as varint, then the first byte of the value.
    assert_eq!(bytes[..3], [0x88, 0x27, 1]);
    assert_eq!(postcard::from_bytes::<GetReply>(&bytes).unwrap(), reply);
}

#[test]
fn a_cancellation_has_the_documented_bytes() {
    assert_eq!(cancel(3).head[..], [9, 0, 0, 0, 1, 3, 0, 0, 0, 0, 0, 0, 0]);
    assert!(matches!(decode_to_server(body(cancel(3))), Ok(ToServer::Cancel { id: 3 })));
}

#[test]
fn notices_have_the_documented_bytes() {
    let announcement = notice(Notice::EndsSoon).head;
    let no_call = [0xff; 8];
    assert_eq!(announcement[..], [&[14, 0, 0, 0, 2][..], &no_call, &[0, 0, 0, 0, 0]].concat());
    let last = notice(Notice::RestHadNoEffect).head;
    assert_eq!(last[..], [&[14, 0, 0, 0, 2][..], &no_call, &[1, 0, 0, 0, 0]].concat());
}

#[test]
fn a_failed_reply_has_the_documented_bytes() {
    let error = tarpc::ServerError::new(std::io::ErrorKind::WouldBlock, "full".into());
    let frame = reply(1, Err(error.clone()));
    // Length of the body, kind (2: reply), call number, status (1: too many requests), length of the text,
    // text.
    assert_eq!(
        frame.head[..],
        [18, 0, 0, 0, 2, 1, 0, 0, 0, 0, 0, 0, 0, 1, 4, 0, 0, 0, b'f', b'u', b'l', b'l']
    );
    assert_eq!(decode_to_client(body(frame)).unwrap().outcome.unwrap_err(), error);
}

#[tokio::test]
async fn the_preamble_has_the_documented_bytes() {
    // The client begins with protocol version 2 and the service.
    let (mut client, mut node) = tokio::io::duplex(1000);
    let greeting = tokio::spawn(async move { greet(&mut client, Service::ADMIN).await });
    let mut hello = [0; 16];
    node.read_exact(&mut hello).await.unwrap();
    assert_eq!(&hello, b"KVNODE\r\n\x02\0\x01\0\0\0\0\0");
    drop(node);
    assert!(greeting.await.unwrap().is_err());

    let (mut client, mut node) = tokio::io::duplex(1000);
    client.write_all(b"KVNODE\r\n\x02\0\0\0\0\0\0\0").await.unwrap();
    // The node answers with its version, status 0, and a welcome of 0x27 bytes.
    let welcome = welcome();
    assert_eq!(answer(&mut node, |_| Ok(&welcome)).await.unwrap(), Some(Service::KV));
    drop(node);
    let mut received = Vec::new();
    client.read_to_end(&mut received).await.unwrap();
    assert_eq!(received[..15], *b"KVNODE\r\n\x02\0\0\x27\0\0\0");
    assert_eq!(received[15..31], [7; 16], "cluster");
    assert_eq!(received.len(), 15 + 0x27);

    let (mut client, mut node) = tokio::io::duplex(1000);
    // A client with protocol version 9 gets status 1.
    client.write_all(b"KVNODE\r\n\x09\0\0\0\0\0\0\0").await.unwrap();
    assert_eq!(answer(&mut node, |_| Err(ConnectionRefusal::Busy)).await.unwrap(), None);
    drop(node);
    let mut received = Vec::new();
    client.read_to_end(&mut received).await.unwrap();
    assert_eq!(received, b"KVNODE\r\n\x02\0\x01\0\0\0\0", "the version is checked first");
}

/// Preamble for `Kv` with the token 0x01 to 0x20. The token is sent in four cancellations, each with 8 bytes
/// of it. Earlier versions ignore these cancellations.
const HELLO_WITH_TOKEN: &[u8] = b"KVNODE\r\n\x02\0\0\x01\0\0\0\0\
    \x09\0\0\0\x01\x01\x02\x03\x04\x05\x06\x07\x08\
    \x09\0\0\0\x01\x09\x0a\x0b\x0c\x0d\x0e\x0f\x10\
    \x09\0\0\0\x01\x11\x12\x13\x14\x15\x16\x17\x18\
    \x09\0\0\0\x01\x19\x1a\x1b\x1c\x1d\x1e\x1f\x20";

fn token() -> Token {
    Token::new(std::array::from_fn(|at| at as u8 + 1))
}

#[tokio::test]
async fn a_token_in_the_preamble_has_the_documented_bytes() {
    let (mut client, mut node) = tokio::io::duplex(1000);
    let hello = Hello { service: Service::KV, token: Some(token()) };
    let greeting = tokio::spawn(async move { greet_as(&mut client, &hello).await });
    let mut received = vec![0; HELLO_WITH_TOKEN.len()];
    node.read_exact(&mut received).await.unwrap();
    assert_eq!(received, HELLO_WITH_TOKEN);
    drop(node);
    assert!(greeting.await.unwrap().is_err());

    let welcome = welcome();
    let (mut client, mut node) = tokio::io::duplex(1000);
    client.write_all(HELLO_WITH_TOKEN).await.unwrap();
    client.write_all(b"frame").await.unwrap();
    let hello = answer_hello(&mut node, |_| Ok(&welcome)).await.unwrap().unwrap();
    assert_eq!(hello.token.unwrap().bytes(), token().bytes());
    let mut rest = [0; 5];
    node.read_exact(&mut rest).await.unwrap();
    assert_eq!(&rest, b"frame", "the node has not read beyond the preamble");

    // The kind of the second frame is wrong. The preamble takes 16 bytes, and each frame 13: length, kind,
    // call number.
    let (mut client, mut node) = tokio::io::duplex(1000);
    let mut wrong = HELLO_WITH_TOKEN.to_vec();
    wrong[16 + 13 + 4] = 2;
    client.write_all(&wrong).await.unwrap();
    let refused = answer_hello(&mut node, |_| Ok(&welcome)).await.unwrap_err();
    assert!(matches!(refused, PreambleError::NotKvnode(_)), "{refused}");
}

/// Catches: a token whose bytes an earlier version takes for a request, or for an invalid frame.
#[tokio::test]
async fn a_node_that_does_not_know_tokens_ignores_them() {
    let (mut client, mut node) = tokio::io::duplex(1000);
    let old_node = tokio::spawn(async move {
        // Earlier versions ignore the last five bytes of the preamble, and read frames after their answer.
        let mut hello = [0; 16];
        node.read_exact(&mut hello).await.unwrap();
        hello[11..].fill(0);
        let welcome = welcome();
        answer(&mut tokio::io::join(&hello[..], &mut node), |_| Ok(&welcome)).await.unwrap();
        let stop = CancellationToken::new();
        let slot = Arc::new(ConnectionSlots::new(1, Duration::ZERO).enter(&stop).unwrap());
        let (io, peer) = (Box::new(node), "pipe".to_owned());
        let (service, nodes) = (Service::KV, AllowedNodes::Any);
        let connection = Connection { service, token: None, peer, nodes, io, stop, slot };
        let echo = Echo::default();
        serve(connection, serve_options(), move |_, request| echo.clone().answer(request)).await;
    });
    let hello = Hello { service: Service::KV, token: Some(token()) };
    let limits = greet_as(&mut client, &hello).await.unwrap().limits;
    let client = self::client(Box::new(client), limits.frame_bytes_max);
    let reply = client.get(tarpc::context::current(), get("key")).await.unwrap().unwrap();
    assert_eq!(reply.unwrap().value, "key");
    drop(client);
    old_node.await.unwrap();
}
