//! Users that expire. Each node decides by its own clock, at each request. The record stays, so that it can be renewed.

use kv_api::KvError;
use kv_api::admin::Problem;
use kv_api::buckets::DAY_SECONDS;
use kv_api::users::Principal;

use super::{LOOKUP_PATIENCE, Users, current_users, is_within};
use crate::metrics::Metrics;
use crate::service::call::ClientCall;
use crate::service::shared::Shared;

/// Time before an expiry from which on `cluster health` notes it.
const NOTICE_SECONDS: u64 = 7 * DAY_SECONDS;
/// Maximum time until an expiry.
const LIFETIME_YEARS_MAX: u64 = 100;

pub(super) fn has_expired(shared: &Shared, user: &Principal) -> bool {
    user.has_expired(&|| shared.store.unix_ms())
}

/// Refuses a new expiry that is probably a slip, such as one in milliseconds.
pub(super) fn check_new_expiry(shared: &Shared, expires_at: Option<u64>) -> Result<(), KvError> {
    let now = shared.store.unix_ms() / 1000;
    // The clock of the client may lag, and a repeated call comes later.
    let allowed = now.saturating_sub(DAY_SECONDS)..=now + LIFETIME_YEARS_MAX * 366 * DAY_SECONDS;
    if expires_at.is_none_or(|time| allowed.contains(&time)) {
        return Ok(());
    }
    Err(KvError::invalid(format!(
        "an expiry counts in seconds since 1970, and must be within the next {LIFETIME_YEARS_MAX} years"
    )))
}

/// Returns each user that expires soon, with the seconds until then.
fn expiring<'a>(shared: &Shared, users: &'a Users) -> impl Iterator<Item = (&'a Principal, u64)> {
    let now = shared.store.unix_ms() / 1000;
    let time_left =
        users.users.iter().filter_map(move |(_, user)| Some((&**user, user.expires_at?.saturating_sub(now))));
    time_left.filter(|(_, seconds)| (1..=NOTICE_SECONDS).contains(seconds))
}

/// Returns a note for each user that expires soon: to its administrators, and to itself.
pub(in crate::service) async fn expiry_notices(call: &ClientCall) -> Vec<Problem> {
    let Ok(Ok(users)) = tokio::time::timeout(LOOKUP_PATIENCE, current_users(call)).await else {
        return Vec::new();
    };
    let is_concerned =
        |user: &Principal| call.user_name() == user.name || call.is_admin() && is_within(user, call);
    let note = |(Principal { name, .. }, seconds): (&Principal, u64)| {
        let message = format!(
            "the user {name} expires within {} h: if it is still needed, run `kvadmin user set {name} --expires TIME`",
            seconds.div_ceil(3_600)
        );
        Problem::new(None, "user-expires", message)
    };
    expiring(call, &users).filter(|(user, _)| is_concerned(user)).map(note).collect()
}

/// Counts the users that this node has read last.
pub(in crate::service) fn expiry_metrics(shared: &Shared, metrics: &mut Metrics<'_>) {
    let users = shared.access.users.recent();
    let count = users.map_or(0, |users| expiring(shared, &users).count() as u64);
    metrics.gauge("kvnode_users_expiring", "Users that expire within 7 days.", count);
}
