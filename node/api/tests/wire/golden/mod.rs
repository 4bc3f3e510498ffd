//! Golden frames: the exact bytes of the messages of protocol 2. They keep the current code compatible with all
//! clients and nodes that use this protocol, back to commit 2e300d3, the oldest supported version.
//!
//! `kv.txt`, `admin.txt` and `failures.txt` hold the frame of each [`Sample`]: the name of the sample, the
//! message as Rust prints it, and the bytes. `05*4096` stands for 4,096 times the byte 05. Recorded frames are
//! never changed, because programs that send them are in use. For a new method or variant, add a sample to [`kv`]
//! or [`admin`]. The test then fails, and prints the frame to append. `node/replica/src/raft/peer/wire/golden.rs` does the
//! same for messages between nodes, and `node/replica/src/ranges/wire/golden.rs` for those between groups.

mod admin;
mod buckets;
mod feeds;
mod frames;
mod kv;
mod preamble;
mod ranges;
mod rights;
mod versions;

use std::io;

use kv_api::{KvError, Limit, transport::message::*};
use tarpc::ServerError;

use frames::{CALL, Sample, compare, reply_of, request_of, whole};

/// Returns each error that a node can answer with.
fn errors() -> Vec<(&'static str, KvError)> {
    let too_large = |limit| KvError::TooLarge { limit, max: 1_000, actual: 1_001 };
    vec![
        ("not the leader, which is known", KvError::NotLeader { leader: Some((2, "127.0.0.1:7402".into())) }),
        ("not the leader, which is unknown", KvError::NotLeader { leader: None }),
        ("key too large", too_large(Limit::Key)),
        ("value too large", too_large(Limit::Value)),
        ("batch too large", too_large(Limit::BatchBytes)),
        ("too many operations", too_large(Limit::BatchOps)),
        ("frame too large", too_large(Limit::Frame)),
        ("time to live too long", too_large(Limit::Ttl)),
        ("invalid", KvError::Invalid("why".into())),
        ("busy", KvError::Busy { retry_after_ms: 300 }),
        ("snapshot expired", KvError::SnapshotExpired),
        ("unknown", KvError::Unknown("why".into())),
        ("corrupt", KvError::Corrupt("why".into())),
        ("unavailable", KvError::Unavailable("why".into())),
        ("failed", KvError::Failed("why".into())),
        ("compacted", KvError::Compacted { oldest: 70_000 }),
    ]
}

/// Returns the errors of calls that the service did not answer, and a cancellation.
fn failures() -> Vec<Sample> {
    let kinds = [
        ("too many requests", io::ErrorKind::WouldBlock),
        ("request not understood", io::ErrorKind::InvalidData),
        ("reply too large", io::ErrorKind::FileTooLarge),
        ("service failed", io::ErrorKind::Other),
    ];
    let read_failure = |frame| match decode_to_client(frame) {
        Ok(ToClient { id: CALL, outcome: Err(error) }) => {
            Ok((format!("{error:?}"), whole(&reply(CALL, Err(error)))))
        }
        other => Err(format!("unexpected {other:?}")),
    };
    let mut samples: Vec<Sample> = kinds
        .into_iter()
        .map(|(name, kind)| {
            let error = ServerError::new(kind, "why".into());
            let (message, frame) = (format!("{error:?}"), whole(&reply(CALL, Err(error))));
            Sample { name: format!("reply: {name}"), message, frame, read: read_failure }
        })
        .collect();
    samples.push(Sample {
        name: "cancellation".into(),
        message: format!("{:?}", ToServer::Cancel { id: CALL }),
        frame: whole(&cancel(CALL)),
        read: |frame| match decode_to_server(frame) {
            Ok(message @ ToServer::Cancel { id }) => Ok((format!("{message:?}"), whole(&cancel(id)))),
            other => Err(format!("unexpected {other:?}")),
        },
    });
    samples
}

/// Catches: a field, variant or method of the `Kv` service that is added anywhere but at the end, removed, or
/// of another type.
#[test]
fn keys_are_read_and_written_in_the_frames_of_protocol_2() {
    compare("golden/kv.txt", include_str!("kv.txt"), &kv::samples());
}

/// Catches: a field, variant or method of the `Admin` service that is added anywhere but at the end, removed,
/// or of another type.
#[test]
fn nodes_are_administered_in_the_frames_of_protocol_2() {
    compare("golden/admin.txt", include_str!("admin.txt"), &admin::samples());
}

/// Catches: a changed status number for a reason why a call failed.
#[test]
fn calls_fail_and_are_cancelled_in_the_frames_of_protocol_2() {
    compare("golden/failures.txt", include_str!("failures.txt"), &failures());
}
