//! Hot methods of `Peer`: the frequent calls of Raft, and those with attachments. A number is never used again for
//! another method.

use super::{PeerRequest, PeerResponse};

kv_api::hot_methods!(PeerRequest, PeerResponse, {
    1 => Append(envelope, request),
    2 => ReadIndex(envelope, vote),
    3 => TransferStep(envelope, round, number, step),
    4 => Values(envelope, wanted),
    5 => Entry(envelope, at),
});
