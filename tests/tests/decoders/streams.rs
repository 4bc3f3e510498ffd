//! First bytes of a connection, and the division of a stream into frames.

use bytes::Bytes;
use kv_api::transport::frame::read_frame;
use kv_api::transport::preamble::{answer, greet};
use kv_api::transport::{Service, Welcome};
use tokio::io::{join, sink};
use tokio::runtime::{Builder, Runtime};

use super::decoder::{Decoder, NO_HEAD, check};

/// Maximum length of a frame. It is small because the memory for a frame is allocated before its bytes
/// arrive, and the test limits the memory.
const FRAME_BYTES_MAX: u32 = 32 << 10;

thread_local! {
    /// Decoders of streams need a runtime, for their time limits.
    static RUNTIME: Runtime = Builder::new_current_thread().enable_time().build().unwrap();
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    RUNTIME.with(|runtime| runtime.block_on(work))
}

/// Returns the decoders of streams.
pub fn decoders() -> Vec<Decoder> {
    let services = [Service::KV, Service::ADMIN, Service::PEER_FIRST];
    let hellos = services.map(|service| Bytes::from(hello(service)));
    let frames = [Bytes::new(), Bytes::from_static(b"frame"), vec![7; 300].into()];
    let streams = [0, 1, 3].map(|count| Bytes::from(concatenate(&frames[..count])));
    vec![
        Decoder::new("preamble of a client", NO_HEAD, hellos.to_vec(), check_hello),
        Decoder::new(
            "preamble of a node",
            NO_HEAD,
            vec![Bytes::from(welcome(&Welcome::default()))],
            check_welcome,
        ),
        Decoder::new("frames", NO_HEAD, streams.to_vec(), check_frames),
    ]
}

/// Returns the first bytes of a client.
fn hello(service: Service) -> Vec<u8> {
    let nothing: &[u8] = &[];
    let mut io = join(nothing, Vec::new());
    assert!(block_on(greet(&mut io, service)).is_err(), "there is no answer");
    io.into_inner().1
}

/// Returns the first bytes of a node.
fn welcome(welcome: &Welcome) -> Vec<u8> {
    let hello = hello(Service::KV);
    let mut io = join(&hello[..], Vec::new());
    assert_eq!(block_on(answer(&mut io, |_| Ok(welcome))).unwrap(), Some(Service::KV));
    io.into_inner().1
}

/// Returns the bytes of these frames, each after its length.
fn concatenate(frames: &[Bytes]) -> Vec<u8> {
    frames.iter().flat_map(|frame| [&(frame.len() as u32).to_le_bytes()[..], &frame[..]].concat()).collect()
}

fn check_hello(input: &Bytes) -> bool {
    let welcome = Welcome::default();
    let read = |input: &Bytes| {
        let answered = block_on(answer(&mut join(&input[..], sink()), |_| Ok(&welcome)));
        answered.ok().flatten()
    };
    check(input, read, |service| hello(*service))
}

fn check_welcome(input: &Bytes) -> bool {
    let read = |input: &Bytes| block_on(greet(&mut join(&input[..], sink()), Service::KV)).ok();
    check(input, read, welcome)
}

fn check_frames(input: &Bytes) -> bool {
    let read = |input: &Bytes| {
        block_on(async {
            let (mut io, mut frames) = (&input[..], Vec::new());
            let memory_budget = None;
            while let Some(frame) = read_frame(&mut io, FRAME_BYTES_MAX, memory_budget).await.ok()? {
                frames.push(frame.body);
            }
            Some(frames)
        })
    };
    check(input, read, |frames| concatenate(frames))
}
