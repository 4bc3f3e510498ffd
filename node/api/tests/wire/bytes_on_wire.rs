//! Checks the layouts in `docs/dev/format/wire.md` byte by byte. An intended change of a layout needs a new
//! protocol version.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kv_api::{
    kv::*,
    transport::{
        Hello, PreambleError, Welcome,
        message::{
            Notice, Prepared, ToServer, cancel, decode_to_client, decode_to_server, notice, reply, request,
        },
        preamble::{ConnectionRefusal, Service, answer, answer_hello, greet, greet_as},
    },
    users::Token,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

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
        29, 0, 0, 0, // length of the body
        0, // request
        2, 1, 0, 0, 0, 0, 0, 0, // number
        0xe8, 3, 0, 0, // deadline, ms
        12, 0, 0, 0, // length of the message
        2, // write
        0, 1, // no checks, one operation
        0, 1, b'k', // put, key
        0, 2, 5, 5, // value, inline
        0, // no time to live
        0xa0, // no later fields
    ]);
}

#[test]
fn a_cold_request_has_the_documented_bytes() {
    let frame = request(1, Duration::ZERO, &KvRequest::Release { snapshot: 7 }, 1000).unwrap();
    assert_eq!(frame.head[21..], *b"\0\xa1\x67Release\xa1\x68snapshot\x07");
}

#[test]
fn a_large_value_follows_its_message_and_is_not_copied() {
    let value = Bytes::from(vec![9; 5000]);
    let item = GetReply { value: value.clone(), revision: 4, value_bytes: 5000, expires_at: Some(300) };
    let frame = reply(1, Ok(Prepared::reply(&KvResponse::Get(Ok(Some(item.clone()))), 10_000).unwrap()));
    #[rustfmt::skip]
    assert_eq!(frame.head[4..], [
        2, // reply
        1, 0, 0, 0, 0, 0, 0, 0, // number
        0, // ok
        13, 0, 0, 0, // length of the message
        1, 0, 1, // get, no error, the key exists
        1, 0x88, 0x27, // value as attachment, its length as varint
        4, // revision
        0x88, 0x27, // value_bytes
        1, 0xac, 2, // expires_at
        0xa0, // no later fields
    ]);
    assert_eq!(frame.attachments[0].as_ptr(), value.as_ptr(), "sent without a copy");

    let frame = body(frame);
    let decoded = decode_to_client(frame.clone()).unwrap().outcome.unwrap().decode();
    let Ok(KvResponse::Get(Ok(Some(received)))) = decoded else { panic!("{decoded:?}") };
    assert_eq!(received, item);
    assert!(frame.as_ptr_range().contains(&received.value.as_ptr()), "received without a copy");
}

#[test]
fn keys_and_small_values_do_not_keep_the_frame_in_memory() {
    let ops = vec![WriteOp::Put { key: vec![1; 5000].into(), value: vec![2; 4095].into(), ttl_ms: None }];
    let sent = WriteRequest { checks: vec![], ops };
    let frame =
        body(request(1, Duration::ZERO, &KvRequest::Write { request: sent.clone() }, 20_000).unwrap());
    let ToServer::Request { body, .. } = decode_to_server(frame.clone()).unwrap() else { panic!() };
    let Ok(KvRequest::Write { request: received }) = body.decode() else { panic!() };
    assert_eq!(received, sent);
    let range = frame.as_ptr_range();
    assert!(!range.contains(&received.ops[0].key().as_ptr()));
    assert!(!range.contains(&received.ops[0].value().unwrap().as_ptr()));
}

#[test]
fn a_large_value_is_ordinary_bytes_outside_of_a_frame() {
    let reply = GetReply { value: vec![1; 5000].into(), revision: 1, value_bytes: 5000, expires_at: None };
    let bytes = postcard::to_vec(&reply).unwrap();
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
    // Protocol version 3, the service, no token, cluster version 1.
    let hello = b"KVNODE\r\n\x03\0\x01\0\x01\0\0\0";
    let welcome = Welcome { founding_number: 258, cluster_version: 2, ..welcome() };
    let mut node = tokio::io::join(&hello[..], Vec::new());
    assert_eq!(answer(&mut node, |_| Ok(&welcome)).await.unwrap(), Some(Service::ADMIN));
    let (_, sent) = node.into_inner();
    // The node answers with its version, status 0, and the length of the welcome.
    assert_eq!(sent[..11], *b"KVNODE\r\n\x03\0\0");
    assert_eq!(sent[11..15], (sent.len() as u32 - 15).to_le_bytes());

    let mut client = tokio::io::join(&sent[..], Vec::new());
    assert_eq!(greet(&mut client, Service::ADMIN).await.unwrap(), welcome);
    assert_eq!(client.into_inner().1, hello);

    for (refusal, status) in [
        (ConnectionRefusal::UnknownService, 2),
        (ConnectionRefusal::Busy, 3),
        (ConnectionRefusal::Stopping, 4),
    ] {
        let mut refusing = tokio::io::join(&hello[..], Vec::new());
        assert_eq!(answer(&mut refusing, |_| Err(refusal)).await.unwrap(), None);
        assert_eq!(refusing.into_inner().1, [&b"KVNODE\r\n\x03\0"[..], &[status, 0, 0, 0, 0]].concat());
    }
}

/// Catches: a field of the welcome that is renamed, or new and required; a client that refuses a later field.
#[tokio::test]
async fn a_welcome_has_the_documented_fields_and_may_have_more() {
    let body: [&[u8]; 10] = [
        b"\xa7\x6acluster_id\x90\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07",
        b"\x67node_id\x03",
        b"\x66limits\xa6\x6dkey_bytes_max\x01\x6fvalue_bytes_max\x02",
        b"\x6fbatch_bytes_max\x03\x6dbatch_ops_max\x04",
        b"\x6epage_bytes_max\x05\x6fframe_bytes_max\x19\x03\xe8",
        b"\x6ffounding_number\x19\x01\x02",
        b"\x68sessions\xa2\x66issued\x09",
        b"\x66random\x88\x01\x02\x03\x04\x05\x06\x07\x08",
        b"\x6fcluster_version\x02",
        b"\x65later\x82\x01\x02",
    ];
    let body = body.concat();
    let answer = [&b"KVNODE\r\n\x03\0\0"[..], &(body.len() as u32).to_le_bytes(), &body].concat();
    let read = greet(&mut tokio::io::join(&answer[..], Vec::new()), Service::KV).await.unwrap();
    assert_eq!((read.cluster_id, read.node_id, read.founding_number), ([7; 16], 3, 258));
    assert_eq!((read.limits.frame_bytes_max, read.cluster_version), (1000, 2));
}

/// Preamble for `Kv` of a program with cluster version 2, with the 32 bytes of the token 0x01 to 0x20.
const HELLO_WITH_TOKEN: &[u8] = b"KVNODE\r\n\x03\0\0\x20\x02\0\0\0\
    \x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a\x0b\x0c\x0d\x0e\x0f\x10\
    \x11\x12\x13\x14\x15\x16\x17\x18\x19\x1a\x1b\x1c\x1d\x1e\x1f\x20";

fn token() -> Token {
    Token::new(std::array::from_fn(|at| at as u8 + 1))
}

#[tokio::test]
async fn a_token_in_the_preamble_has_the_documented_bytes() {
    let (mut client, mut node) = tokio::io::duplex(1000);
    let hello = Hello { service: Service::KV, token: Some(token()), cluster_version: 2 };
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
    assert_eq!(hello.cluster_version, 2);
    assert_eq!(hello.token.unwrap().bytes(), token().bytes());
    let mut rest = [0; 5];
    node.read_exact(&mut rest).await.unwrap();
    assert_eq!(&rest, b"frame", "the node has not read beyond the preamble");
}

/// Catches: a node that waits for the token of protocol 2, or lets such a program reach a service.
#[tokio::test]
async fn a_program_of_protocol_2_is_told_the_version_of_the_node() {
    let with_token = [&b"KVNODE\r\n\x02\0\0\x01\0\0\0\0"[..], &b"\x09\0\0\0\x0112345678".repeat(4)].concat();
    for hello in [&b"KVNODE\r\n\x02\0\0\0\0\0\0\0"[..], &with_token] {
        let mut io = tokio::io::join(hello, Vec::new());
        let refused = answer(&mut io, |_| panic!("no service may be chosen")).await.unwrap_err();
        assert!(matches!(refused, PreambleError::Version { ours: 3, theirs: 2 }), "{refused}");
        assert!(refused.to_string().contains("docs/upgrade.md"), "{refused}");
        let (unread, sent) = io.into_inner();
        assert_eq!(sent, b"KVNODE\r\n\x03\0\x01\0\0\0\0");
        assert!(unread.is_empty(), "unread bytes would reset the connection");
    }
}
