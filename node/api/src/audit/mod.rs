//! The audit log of a node: refusals, and the requests that change rights, settings, versions or locks.
//!
//! The part of a node that has the client's connection writes the lines, because only it knows the address. That is the guard
//! for the wire protocol, and the gateway for HTTP and S3.
//! Each line costs a part of its sender's budget (`budgets`).

mod budgets;

use std::fmt::{self, Display, Write as _};
use std::sync::Arc;

use self::budgets::LineSource;
pub use self::budgets::{AuditLog, AuditTopic};
use crate::users::Principal;
use crate::versions::{VersionEdit, format_id};

const LOG: &str = "kvnode::audit";

/// Maximum length of each text in a line, in bytes.
const TEXT_BYTES_MAX: usize = 2_000;
/// Stands for the user of a client without a token.
const NO_USER: &str = "-";

/// Writes the lines about one client.
#[derive(Clone, Debug)]
pub struct Auditor {
    log: Arc<AuditLog>,
    address: Arc<str>,
    user: Option<Arc<Principal>>,
    /// False while the client only claims to be `user`.
    is_verified: bool,
}

impl Auditor {
    /// Returns the auditor of a client that has proved to be this user.
    #[must_use]
    pub fn new(log: Arc<AuditLog>, address: Arc<str>, user: Option<Arc<Principal>>) -> Self {
        Self { log, address, user, is_verified: true }
    }

    /// Names a user whose signature is not verified yet. Until then, lines cost the budget of the address: otherwise
    /// anyone could use up that of the user.
    pub fn claim(&mut self, user: Option<Arc<Principal>>) {
        self.user = user;
        self.is_verified = false;
    }

    /// Notes that the client has proved its claim.
    pub fn verify(&mut self) {
        self.is_verified = true;
    }

    /// Logs a denied request.
    pub fn refusal(&self, request: &str, key: Option<&[u8]>, reason: &dyn Display) {
        if self.admit(AuditTopic::Refusal) {
            let user = self.user_name();
            let address = &*self.address;
            let key = key.map(|key| bounded(&key.escape_ascii()));
            let reason = bounded(reason);
            tracing::warn!(target: LOG, user, address, request, key, reason, "access denied");
        }
    }

    /// Returns the line of a request that begins now.
    #[must_use]
    pub fn begin(&self, topic: AuditTopic, request: &dyn Display) -> AuditLine {
        AuditLine {
            auditor: self.clone(),
            topic,
            request: bounded(request),
            bucket: None,
            result: Some("not known: the caller did not wait".into()),
        }
    }

    /// [`Auditor::begin`] for the edit of a version; `None` for one that changes only tags.
    #[must_use]
    pub fn begin_edit(&self, key: &[u8], id: u64, edit: &VersionEdit) -> Option<AuditLine> {
        const BYPASS: &str = "bypass governance and ";
        let (topic, action) = match *edit {
            VersionEdit::Retag(_) => return None,
            VersionEdit::Remove { bypasses_governance: false } | VersionEdit::Expire => {
                (AuditTopic::Removal, "remove".into())
            }
            VersionEdit::Remove { bypasses_governance: true } => {
                (AuditTopic::Lock, format!("{BYPASS}remove"))
            }
            VersionEdit::Discard => (AuditTopic::Lock, "discard".into()),
            VersionEdit::Hold(true) => (AuditTopic::Lock, "set a legal hold on".into()),
            VersionEdit::Hold(false) => (AuditTopic::Lock, "lift the legal hold of".into()),
            VersionEdit::Retain { retention, bypasses_governance } => {
                let bypass = if bypasses_governance { BYPASS } else { "" };
                let action = retention.map_or_else(
                    || "end the retention of".into(),
                    |it| format!("set {} until {} on", it.mode.name(), date(it.until)),
                );
                (AuditTopic::Lock, format!("{bypass}{action}"))
            }
        };
        Some(self.begin(topic, &format_args!("{action} version {} of {}", format_id(id), key.escape_ascii())))
    }

    fn user_name(&self) -> &str {
        self.user.as_ref().map_or(NO_USER, |user| &user.name)
    }

    fn admit(&self, topic: AuditTopic) -> bool {
        let source = match &self.user {
            Some(user) if self.is_verified => LineSource::User(&user.name),
            _ => LineSource::Stranger,
        };
        self.log.admit(source, &self.address, topic)
    }
}

/// Line about a request. It is written when it is dropped, because a handler is dropped if its client leaves.
#[derive(Debug)]
pub struct AuditLine {
    auditor: Auditor,
    topic: AuditTopic,
    request: String,
    bucket: Option<String>,
    /// `None`: the line is not written.
    result: Option<String>,
}

impl AuditLine {
    /// Names the bucket whose setting the request changes.
    #[must_use]
    pub fn of_bucket(mut self, name: &str) -> Self {
        self.bucket = Some(name.into());
        self
    }

    /// Returns the text of the request.
    #[must_use]
    pub fn request(&self) -> &str {
        &self.request
    }

    /// Writes the line with this result.
    pub fn end(mut self, result: &dyn Display) {
        self.result = Some(bounded(result));
    }

    /// Writes the line with this error, or as done.
    pub fn end_with(self, error: Option<&impl Display>) {
        match error {
            Some(error) => self.end(error),
            None => self.end(&"done"),
        }
    }

    /// Writes no line, because the request had no effect.
    pub fn cancel(mut self) {
        self.result = None;
    }
}

impl Drop for AuditLine {
    fn drop(&mut self) {
        let Self { auditor, topic, request, bucket, result } = &*self;
        if let Some(result) = result
            && auditor.admit(*topic)
        {
            let user = auditor.user_name();
            let address = &*auditor.address;
            tracing::info!(target: LOG, user, address, bucket, request, result, "{}", topic.message());
        }
    }
}

fn date(seconds: u64) -> impl Display {
    let since = std::time::Duration::from_secs(seconds.min(crate::versions::RETAINED_UNTIL_MAX));
    humantime::format_rfc3339_seconds(std::time::UNIX_EPOCH + since)
}

/// Returns the start of a text, without formatting the rest.
fn bounded(text: &dyn Display) -> String {
    struct Short(String);
    impl fmt::Write for Short {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            text.chars().try_for_each(|letter| {
                let has_space = self.0.len() < TEXT_BYTES_MAX;
                self.0.push(if has_space { letter } else { '…' });
                if has_space { Ok(()) } else { Err(fmt::Error) }
            })
        }
    }
    let mut short = Short(String::new());
    // Fails when the text is long enough.
    let _ = write!(short, "{text}");
    short.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_texts_are_shortened() {
        assert_eq!(bounded(&"abc"), "abc");
        let long = bounded(&"é".repeat(1_000_000));
        // The last letter and the ellipsis can exceed the limit.
        assert!(long.ends_with('…') && long.len() <= TEXT_BYTES_MAX + "é…".len(), "{}", long.len());
    }
}
