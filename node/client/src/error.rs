//! Errors of calls, and of single attempts.

use std::io;

use bytes::Bytes;
use kv_api::{
    Cause, KvError, Limit, Reason, cause::texts, kv::Revision, ranges::GroupId, transport::TlsError,
};

use crate::values::Shortened;

/// Reason for [`AttemptFailure::Lost`] if the task of a common request has ended without an answer.
pub(crate) const ABORTED: &str = "the task that sent the request was aborted";

/// Reason why a call failed. For a write, check [`may_have_happened`](Error::may_have_happened) first.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No endpoint could be reached before the deadline. Nothing happened.
    #[error("cannot reach {}: {last}", endpoints.join(", "))]
    Unreachable {
        /// The endpoints that were tried.
        endpoints: Vec<String>,
        /// Result of the last attempt.
        last: Reason,
    },
    /// A server answers at this address, but it is not a kvnode. Nothing happened.
    #[error("{endpoint} is not a kvnode server ({reason})")]
    NotKvnode {
        /// Address.
        endpoint: String,
        /// Reason.
        reason: Reason,
    },
    /// A kvnode of another version: update one side. Nothing happened.
    #[error("{endpoint} speaks protocol version {theirs}, this client {ours}: {}; see docs/upgrade.md", if theirs < ours { "stop all nodes, and upgrade them" } else { "rebuild this program with the kv-client of the nodes" })]
    VersionMismatch {
        /// Address.
        endpoint: String,
        /// The client's version.
        ours: u16,
        /// The newest version the node speaks.
        theirs: u16,
    },
    /// The endpoint belongs to another cluster than the first node that this client has reached. Nothing
    /// happened.
    #[error("{endpoint} belongs to another cluster")]
    ForeignCluster {
        /// Address.
        endpoint: String,
    },
    /// The client and the node do not both use TLS, or one of them does not accept the certificate of the
    /// other. Nothing happened.
    #[error("{endpoint}: {reason}")]
    Tls {
        /// Address.
        endpoint: String,
        /// Reason, and what to do.
        reason: TlsError,
    },
    /// The deadline passed.
    #[error("deadline exceeded{}; last: {last}", if *may_have_happened { " (the write may have happened)" } else { "" })]
    Deadline {
        /// True if a write was sent.
        may_have_happened: bool,
        /// Result of the last attempt.
        last: Reason,
    },
    /// The request exceeds a limit. Nothing happened.
    #[error("{limit} too large: {actual} over the limit of {max}")]
    TooLarge {
        /// Name of the limit.
        limit: Limit,
        /// Value of the limit.
        max: u64,
        /// Actual size.
        actual: u64,
    },
    /// The request is invalid. Nothing happened.
    #[error("invalid request: {0}")]
    Invalid(Reason),
    /// The user of the client lacks a right, or the node requires a token. Nothing happened.
    #[error("access denied: {0}")]
    Denied(Reason),
    /// The content of a [long value](crate::Client::put_stream) ended with this error, or does not have its
    /// [declared length](crate::PutOptions::length). The old value is unchanged.
    #[error("cannot read the content to store: {0}")]
    Content(Reason),
    /// The node has tried, and failed. Another attempt would fail, too, until the cause is removed.
    #[error("failed: {0}")]
    Failed(Reason),
    /// The data on the node is damaged.
    #[error("damaged data: {0}")]
    Corrupt(Reason),
    /// The node that was asked no longer keeps this revision.
    #[error(
        "this revision is compacted; the oldest readable revision is {oldest}. The settings \
         engine.keep_versions and engine.keep_age_ms keep past revisions"
    )]
    Compacted {
        /// Oldest revision that this node can read.
        oldest: Revision,
    },
    /// The node has deleted the snapshot of the scan, because too much time passed between two pages. Start the
    /// scan again.
    #[error("the snapshot of this scan has expired; start the scan again")]
    SnapshotExpired,
    /// A condition of a batch does not hold. Nothing happened.
    #[error("a condition on {:?} does not hold: {}", Shortened(key), match current {
        Some(revision) => format!("the key has revision {revision}"),
        None => "there is no such key".into(),
    })]
    Refused {
        /// Key of the first condition that does not hold.
        key: Bytes,
        /// Current revision of the key; `None`: the key does not exist.
        current: Option<Revision>,
    },
    /// The write may or may not have happened, and may still happen. The client cannot repeat it safely: its session has
    /// expired, or a later attempt has failed. Or a call with several writes has failed after
    /// the first one. The text says which.
    ///
    /// A session expires if an hour passes between two attempts, or if 61,440 other sessions write meanwhile. Every six
    /// additions to counters in a batch count as one session.
    #[error("outcome unknown: {0}")]
    Unknown(Reason),
    /// The node could not decode the request, or this client could not decode the answer. No write happened:
    /// a write that may have happened ends with [`Unknown`](Error::Unknown).
    #[error("protocol error with {endpoint}: {what}; check that client and node have the same version")]
    Protocol {
        /// Address.
        endpoint: String,
        /// Reason.
        what: String,
    },
}

impl Error {
    /// Returns true if the failed write may have taken effect, as a whole or in part, or may still do so. If this returns
    /// false, the write certainly has no effect.
    pub fn may_have_happened(&self) -> bool {
        matches!(self, Error::Unknown(_) | Error::Deadline { may_have_happened: true, .. })
    }

    /// Returns true if the same call is safe to repeat, and may succeed later: nothing has happened, and the cause can pass
    /// without a change of the request. The client has already retried until its deadline, so pause first.
    ///
    /// A full disk is such a cause. A reached quota is not. For a stream, a reader or a writer, the call to repeat is the one
    /// that has opened it.
    pub fn is_retryable(&self) -> bool {
        let can_pass =
            matches!(self, Error::Unreachable { .. } | Error::Deadline { .. } | Error::SnapshotExpired)
                || matches!(self.cause(), Some(Cause::DiskFull | Cause::GroupDown | Cause::Replaced));
        can_pass && !self.may_have_happened()
    }

    /// Returns the cause, if it is one that programs tell apart, such as a full disk. The texts of errors may change.
    /// A write with a cause [may still have happened](Self::may_have_happened): the cause is that of its last attempt.
    ///
    /// ```
    /// # use kv_client::{Cause, Error};
    /// fn needs_new_token(error: &Error) -> bool {
    ///     matches!(error.cause(), Some(Cause::NoToken | Cause::UnknownToken))
    /// }
    /// ```
    pub fn cause(&self) -> Option<Cause> {
        match self {
            Error::Invalid(why)
            | Error::Denied(why)
            | Error::Content(why)
            | Error::Failed(why)
            | Error::Corrupt(why)
            | Error::Unknown(why)
            | Error::Deadline { last: why, .. }
            | Error::Unreachable { last: why, .. }
            | Error::NotKvnode { reason: why, .. } => why.cause(),
            _ => None,
        }
    }

    /// Returns [`Self::Invalid`].
    #[doc(hidden)]
    #[must_use]
    pub fn invalid(why: impl Into<Reason>) -> Self {
        Self::Invalid(why.into())
    }

    /// Returns [`Self::Denied`].
    #[doc(hidden)]
    #[must_use]
    pub fn denied(why: impl Into<Reason>) -> Self {
        Self::Denied(why.into())
    }

    /// Returns [`Self::Content`].
    #[doc(hidden)]
    #[must_use]
    pub fn content(why: impl Into<Reason>) -> Self {
        Self::Content(why.into())
    }

    /// Returns [`Self::Failed`].
    #[doc(hidden)]
    #[must_use]
    pub fn failed(why: impl Into<Reason>) -> Self {
        Self::Failed(why.into())
    }

    /// Returns [`Self::Corrupt`].
    #[doc(hidden)]
    #[must_use]
    pub fn corrupt(why: impl Into<Reason>) -> Self {
        Self::Corrupt(why.into())
    }

    /// Returns [`Self::Unknown`].
    #[doc(hidden)]
    #[must_use]
    pub fn unknown(why: impl Into<Reason>) -> Self {
        Self::Unknown(why.into())
    }

    /// Returns true if the client could not connect to the cluster.
    pub fn is_unreachable(&self) -> bool {
        matches!(
            self,
            Error::Unreachable { .. }
                | Error::NotKvnode { .. }
                | Error::VersionMismatch { .. }
                | Error::ForeignCluster { .. }
                | Error::Tls { .. }
        )
    }

    /// Returns the refusal of a group that does not serve the keys.
    pub(crate) fn moved() -> Self {
        Error::Failed(texts::needs_map())
    }

    pub(crate) fn is_moved(&self) -> bool {
        matches!(self, Error::Failed(why) if why.cause() == Some(Cause::Moved))
    }

    /// Returns true if nothing happened, and the call would perhaps have succeeded with other keys or values.
    pub(crate) fn may_concern_one_call(&self) -> bool {
        matches!(
            self,
            Error::TooLarge { .. }
                | Error::Invalid(_)
                | Error::Denied(_)
                | Error::Failed(_)
                | Error::Corrupt(_)
        )
    }

    /// Names the group that cannot be reached. Its addresses are from the map, so the user may not know them.
    pub(crate) fn in_group(self, group: GroupId) -> Self {
        let (endpoints, why) = match &self {
            Error::Unreachable { endpoints, last } if self.cause().is_none() => {
                (endpoints.clone(), last.to_string())
            }
            Error::ForeignCluster { endpoint } => (vec![endpoint.clone()], self.to_string()),
            _ => return self,
        };
        let text =
            format!("{why}; group {group} is down, or has other addresses: see `kvadmin cluster health`");
        Error::Unreachable { endpoints, last: Reason::new(Cause::GroupDown, text) }
    }

    /// Converts the error that the log has recorded as the outcome of a write.
    pub(crate) fn recorded(error: KvError) -> Self {
        match error {
            KvError::Denied(why) => Error::Denied(why),
            KvError::Invalid(why) => Error::Invalid(why),
            KvError::Failed(why) => Error::Failed(why),
            KvError::Unknown(why) => Error::Unknown(why),
            other => Error::Unknown(other.to_reason()),
        }
    }

    /// Returns the whole text with the cause, for another error that quotes this one.
    fn to_reason(&self) -> Reason {
        Reason::quoting(self.cause(), self.to_string())
    }

    /// Adapts this error to a write of which an earlier attempt may have taken effect.
    pub(crate) fn after_unknown(self) -> Self {
        match self {
            Error::Unknown(_) => self,
            Error::Deadline { last, .. } => Error::Deadline { may_have_happened: true, last },
            other => Error::Unknown(other.to_reason().and("; the write may have gone through")),
        }
    }

    /// Adapts this error to a call of which an earlier step has taken effect. `effect` names it.
    pub(crate) fn after_effect(self, effect: &str) -> Self {
        let late = |last: Reason| Error::Deadline {
            may_have_happened: true,
            last: last.and(format_args!("; {effect}")),
        };
        match self {
            Error::Deadline { last, .. } => late(last),
            Error::Unreachable { .. } => late(self.to_reason()),
            Error::Unknown(why) => Error::Unknown(why.and(format_args!("; {effect}"))),
            other => Error::Unknown(other.to_reason().and(format_args!("; {effect}"))),
        }
    }
}

/// The result contains the error, which `downcast` returns.
impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        let kind = match (&error, error.cause()) {
            (_, Some(Cause::DiskFull)) => io::ErrorKind::StorageFull,
            (_, Some(Cause::QuotaReached)) => io::ErrorKind::QuotaExceeded,
            (Error::Deadline { .. }, _) => io::ErrorKind::TimedOut,
            _ if error.is_unreachable() => io::ErrorKind::NotConnected,
            (Error::Denied(_), _) => io::ErrorKind::PermissionDenied,
            (Error::Invalid(_) | Error::TooLarge { .. }, _) => io::ErrorKind::InvalidInput,
            (Error::Corrupt(_), _) => io::ErrorKind::InvalidData,
            _ => io::ErrorKind::Other,
        };
        Self::new(kind, error)
    }
}

/// Reason why there is no connection. No request was sent.
#[derive(Clone, Debug)]
pub(crate) enum ConnectFailure {
    /// Another attempt may succeed.
    Transient(String),
    /// The server closed the connection without an answer: it is not a kvnode, or a kvnode that is stopping.
    Closed,
    /// No further attempt at this endpoint can succeed.
    Permanent(Error),
}

/// Reason why one attempt of a call failed.
#[derive(Clone, Debug)]
pub(crate) enum AttemptFailure {
    /// There is no connection. The request was not sent.
    Connect(ConnectFailure),
    /// The connection was lost, or not opened in time. The request was not sent.
    NotSent(String),
    /// The deadline passed.
    Late {
        /// True if the request was sent.
        sent: bool,
    },
    /// The request was sent, and no answer came.
    Lost(String),
    /// The service ran, but the client cannot receive or decode its reply. Another attempt would give the same
    /// result.
    Unreadable {
        /// Address.
        endpoint: String,
        /// Reason.
        what: String,
    },
    /// The node has too many requests of this connection. Nothing happened.
    Throttled,
    /// Nothing happened, and another attempt at the same node can succeed.
    Again(&'static str),
    /// The service returned an error.
    Answered(KvError),
    /// No further attempt can succeed. Nothing happened.
    Final(Error),
}

impl AttemptFailure {
    pub(crate) fn is_moved(&self) -> bool {
        matches!(self, Self::Answered(error) if error.cause() == Some(Cause::Moved))
    }

    /// Returns true if the request had no effect, and would perhaps have succeeded with other keys or values.
    pub(crate) fn may_concern_one_call(&self) -> bool {
        match self {
            Self::Final(_) => true,
            Self::Answered(error) => !matches!(
                error,
                KvError::NotLeader { .. }
                    | KvError::Busy { .. }
                    | KvError::Unavailable(_)
                    | KvError::Unknown(_)
            ),
            _ => false,
        }
    }
}

impl From<KvError> for AttemptFailure {
    fn from(error: KvError) -> Self {
        AttemptFailure::Answered(error)
    }
}

/// Returns the failure for a response that belongs to another kind of request.
pub(crate) fn mismatch(endpoint: &str) -> AttemptFailure {
    let what = "the answer is of another kind".into();
    AttemptFailure::Unreadable { endpoint: endpoint.to_owned(), what }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a write whose last attempt has met a full disk, and whose error says only that its outcome is unknown.
    #[test]
    fn cause_survives_an_earlier_attempt_or_effect() {
        let why = || Reason::new(Cause::DiskFull, "why");
        for error in [
            Error::Failed(why()),
            Error::Unknown(why()),
            Error::Deadline { may_have_happened: false, last: why() },
            Error::Unreachable { endpoints: vec!["a:1".into()], last: why() },
            Error::NotKvnode { endpoint: "a:1".into(), reason: why() },
        ] {
            for later in [error.clone().after_unknown(), error.after_effect("one key is deleted")] {
                assert_eq!(
                    (later.cause(), later.may_have_happened()),
                    (Some(Cause::DiskFull), true),
                    "{later}"
                );
            }
        }
    }

    /// Catches: advice to repeat a write that may have happened, or one that fails again until a person acts.
    #[test]
    fn only_a_passing_failure_without_effect_is_retryable() {
        let failed = |cause| Error::Failed(Reason::new(cause, "why"));
        let late = Error::Deadline { may_have_happened: false, last: "why".into() };
        let unreachable = Error::Unreachable { endpoints: Vec::new(), last: "why".into() };
        for error in
            [late, unreachable, Error::SnapshotExpired, failed(Cause::DiskFull), failed(Cause::Replaced)]
        {
            assert!(error.is_retryable(), "{error}");
            assert!(!error.after_unknown().is_retryable());
        }
        let refused = Error::Refused { key: "k".into(), current: None };
        for error in [refused, Error::denied("why"), failed(Cause::QuotaReached), failed(Cause::UploadEnded)]
        {
            assert!(!error.is_retryable(), "{error}");
        }
    }

    /// Catches: a write that is made again in another group, although an attempt in the first one may have taken effect.
    #[test]
    fn unknown_outcome_is_no_move() {
        assert!(Error::moved().is_moved() && !Error::moved().after_unknown().is_moved());
    }
}
