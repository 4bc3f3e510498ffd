//! The Rust client of kvnode, a replicated key-value store for large values. Start with [`Client`].
//!
//! This program works with a node that was started as `kvnode`, without options. It needs the crates `tokio` and `futures`.
//!
//! ```no_run
//! use futures::TryStreamExt;
//! use kv_client::{Batch, Client, Error, Scan};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Error> {
//!     let client = Client::builder().endpoints(["127.0.0.1:7400"]).build()?;
//!     client.put("greeting", "hello").await?;
//!     assert_eq!(client.get("greeting").await?.unwrap().bytes, "hello");
//!     client.put_with_ttl("session", "ann", std::time::Duration::from_secs(3600)).await?;
//!
//!     // A batch and a transaction each take effect as a whole, or not at all.
//!     client.commit(Batch::new().put("account/ann", "50").put("account/bob", "0")).await?;
//!     client
//!         .transaction(async |t| {
//!             t.add("account/ann", -30).await?;
//!             t.add("account/bob", 30).await
//!         })
//!         .await?;
//!
//!     let accounts: Vec<_> = client.scan(Scan::prefix("account/")).try_collect().await?;
//!     for account in accounts {
//!         println!("{:?} has {:?}", account.key, account.value.expect("the scan has asked for values"));
//!     }
//!     Ok(())
//! }
//! ```
//!
//! | to | use |
//! |---|---|
//! | read and write a value | [`get`](Client::get), [`put`](Client::put), [`delete`](Client::delete) |
//! | write several keys atomically | [`commit`](Client::commit), or [`transaction`](Client::transaction) if the writes depend on reads |
//! | store and read a value of any length | [`put_reader`](Client::put_reader), [`get_reader`](Client::get_reader) |
//! | publish long values together | [`begin_upload`](Client::begin_upload), and then [`Batch::put_upload`] |
//! | list | [`scan`](Client::scan) for values from one snapshot, [`browse`](Client::browse) for descriptions and folders |
//! | follow changes | [`mirror`](Client::mirror), [`watch`](Client::watch), [`feed`](Client::feed) |
//! | get an old version back | [`bucket`](Client::bucket) |
//! | lock, elect, queue, cache | [`recipes`] |
//!
//! **Give the keys that you write together a common prefix,** such as `models/bert/`. If the store is ever [sharded](#ranges), a
//! batch or a transaction must stay within one such folder.
//!
//! The feature `blocking` adds a client for programs without async code.
//!
//! # What the client does automatically
//! - Connects when needed, and reconnects after a lost connection. Follows the leader, and tries all
//!   endpoints.
//! - Repeats a call until its deadline: after a lost connection, a lost answer, a change of the leader. One deadline
//!   covers all attempts. The pauses grow exponentially, with full jitter.
//! - **Each write takes effect once**, however often it is sent: the cluster remembers its answer. If no answer has come
//!   by the deadline, or the call is dropped, the write may still take effect: see
//!   [`may_have_happened`](Error::may_have_happened).
//! - Combines short calls that a program makes at the same time: reads into one request, and unconditional writes
//!   of different keys into one batch.
//! - Sends bulk calls (over 64 KiB) on separate connections, so that small calls do not wait behind them.
//! - Checks sizes before sending, with the limits that the node has announced when the client connected.
//!
//! [`Builder::tls`] encrypts the connections.
//!
//! The client needs a tokio runtime with time and I/O. Several runtimes can share a client, if each of them runs until it
//! is dropped: a connection belongs to the runtime that has opened it.
//!
//! # Ranges
//! An operator can divide the keys into *units*, which may be in different groups of nodes. The client finds each key from
//! any node, also while it moves. A batch, a transaction or a revision works within one unit; otherwise the error has the
//! cause [`Cause::SpansUnits`]. Without such rules, all keys are one unit.
//!
//! # Objects
//! Some calls mention objects: the form in which earlier versions of kvnode store a long value, as a header and parts under
//! several keys. A new cluster has none. `kvadmin compact` makes them ordinary values.

mod admin;
#[cfg(feature = "blocking")]
pub mod blocking;
mod bucket;
mod buckets;
mod client;
mod consumer;
mod details;
mod download;
mod error;
mod feed_calls;
mod feeds;
mod group;
#[doc(hidden)]
pub mod manage;
#[doc(hidden)]
pub mod object;
mod read;
pub mod recipes;
mod routing;
mod scan;
mod settings;
mod upload;
mod values;
mod versions;
mod watch;
mod write;

pub use admin::Admin;
pub use bucket::{Bucket, BucketInfo, Version, VersionId};
#[doc(hidden)]
pub use buckets::{BucketCalls, BucketStatus};
pub use bytes::Bytes;
pub use client::{Builder, Client};
pub use consumer::Feed;
#[doc(hidden)]
pub use consumer::{
    backlog::FeedBacklog,
    reporter::{FeedMark, FeedReporter},
};
#[doc(hidden)]
pub use details::{KeyDetails, RuleExpiry, own_user};
#[doc(hidden)]
pub use download::Download;
pub use download::ValueStream;
#[doc(hidden)]
pub use download::pieces::PieceMemory;
pub use download::reader::ValueReader;
pub use error::Error;
#[doc(hidden)]
pub use feed_calls::FeedCalls;
pub use feeds::{FeedInfo, Feeds};
#[doc(hidden)]
pub use group::own_node::{OwnNode, RequestHandler};
pub use kv_api::{
    Cause, KvError, Limit, Limits, Reason,
    admin::{
        BackupFile, BackupPart, CheckpointReport, ClusterHealth, ClusterStatus, CompactReport, GcRun,
        GcStatus, KeptData, NodeStatus, PinnedBackup, Problem, ScrubReport, SegmentStatus, TablesReport,
        VerifyReport,
    },
    attributes::{Attributes, ContentHeader},
    kv::{Expect, Item, Revision, WriteReply as WriteOutcome},
    members::{Member, MemberChange, MemberRole, MembersChange},
    stats::Stats,
    transport::{Dialer, Tls, TlsError},
    uploads::{UnfinishedUpload, UploadName},
    users::{Grant, Principal, StoreAccess, Token, User, UserRole},
    watch::{Change, ChangeKind, ChangedValue, FeedChange, WatchPosition},
};
#[doc(hidden)]
pub use object::Conversion;
pub use scan::browse::{Browse, BrowseEntry};
#[doc(hidden)]
pub use scan::budget::{ListBudget, ListPosition};
pub use scan::{Scan, prefix_end};
#[doc(hidden)]
pub use settings::{ClientSettings, token_in_file};
#[doc(hidden)]
pub use upload::content::{PartReader, ValuePart};
#[doc(hidden)]
pub use upload::multipart::{Multipart, PartAttempt};
pub use upload::{PutOptions, Upload, UploadWriter};
pub use values::{
    Borrowed, CasOutcome, IntoBytes, IntoEndpoints, KeyInfo, OneText, Owned, ScanBounds, Ttl, Value,
};
#[doc(hidden)]
pub use versions::{BrowseVersions, VersionCalls};
pub use watch::Watch;
#[doc(hidden)]
pub use watch::detailed::DetailedWatch;
pub use watch::mirror::Mirrored;
pub use watch::position::StorePosition;
pub use write::Batch;
#[doc(hidden)]
pub use write::conflicts::Conflicts;
pub use write::transaction::Transaction;
#[doc(hidden)]
pub use {upload::LeasedUpload, upload::part_window::PartWindow};
