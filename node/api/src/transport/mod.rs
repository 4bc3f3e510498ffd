//! Transport of messages over any byte stream: a [`preamble`], then frames until one side closes.
//!
//! tarpc manages the calls: numbers, deadlines and cancellation. The format of the bytes is our own;
//! `docs/dev/format/wire.md` specifies it. tarpc's serde format is not used, because it contains the deadline as
//! a duration. A client could send one that overflows `Instant`, which panics.
//!
//! Modules in reading order:
//!
//! - [`io`]: byte streams, and how to connect, watch and close them
//! - `names`: addresses of host names
//! - [`tls`]: encryption and certificates
//! - [`preamble`]: first bytes of a connection, with version and service
//! - [`secret`]: the proof of the cluster secret, between nodes without TLS
//! - [`frame`]: length and body
//! - `buffers`: reused memory for long frames
//! - [`message`]: requests, cancellations and replies
//! - [`codec`]: encoding of the arguments and results of methods
//! - [`budget`]: memory and time that frames may take
//! - [`slots`]: limit on the number of connections
//! - [`reply`]: memory of replies; long values that are read while they are sent
//! - [`client`], [`server`], [`listener`]: both sides of a connection
//! - `closing`: the end of a connection

pub mod budget;
#[doc(hidden)]
pub mod buffers;
pub mod client;
mod closing;
pub mod codec;
mod event_source;
pub mod frame;
pub mod io;
pub mod listener;
pub mod message;
mod names;
pub mod preamble;
pub mod reply;
pub mod secret;
pub mod server;
pub mod slots;
pub mod tls;

pub use budget::{ByteBudget, ConnectionWatch, Permit};
pub use client::{ClientTransport, ConnectionEnd, context};
pub use io::{Acceptor, BoxIo, Dialer, Io, TcpDialer, TransferProgress};
pub use listener::{ConnectionLimits, ListenOptions, ListenerSlots, listen, listen_as};
#[doc(hidden)]
pub use names::resolve;
pub use preamble::{CLUSTER_VERSION, ConnectionRefusal, Hello, PreambleError, Service, Welcome};
pub use reply::{ReplyMemory, StreamedValue};
pub use secret::{ClusterSecret, NodeSecrets, ProvingDialer};
pub use server::{Connection, RefusedRequests, ServeOptions, release_request_memory, run_to_end, serve};
pub use slots::{ConnectionSlot, ConnectionSlots, SlotStats};
pub use tls::{AllowedNodes, Tls, TlsAcceptor, TlsContext, TlsDialer, TlsError};
