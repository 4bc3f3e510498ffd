//! Errors that a node returns to clients. The documentation of each variant says what the caller should do.

use serde::{Deserialize, Serialize};

use crate::{Cause, Reason};

/// Limit that a request exceeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Limit {
    /// `key_bytes_max`
    Key,
    /// `value_bytes_max`
    Value,
    /// `batch_bytes_max`
    BatchBytes,
    /// `batch_ops_max`
    BatchOps,
    /// `frame_bytes_max`
    Frame,
    /// [`TTL_MS_MAX`](crate::limits::TTL_MS_MAX)
    Ttl,
}

impl std::fmt::Display for Limit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Limit::Key => "key",
            Limit::Value => "value",
            Limit::BatchBytes => "batch",
            Limit::BatchOps => "number of operations in a batch",
            Limit::Frame => "frame",
            Limit::Ttl => "time to live in milliseconds",
        })
    }
}

/// Error of a node, with one variant for each reaction. The set is closed: a new kind of error is a new [`Cause`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum KvError {
    /// Ask the leader instead. The request had no effect.
    #[error("not the leader{}", match leader { Some((id, addr)) => format!("; node {id} at {addr} is"), None => "; there is none at the moment".into() })]
    NotLeader {
        /// Number and address of the leader, if known.
        leader: Option<(u64, String)>,
    },
    /// Change the request. It had no effect, and repeating it fails again.
    #[error("{limit} too large: {actual} over the limit of {max}")]
    TooLarge {
        /// Name of the limit.
        limit: Limit,
        /// Its value.
        max: u64,
        /// Actual size.
        actual: u64,
    },
    /// Change the request: it is invalid.
    #[error("invalid request: {0}")]
    Invalid(Reason),
    /// Try again later. The request had no effect.
    #[error("busy; retry after {retry_after_ms} ms")]
    Busy {
        /// Delay before the next attempt, in milliseconds.
        retry_after_ms: u32,
    },
    /// Start the scan again: the node no longer keeps the snapshot that the scan reads from.
    #[error("the snapshot of this scan has expired; start the scan again")]
    SnapshotExpired,
    /// Read the keys before you repeat the write. It may have taken effect, or may still do so.
    #[error("outcome unknown: {0}")]
    Unknown(Reason),
    /// Repair the data: bytes on disk are damaged. The text names the file, the offset, the reason and the
    /// command that helps.
    #[error("damaged data: {0}")]
    Corrupt(Reason),
    /// Ask another node: this one is starting, stopping, or failed. The request had no effect.
    #[error("unavailable: {0}")]
    Unavailable(Reason),
    /// Remove the cause, which the text gives: for example a full disk, or an error of the file system.
    #[error("failed: {0}")]
    Failed(Reason),
    /// Read a newer revision: this node has compacted the requested one.
    #[error(
        "this revision is compacted; the oldest readable revision is {oldest}. The settings \
         engine.keep_versions and engine.keep_age_ms keep past revisions"
    )]
    Compacted {
        /// Oldest revision that this node can read.
        oldest: u64,
    },
    /// Get the right, or use another user. The request had no effect.
    #[error("access denied: {0}")]
    Denied(Reason),
}

impl KvError {
    /// Returns [`Self::Invalid`].
    #[doc(hidden)]
    #[must_use]
    pub fn invalid(why: impl Into<Reason>) -> Self {
        Self::Invalid(why.into())
    }

    /// Returns [`Self::Unknown`].
    #[doc(hidden)]
    #[must_use]
    pub fn unknown(why: impl Into<Reason>) -> Self {
        Self::Unknown(why.into())
    }

    /// Returns [`Self::Corrupt`].
    #[doc(hidden)]
    #[must_use]
    pub fn corrupt(why: impl Into<Reason>) -> Self {
        Self::Corrupt(why.into())
    }

    /// Returns [`Self::Unavailable`].
    #[doc(hidden)]
    #[must_use]
    pub fn unavailable(why: impl Into<Reason>) -> Self {
        Self::Unavailable(why.into())
    }

    /// Returns [`Self::Failed`].
    #[doc(hidden)]
    #[must_use]
    pub fn failed(why: impl Into<Reason>) -> Self {
        Self::Failed(why.into())
    }

    /// Returns [`Self::Denied`] without a cause.
    #[must_use]
    pub fn denied(why: impl std::fmt::Display) -> Self {
        Self::Denied(why.to_string().into())
    }

    /// Returns the cause, if it is one that programs tell apart.
    #[must_use]
    pub fn cause(&self) -> Option<Cause> {
        match self {
            Self::Invalid(why)
            | Self::Unknown(why)
            | Self::Corrupt(why)
            | Self::Unavailable(why)
            | Self::Failed(why)
            | Self::Denied(why) => why.cause(),
            Self::NotLeader { .. }
            | Self::TooLarge { .. }
            | Self::Busy { .. }
            | Self::SnapshotExpired
            | Self::Compacted { .. } => None,
        }
    }

    /// Returns the whole text of this error with its cause, for another error that quotes it.
    #[doc(hidden)]
    #[must_use]
    pub fn to_reason(&self) -> Reason {
        Reason::quoting(self.cause(), self.to_string())
    }

    /// Returns the reason if the caller lacks a right.
    #[must_use]
    pub fn denied_reason(&self) -> Option<&str> {
        if let Self::Denied(why) = self { Some(why) } else { None }
    }
}

/// Returns the text of an error with all its causes.
#[must_use]
pub fn error_chain(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |error| error.source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}
