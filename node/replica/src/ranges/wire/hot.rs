//! Hot methods of `GroupPeer`: those with attachments. A number is never used again for another method.

use super::{GroupPeerRequest, GroupPeerResponse};

kv_api::hot_methods!(GroupPeerRequest, GroupPeerResponse, {
    1 => Page(ticket, number, versions),
});
