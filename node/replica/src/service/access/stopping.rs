//! Answers of a node that stops: each request gets one, so that its client knows whether to repeat it elsewhere.
//!
//! | request | answer |
//! |---|---|
//! | arrives after the stop began | `Unavailable`: the client repeats it elsewhere |
//! | waits for a change | the same, at once |
//! | reads, and is not answered [`READ_TIME_MAX`] after the stop began | the same. It may wait for a leader, for log entries or for the disk |
//! | any other, not answered after [`WRITE_TIME_MAX`] | `Unknown`: it may have an effect |
//! | continues a scan or a backup, which end with the node | an error that says so |

use std::time::Duration;

use kv_api::KvError;
use kv_api::admin::AdminRequest;
use kv_api::kv::KvRequest;
use kv_api::users::UserRole;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::raft::stopping;
use crate::service::downloads::DownloadName;

/// Time for requests that only read. Short, because another node can answer them.
const READ_TIME_MAX: Duration = Duration::from_millis(200);
/// Time for all other requests. Shorter than the time that the listener waits for them.
const WRITE_TIME_MAX: Duration = Duration::from_secs(3);

/// Request that may need something that only this node has.
pub(crate) trait Continues {
    /// Returns the error for a request that continues a scan or a backup.
    fn end(&self) -> Option<KvError>;

    /// Returns the download that a request begins, continues or ends.
    fn download(&self) -> Option<DownloadName> {
        None
    }

    /// Returns true for a request that waits for a change.
    fn waits(&self) -> bool {
        false
    }
}

impl Continues for KvRequest {
    fn end(&self) -> Option<KvError> {
        let continues = matches!(self, Self::Scan { request } if request.cursor.is_some());
        continues.then_some(KvError::SnapshotExpired)
    }

    fn download(&self) -> Option<DownloadName> {
        match self {
            Self::Piece { key, download, .. } | Self::Close { key, download } => {
                Some((key.clone(), *download))
            }
            Self::Read { request } | Self::OpenVersion { request, .. } => {
                Some((request.get.key.clone(), request.download))
            }
            _ => None,
        }
    }

    fn waits(&self) -> bool {
        matches!(self, Self::Watch { request } if request.wait_ms > 0)
    }
}

impl Continues for AdminRequest {
    fn end(&self) -> Option<KvError> {
        let continues = matches!(
            self,
            Self::BackupFiles { .. }
                | Self::ReadBackup { .. }
                | Self::ReleaseBackup { .. }
                | Self::EndBackup { .. }
        );
        let why = "the node is stopping, and has released the files of this backup: run the command again, and it \
                   continues";
        continues.then(|| KvError::Failed(why.into()))
    }
}

/// Waits until a request in progress has to end because the node stops. Returns its answer.
pub(super) async fn interruption(stop: &CancellationToken, role: UserRole, waits: bool) -> KvError {
    stop.cancelled().await;
    if role == UserRole::Read {
        sleep(if waits { Duration::ZERO } else { READ_TIME_MAX }).await;
        return stopping();
    }
    sleep(WRITE_TIME_MAX).await;
    KvError::Unknown("the node stopped before the request was complete; it may still take effect".into())
}
