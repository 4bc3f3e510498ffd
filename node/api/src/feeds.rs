//! Feeds: named positions in the changes of a prefix. The first group has one record for each.
//! `docs/dev/format/objects.md` has the bytes.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::kv::Revision;
use crate::ranges::quoted;
use crate::{Cause, KvError, Reason};

/// Maximum number of feeds, those of webhooks included.
pub const FEEDS_MAX: usize = 1_000;
/// Maximum length of the name of a feed or a webhook, in bytes.
pub const NAME_BYTES_MAX: usize = 64;
/// Maximum length of the prefix of a feed, and of each text in a rule, in bytes.
pub const TEXT_BYTES_MAX: usize = 1_024;
/// Maximum length of a position, in bytes.
pub const POSITION_BYTES_MAX: usize = 1 << 20;
/// Maximum length of all records together, in bytes. One message has them all.
pub const ALL_BYTES_MAX: usize = 16 << 20;
/// Length up to which a consumer can store its position even beyond [`ALL_BYTES_MAX`], in bytes.
pub const SHORT_POSITION_BYTES_MAX: usize = 16 << 10;
/// Length after which the text and the key of a failure are cut, in bytes.
pub const FAILURE_BYTES_MAX: usize = 500;
/// Maximum number of notification rules of a bucket.
pub const RULES_MAX: usize = 100;
/// Maximum number of events in a rule.
pub const EVENTS_MAX: usize = 32;
/// Lag above which a feed counts as behind. The alert `KvnodeFeed` has the same one.
pub const BEHIND_AFTER: Duration = Duration::from_secs(15 * 60);
/// Time after which the leader writes a record although only its lag, or the position of an idle consumer, has changed.
pub const IDLE_WRITE_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// First byte of a stored record.
const FORMAT: u8 = 1;
/// The same in a record whose rules mean all of [`CREATION_EVENTS`] by the first one.
const FIRST_FORMAT: u8 = 0;
/// Events of a new object: that of a plain put, and those of each [`PutOrigin`](crate::watch::PutOrigin), by its number.
pub const CREATION_EVENTS: [&str; 4] = [
    "s3:ObjectCreated:Put",
    "s3:ObjectCreated:Copy",
    "s3:ObjectCreated:Post",
    "s3:ObjectCreated:CompleteMultipartUpload",
];

/// Random id of one run of a consumer.
pub type ConsumerId = [u8; 16];

/// State of the consumer of a feed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeedState {
    /// No failure is known. Only the lag shows whether the consumer lives.
    #[default]
    Running,
    /// The consumer fails for this reason, which no single change is known to cause.
    Failing(String),
    /// The next changes are lost. The state stays until the position changes.
    Gap,
    /// The consumer waits for a node or a group. The state stays while a consumer starts.
    Waiting(Reason),
    /// The consumer repeats one change, which `kvadmin feed skip` may pass over.
    FailingAt(FailingChange),
    /// A skip has ended a failure, and no consumer has begun since. So no other consumer has replaced the last one.
    Skipped,
}

impl FeedState {
    /// Returns the text of a failure or a wait.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        match self {
            Self::Running | Self::Gap => None,
            Self::Failing(why) => Some(why.clone()),
            Self::Waiting(why) => Some(why.to_string()),
            Self::FailingAt(FailingChange { revision, key, why }) => {
                Some(format!("revision {revision} of {}: {why}", quoted(key)))
            }
            Self::Skipped => Some("skipped; waits for its consumer".into()),
        }
    }

    /// Returns the state with a text of one line, and within [`FAILURE_BYTES_MAX`].
    #[must_use]
    pub fn bounded(self) -> Self {
        let line = |why: &str| {
            let start = why.get(..why.floor_char_boundary(FAILURE_BYTES_MAX)).unwrap_or_default();
            start.replace(char::is_control, " ")
        };
        match self {
            Self::Running | Self::Gap | Self::Skipped => self,
            Self::Failing(why) => Self::Failing(line(&why)),
            Self::Waiting(why) => Self::Waiting(Reason::quoting(why.cause(), line(&why))),
            Self::FailingAt(FailingChange { revision, key, why }) => {
                let key = Bytes::copy_from_slice(start_of(&key));
                Self::FailingAt(FailingChange { revision, key, why: line(&why) })
            }
        }
    }
}

impl fmt::Display for FeedState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self, self.failure()) {
            (_, Some(why)) => write!(f, "failing: {why}"),
            (Self::Gap, None) => f.write_str("gap"),
            (_, None) => f.write_str("running"),
        }
    }
}

/// A change that its consumer cannot process.
///
/// This is also a stored form: its fields and their order are fixed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailingChange {
    /// Revision of the change.
    pub revision: Revision,
    /// Its key. The store keeps only the first [`FAILURE_BYTES_MAX`] bytes.
    pub key: Bytes,
    /// Reason that the consumer has given.
    pub why: String,
}

impl FailingChange {
    /// Returns true for the change with this key and revision.
    #[must_use]
    pub fn is(&self, key: &[u8], revision: Revision) -> bool {
        revision == self.revision && start_of(key) == start_of(&self.key)
    }
}

fn start_of(key: &[u8]) -> &[u8] {
    key.get(..FAILURE_BYTES_MAX).unwrap_or(key)
}

/// Stored form of a [`FeedState`], which may change on the wire. Add new variants at the end.
#[derive(Serialize, Deserialize)]
enum StoredFeedState {
    Running,
    Failing(String),
    Gap,
    Waiting(#[serde(with = "crate::cause::as_number")] Option<Cause>, String),
    FailingAt { revision: Revision, key: Bytes, why: String },
    Skipped,
}

impl StoredFeedState {
    fn write<S: Serializer>(state: &FeedState, serializer: S) -> Result<S::Ok, S::Error> {
        let stored = match state.clone() {
            FeedState::Running => Self::Running,
            FeedState::Failing(why) => Self::Failing(why),
            FeedState::Gap => Self::Gap,
            FeedState::Waiting(why) => Self::Waiting(why.cause(), why.into()),
            FeedState::FailingAt(FailingChange { revision, key, why }) => {
                Self::FailingAt { revision, key, why }
            }
            FeedState::Skipped => Self::Skipped,
        };
        stored.serialize(serializer)
    }

    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<FeedState, D::Error> {
        Ok(match Self::deserialize(deserializer)? {
            Self::Running => FeedState::Running,
            Self::Failing(why) => FeedState::Failing(why),
            Self::Gap => FeedState::Gap,
            Self::Waiting(cause, why) => FeedState::Waiting(Reason::quoting(cause, why)),
            Self::FailingAt { revision, key, why } => {
                FeedState::FailingAt(FailingChange { revision, key, why })
            }
            Self::Skipped => FeedState::Skipped,
        })
    }
}

/// Selects the events that a webhook gets.
///
/// This is also a stored form, in a [`FeedRecord`]: its fields and their order are fixed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotificationRule {
    /// Name of the rule; may be empty.
    pub id: String,
    /// The webhook, as the client has spelt it.
    pub arn: String,
    /// True for a `TopicConfiguration`, false for a `QueueConfiguration`.
    pub is_topic: bool,
    /// Names of events, such as `s3:ObjectCreated:*`.
    pub events: Vec<String>,
    /// Start of the names of the objects, without the bucket.
    pub prefix: String,
    /// End of these names.
    pub suffix: String,
}

/// The rules of one bucket for one webhook.
///
/// This is also a stored form, in a [`FeedRecord`]: its fields and their order are fixed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookRules {
    /// Name of the webhook in the setting `s3.webhooks`.
    pub webhook: String,
    /// At least one rule.
    pub rules: Vec<NotificationRule>,
}

/// Stored form of a feed. Its name is in the key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedRecord {
    /// Start of the keys whose changes the feed has.
    pub prefix: Bytes,
    /// User who may advance the feed, beside administrators.
    pub user: Option<String>,
    /// Text of the position up to which the consumer has finished.
    pub position: String,
    /// The consumer has finished all changes before this time of the leader, in seconds since 1970.
    pub complete_at: u64,
    /// State that the consumer has reported.
    #[serde(serialize_with = "StoredFeedState::write", deserialize_with = "StoredFeedState::read")]
    pub state: FeedState,
    /// The consumer that has advanced the feed last.
    pub consumer: Option<ConsumerId>,
    /// `None`: the feed belongs to no webhook.
    pub rules: Option<WebhookRules>,
}

impl FeedRecord {
    /// Returns the stored bytes.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        // Texts and numbers can always be serialised.
        postcard::to_vec(&(FORMAT, self)).unwrap_or_default().into()
    }

    /// Decodes the stored bytes; `None`: they have another format.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (format @ (FORMAT | FIRST_FORMAT), mut record) =
            postcard::from_bytes::<(u8, Self)>(bytes).ok()?
        else {
            return None;
        };
        let rules = record.rules.iter_mut().flat_map(|webhook| &mut webhook.rules);
        for NotificationRule { events, .. } in rules.filter(|_| format == FIRST_FORMAT) {
            let [put, others @ ..] = CREATION_EVENTS.map(String::from);
            let missing = Vec::from_iter(
                others.into_iter().filter(|other| events.contains(&put) && !events.contains(other)),
            );
            events.extend(missing);
        }
        Some(record)
    }
}

/// A feed at one time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedFeed {
    /// Name of the feed; `s3:BUCKET:WEBHOOK` for that of a webhook.
    pub name: String,
    /// See [`FeedRecord::prefix`].
    pub prefix: Bytes,
    /// See [`FeedRecord::user`].
    pub user: Option<String>,
    /// See [`FeedRecord::position`].
    pub position: String,
    /// Revision of the record.
    pub revision: Revision,
    /// Time since [`FeedRecord::complete_at`].
    pub behind: Duration,
    /// State of the consumer.
    pub state: FeedState,
    /// See [`FeedRecord::rules`].
    pub rules: Option<WebhookRules>,
}

/// Feeds that a call lists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeedQuery {
    /// All whose prefix the caller may read.
    All,
    /// The same. For an administrator, the store then takes the next positions of idle consumers, which it otherwise delays.
    Renewing,
    /// The one of them with this name.
    Named(String),
    /// Those of the webhooks of this bucket.
    OfBucket(String),
}

/// Report of a consumer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedProgress {
    /// See [`FeedRecord::position`].
    pub position: String,
    /// All changes older than this are finished. The lag never grows by a report, so an unknown age is `Duration::MAX`.
    pub age: Duration,
    /// State of the consumer.
    pub state: FeedState,
    /// True if no change lies between the stored position and this one, so that the store need not write it yet.
    #[serde(default)]
    pub is_idle: bool,
}

/// Answer to a [`FeedProgress`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdvanceReply {
    /// The record now has this revision.
    Done(Revision),
    /// Another consumer has written the record with this revision; `None`: there is no such feed.
    Refused(Option<Revision>),
}

/// A feed whose events this node must send. If any field changes, the sender must start again at the stored position.
#[derive(Clone, PartialEq, Eq)]
pub struct WebhookFeed {
    /// Name of the feed.
    pub name: String,
    /// Name of the bucket.
    pub bucket: String,
    /// The webhook and its rules.
    pub rules: WebhookRules,
    /// Token of the user who has set the rules; that of the node if a client without a token has. `None`: the
    /// store needs none.
    pub token: Option<String>,
    /// Changes with each write of the record that is not the sender's, such as that of `kvadmin feed skip`.
    pub edition: Revision,
}

impl fmt::Debug for WebhookFeed {
    /// Prints no token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WebhookFeed").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Returns the name of the feed of a webhook. No other feed has a colon in its name.
#[must_use]
pub fn webhook_feed_name(bucket: &str, webhook: &str) -> String {
    format!("s3:{bucket}:{webhook}")
}

/// Checks the name of a new feed, or of a webhook.
///
/// # Errors
/// [`KvError::Invalid`], which says what is allowed.
pub fn check_name(name: &str) -> Result<(), KvError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(KvError::invalid(format!(
        "the name of a feed or a webhook has 1 to {NAME_BYTES_MAX} letters, digits, or characters of ._-"
    )))
}
