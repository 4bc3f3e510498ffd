//! Golden bytes of the preamble, the messages with which each connection of protocol 2 begins.

use kv_api::{
    Limits,
    once::SessionGrant,
    transport::preamble::{ConnectionRefusal, Service, Welcome, answer, greet},
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Preamble of a client, for each service. The bytes from offset 11 on are reserved: clients of protocol 2
/// set them to zero.
const HELLOS: [(Service, &[u8; 16]); 2] =
    [(Service::KV, b"KVNODE\r\n\x02\0\0\0\0\0\0\0"), (Service::ADMIN, b"KVNODE\r\n\x02\0\x01\0\0\0\0\0")];
/// Number of bytes before the reserved ones. Newer clients may use the reserved bytes.
const HELLO_USED: usize = 11;

/// The answer of node 300 in cluster 07 07 ... with the default limits.
const WELCOME: &[u8] = b"KVNODE\r\n\x02\0\0\x28\0\0\0\
    \x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\xac\x02\
    \x80\x80\x04\x80\x80\x80\x20\x80\x80\xc0\x20\xff\xff\x03\x80\x80\x80\x02\x80\x80\xc0\x21";

/// The same answer with the number of the bootstrap, 258. Clients of earlier versions ignore its 8 bytes.
const WELCOME_WITH_NUMBER: &[u8] = b"KVNODE\r\n\x02\0\0\x30\0\0\0\
    \x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\xac\x02\
    \x80\x80\x04\x80\x80\x80\x20\x80\x80\xc0\x20\xff\xff\x03\x80\x80\x80\x02\x80\x80\xc0\x21\
    \x02\x01\0\0\0\0\0\0";

/// The same answer without a number, and with session ids: issued at 300, random bytes 09 09 ...
const WELCOME_WITH_SESSIONS: &[u8] = b"KVNODE\r\n\x02\0\0\x3a\0\0\0\
    \x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\x07\xac\x02\
    \x80\x80\x04\x80\x80\x80\x20\x80\x80\xc0\x20\xff\xff\x03\x80\x80\x80\x02\x80\x80\xc0\x21\
    \0\0\0\0\0\0\0\0\xac\x02\x09\x09\x09\x09\x09\x09\x09\x09";

const REFUSALS: [(ConnectionRefusal, &[u8; 15]); 4] = [
    (ConnectionRefusal::Version, b"KVNODE\r\n\x02\0\x01\0\0\0\0"),
    (ConnectionRefusal::UnknownService, b"KVNODE\r\n\x02\0\x02\0\0\0\0"),
    (ConnectionRefusal::Busy, b"KVNODE\r\n\x02\0\x03\0\0\0\0"),
    (ConnectionRefusal::Stopping, b"KVNODE\r\n\x02\0\x04\0\0\0\0"),
];

fn welcome() -> Welcome {
    let limits = Limits {
        key_bytes_max: 64 << 10,
        value_bytes_max: 64 << 20,
        batch_bytes_max: 65 << 20,
        batch_ops_max: 65_535,
        page_bytes_max: 4 << 20,
        frame_bytes_max: 67 << 20,
    };
    Welcome { cluster_id: [7; 16], node_id: 300, limits, ..Welcome::default() }
}

/// Returns the bytes with which a node answers `hello`, if it accepts (`Ok`) or refuses (`Err`) the connection.
async fn answer_to(hello: &[u8], decision: Result<&Welcome, ConnectionRefusal>) -> Vec<u8> {
    let (mut client, mut node) = tokio::io::duplex(1_000);
    client.write_all(hello).await.unwrap();
    answer(&mut node, |_| decision).await.unwrap();
    drop(node);
    let mut sent = Vec::new();
    client.read_to_end(&mut sent).await.unwrap();
    sent
}

/// Catches: a preamble that a client or node of protocol 2 does not understand.
#[tokio::test]
async fn connections_begin_with_the_preamble_of_protocol_2() {
    for (service, hello) in HELLOS {
        assert_eq!(answer_to(hello, Ok(&welcome())).await, WELCOME, "answer to {service:?}");
        for (refusal, bytes) in REFUSALS {
            assert_eq!(answer_to(hello, Err(refusal)).await, bytes, "{refusal:?}");
        }

        let numbered = Welcome { founding_number: 258, ..welcome() };
        assert_eq!(answer_to(hello, Ok(&numbered)).await, WELCOME_WITH_NUMBER, "answer to {service:?}");
        let granting = Welcome { sessions: Some(SessionGrant { issued: 300, random: [9; 8] }), ..welcome() };
        assert_eq!(answer_to(hello, Ok(&granting)).await, WELCOME_WITH_SESSIONS, "answer to {service:?}");
        for (bytes, expected) in
            [(WELCOME, welcome()), (WELCOME_WITH_NUMBER, numbered), (WELCOME_WITH_SESSIONS, granting)]
        {
            let (mut client, mut node) = tokio::io::duplex(1_000);
            node.write_all(bytes).await.unwrap();
            let greeted = greet(&mut client, service).await;
            let mut sent = [0; 16];
            node.read_exact(&mut sent).await.unwrap();
            assert_eq!(sent[..HELLO_USED], hello[..HELLO_USED], "hello for {service:?}");
            assert_eq!(greeted.unwrap(), expected, "{service:?}");
        }
    }
}
