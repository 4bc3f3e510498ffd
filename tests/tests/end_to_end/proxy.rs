//! Tests of the proxy that injects network faults in other tests.

use futures::FutureExt as _;
use kv_tests::{Link, PassedBytes, Proxy};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

/// Starts a server that sends each byte back. Before that, it reports the byte to the returned channel.
async fn echo() -> (String, mpsc::UnboundedReceiver<u8>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (sender, heard) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let sender = sender.clone();
            tokio::spawn(async move {
                while let Ok(byte) = stream.read_u8().await {
                    let _ = sender.send(byte);
                    stream.write_u8(byte).await.unwrap();
                }
            });
        }
    });
    (address, heard)
}

async fn round_trip(stream: &mut TcpStream, byte: u8) {
    stream.write_u8(byte).await.unwrap();
    assert_eq!(stream.read_u8().await.unwrap(), byte);
}

/// Waits so long that a byte which a link wrongly lets pass would arrive: makes many round trips through
/// another link of the same proxy, `open`.
async fn wait_for_wrong_bytes(open: &Link) {
    let mut stream = TcpStream::connect(&open.address).await.unwrap();
    for byte in 0..50 {
        round_trip(&mut stream, byte).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bytes_that_a_link_holds_back_arrive_late() {
    let proxy = Proxy::default();
    let ((address, mut heard), (other, _)) = (echo().await, echo().await);
    let (link, open) = (proxy.link(&address), proxy.link(&other));
    let mut stream = TcpStream::connect(&link.address).await.unwrap();
    round_trip(&mut stream, 1).await;
    assert_eq!(heard.recv().await, Some(1));

    link.set_passing(PassedBytes::Requests);
    stream.write_u8(2).await.unwrap();
    assert_eq!(heard.recv().await, Some(2));
    wait_for_wrong_bytes(&open).await;
    assert!(stream.read_u8().now_or_never().is_none(), "an answer passed");

    link.set_passing(PassedBytes::Answers);
    assert_eq!(stream.read_u8().await.unwrap(), 2);
    stream.write_u8(3).await.unwrap();
    let mut late = TcpStream::connect(&link.address).await.unwrap();
    late.write_u8(4).await.unwrap();
    wait_for_wrong_bytes(&open).await;
    assert!(heard.recv().now_or_never().is_none(), "a request passed");

    link.set_passing(PassedBytes::All);
    assert_eq!((stream.read_u8().await.unwrap(), late.read_u8().await.unwrap()), (3, 4));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_ends_connections_and_new_ones_work() {
    let proxy = Proxy::default();
    let (address, _heard) = echo().await;
    let link = proxy.link(&address);
    for _ in 0..2 {
        let mut stream = TcpStream::connect(&link.address).await.unwrap();
        round_trip(&mut stream, 1).await;
        link.reset();
        let error = stream.read_u8().await.unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
    }
}
