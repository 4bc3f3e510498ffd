//! Hot methods of `Peer`: the frequent calls of Raft, and those with attachments. A number is never used again for
//! another method.

use super::{PeerRequest, PeerResponse};

kv_api::hot_methods!(PeerRequest, PeerResponse, {
    1 => Append(envelope, request),
    2 => ReadIndex(envelope),
    3 => PairedReadIndex(envelope, vote),
    4 => TransferStep(envelope, round, number, step),
    5 => Values(envelope, wanted),
    6 => Entry(envelope, at),
});
