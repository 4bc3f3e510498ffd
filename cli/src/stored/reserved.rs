//! Keys that are reserved for the system, and their values. `docs/dev/format/objects.md` has the bytes.

use bytes::Bytes;
use kv_api::buckets::{BucketExtras, BucketSettings, RetentionLimit};
use kv_api::ranges::RecordedGroup;
use kv_api::system_keys::{
    ACCESS_KEY, BACKUP_PREFIX, BUCKET_PREFIX, FEED_PREFIX, HOLD_KEY, LIFECYCLE_PREFIX, MARK_PREFIX,
    RecordKind, USER_PREFIX,
};
use kv_api::users::Grant;
use kv_api::users::record::{UserRecord, UserRights};
use kv_lsm::Fork;
use kv_lsm::keeping::KeepRules;
use kv_tools::offline::ownership_detail;
use kv_vlog::{KEEP_RULES_KEY, KEPT_PREFIX, OWNERSHIP_KEY, PART_PREFIX, UploadId};

use super::UNKNOWN_FORMAT;
use super::group::group_lines;
use super::kept::{key_text, rule_lines};
use super::uploads::{RECORD, decode_record, role_in_upload};
use crate::bucket_text::{access_lines, bucket_lines};
use crate::keys;
use crate::views::count;

/// Length of a token, and of its hash.
const SECRET_BYTES: usize = 32;

/// Describes the rest of a key after its prefix, and the value if that is known. `None`: they cannot be decoded.
type Describe = fn(&[u8], Option<&[u8]>) -> Option<String>;

/// Reserved keys, by their prefixes. A [`RecordKind`] that is missing here is shown by its description.
const KINDS: &[(&[u8], Describe)] = &[
    (ACCESS_KEY, access),
    (HOLD_KEY, |_, _| Some("hold after a repair".into())),
    (BACKUP_PREFIX, backup),
    (BUCKET_PREFIX, bucket),
    (MARK_PREFIX, mark),
    (FEED_PREFIX, feed),
    (KEEP_RULES_KEY, keep_rules),
    (KEPT_PREFIX, |rest, _| Some(key_text(&[KEPT_PREFIX, rest].concat()))),
    (b"\0kv/leap", leap),
    (LIFECYCLE_PREFIX, |name, _| {
        Some(format!("progress of the lifecycle in the bucket {}", keys::format(name)))
    }),
    (OWNERSHIP_KEY, ownership),
    (PART_PREFIX, upload),
    (Fork::KEY_PREFIX, skipped),
    (b"\0kv/space/", key_space),
    (USER_PREFIX, user),
];

/// Describes a reserved key, and its value if that is given. Returns `None` for other keys.
pub fn meaning(key: &[u8], value: Option<&[u8]>) -> Option<String> {
    let known = KINDS.iter().find_map(|(prefix, describe)| Some((key.strip_prefix(*prefix)?, describe)));
    let Some((rest, describe)) = known else {
        return RecordKind::of(key).map(|kind| kind.description().into());
    };
    Some(describe(rest, value).unwrap_or_else(|| UNKNOWN_FORMAT.into()))
}

/// Returns a value with zeros in place of its secret; `None` if such a key has no secret.
pub fn without_secret(key: &[u8], value: &[u8]) -> Option<Bytes> {
    let secret = match value.first() {
        _ if key == ACCESS_KEY || key == HOLD_KEY => return None,
        Some(0 | 1) if key.starts_with(USER_PREFIX) => 1..1 + SECRET_BYTES,
        // The hash comes first. In an S3 user, the mark of an option and the token follow.
        Some(4 | 5)
            if key.starts_with(USER_PREFIX)
                && let Some(record) = whole_user_without_password(value) =>
        {
            1..1 + SECRET_BYTES + record.stored_token().map_or(0, |_| 1 + SECRET_BYTES)
        }
        Some(0) if key == BUCKET_PREFIX => value.len().saturating_sub(SECRET_BYTES)..value.len(),
        // A password, a damaged record or another format may have it anywhere.
        _ if key.starts_with(USER_PREFIX) || key == BUCKET_PREFIX => 1..value.len(),
        _ => return None,
    };
    Some(value.iter().enumerate().map(|(at, byte)| if secret.contains(&at) { 0 } else { *byte }).collect())
}

/// Returns the user if the bytes are exactly its record, which has no secret after the rights.
fn whole_user_without_password(value: &[u8]) -> Option<UserRecord> {
    UserRecord::decode(value).filter(|_| UserRecord::ends_without_secret(value))
}

fn access(_: &[u8], role: Option<&[u8]>) -> Option<String> {
    let role = role.map(|role| format!(": {}", keys::format(role))).unwrap_or_default();
    Some(format!("role of callers without a token{role}"))
}

fn mark(name: &[u8], value: Option<&[u8]>) -> Option<String> {
    Some(match (name, value) {
        (b"cluster-version", None) => "cluster version".into(),
        (b"cluster-version", Some(digits)) => {
            format!("cluster version {}", str::from_utf8(digits).ok()?.parse::<u32>().ok()?)
        }
        _ => format!("mark of the first use of {}", keys::format(name)),
    })
}

fn backup(target: &[u8], value: Option<&[u8]>) -> Option<String> {
    let mut text = format!("record of the backups to {}", keys::format(target));
    let Some(value) = value else { return Some(text) };
    let record = kv_api::backups::BackupRecord::decode(value)?;
    let event = if record.has_succeeded { "last success" } else { "first attempt" };
    text += &format!(": {event} at {}", crate::views::seconds(record.since));
    text.extend(record.every_seconds.map(|every| format!(", expected every {every} s")));
    text.extend(record.newest.map(|newest| {
        let name = keys::format(newest.name.as_bytes());
        format!(", newest {name} up to revision {} ({:?})", newest.revision, newest.outcome)
    }));
    Some(text)
}

fn bucket(name: &[u8], value: Option<&[u8]>) -> Option<String> {
    let Some(value) = value else { return Some("bucket settings".into()) };
    if name.is_empty() {
        let changes: u64 = postcard::from_bytes(value.strip_prefix(&[0])?).ok()?;
        return Some(format!("head of the bucket settings: {}", count(changes, "change")));
    }
    if let Some(bucket) = str::from_utf8(name).ok().and_then(RetentionLimit::bucket_of) {
        let limit = RetentionLimit::decode(value)?;
        return Some(format!("bucket {}; retention at most {limit}", keys::format(bucket.as_bytes())));
    }
    if let Some(bucket) = str::from_utf8(name).ok().and_then(BucketExtras::bucket_of) {
        let extras = BucketExtras::decode(value)?;
        let mut lines = access_lines(&extras);
        lines.extend(extras.unpinned.versioning.then(|| ("unpinned", "versioning".into())));
        lines.extend(extras.unpinned.block.then(|| ("unpinned", "block".into())));
        let texts = String::from_iter(lines.iter().map(|(name, text)| format!("; {name} {text}")));
        return Some(format!("bucket {}; further settings{texts}", keys::format(bucket.as_bytes())));
    }
    let settings = BucketSettings::decode(value).ok()?;
    let bucket =
        kv_client::BucketStatus { name: String::from_utf8_lossy(name).into(), settings, used_bytes: None };
    let lines = bucket_lines(&bucket).into_iter().map(|(name, text)| format!("{name} {text}"));
    Some(keys::format(Vec::from_iter(lines).join("; ").as_bytes()))
}

fn feed(name: &[u8], value: Option<&[u8]>) -> Option<String> {
    let mut text = format!("feed {}", keys::format(name));
    let Some(value) = value else { return Some(text) };
    let record = kv_api::feeds::FeedRecord::decode(value)?;
    text += &format!(": prefix {}", keys::format(&record.prefix));
    text.extend(record.user.map(|user| format!(", user {}", keys::format(user.as_bytes()))));
    text.extend(record.rules.map(|webhook| format!(", {}", count(webhook.rules.len() as u64, "rule"))));
    let position = keys::format(record.position.as_bytes());
    let state = keys::format(record.state.to_string().as_bytes());
    Some(format!("{text}, at {position}, complete at {}, {state}", crate::views::seconds(record.complete_at)))
}

fn keep_rules(_: &[u8], value: Option<&[u8]>) -> Option<String> {
    let Some(value) = value else { return Some("keep rules".into()) };
    let lines = rule_lines(&KeepRules::decode(0, value)?);
    Some(if lines.is_empty() { "keeps no versions".into() } else { lines.join("; ") })
}

fn leap(_: &[u8], value: Option<&[u8]>) -> Option<String> {
    let Some(value) = value else { return Some("last leap of log time".into()) };
    let end = u32::from_be_bytes(value.try_into().ok()?);
    Some(format!("log time has leapt to {}", crate::views::seconds(end.into())))
}

fn ownership(_: &[u8], value: Option<&[u8]>) -> Option<String> {
    let Some(value) = value else { return Some("ranges of the group".into()) };
    Some(group_lines(&RecordedGroup::decode(&ownership_detail(value)?)?).join("; "))
}

fn upload(rest: &[u8], value: Option<&[u8]>) -> Option<String> {
    let (id, number) = UploadId::of_key(&[PART_PREFIX, rest].concat())?;
    let role = role_in_upload(id, number);
    let Some(value) = value.filter(|_| number == RECORD) else { return Some(role) };
    let (user, key) = decode_record(value)?;
    let user = if user.is_empty() { user } else { format!(" by {}", keys::format(user.as_bytes())) };
    Some(format!("{role}{user} for {}", keys::format(&key)))
}

fn skipped(index: &[u8], _: Option<&[u8]>) -> Option<String> {
    Some(format!(
        "a restore or a repair has skipped the entries from {} on",
        u64::from_be_bytes(index.try_into().ok()?)
    ))
}

fn key_space(rest: &[u8], _: Option<&[u8]>) -> Option<String> {
    let (number, key) = rest.split_first_chunk()?;
    Some(format!("{} in key space {}", keys::format(key), u32::from_be_bytes(*number)))
}

fn user(name: &[u8], value: Option<&[u8]>) -> Option<String> {
    if name.is_empty() {
        return Some("history of the settings s3.access_key and s3.buckets".into());
    }
    let name = keys::format(name);
    let Some(value) = value else { return Some(format!("user {name}")) };
    let record = UserRecord::decode(value)?;
    let kind = match (record.stored_token(), record.password()) {
        (None, _) => "user",
        (Some(_), None) => "S3 user",
        (Some(_), Some(_)) => "S3 user with a password,",
    };
    let UserRights { grants, expires_at, flags } = record.rights();
    let flag = if flags.bypasses_governance {
        ", bypasses governance"
    } else if flags.is_objects_only {
        ", objects-only"
    } else {
        ""
    };
    let lowest = record.user(&name).summary().role;
    let grant = |Grant { role, prefix }: &Grant| {
        let own_role = if *role == lowest { String::new() } else { format!(" with the role {role}") };
        match prefix {
            Some(prefix) => format!(", prefix '{}'{own_role}", keys::format(prefix)),
            None if grants.len() > 1 => format!(", all keys{own_role}"),
            None => String::new(),
        }
    };
    let end = expires_at.map(|time| format!(", until {}", crate::views::seconds(time))).unwrap_or_default();
    Some(format!("{kind} {name}: role {lowest}{flag}{}{end}", String::from_iter(grants.iter().map(grant))))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use kv_lsm::key::RESERVED_PREFIX;
    use kv_vfs::{RealVfs, Vfs as _};

    use super::*;

    /// Collects the constants with a reserved key in the sources below `dir`.
    fn collect_constants(dir: &Path, found: &mut BTreeSet<Vec<u8>>) {
        for entry in RealVfs.list(dir).unwrap().iter().filter(|entry| !entry.name.contains("test")) {
            let path = dir.join(&entry.name);
            if entry.is_dir {
                collect_constants(&path, found);
                continue;
            }
            let source = RealVfs.read_all(&path, 1 << 20).unwrap();
            for rest in String::from_utf8_lossy(&source).split(r#"= b"\0kv/"#).skip(1) {
                // A constant that ends with `0` is the end of a prefix.
                let name = rest.split('"').next().filter(|name| !name.is_empty() && !name.ends_with('0'));
                found.extend(name.map(|name| [RESERVED_PREFIX, name.as_bytes()].concat()));
            }
        }
    }

    /// Catches: a new reserved key that the tools show as raw bytes; a prefix that is spelt in two ways.
    #[test]
    fn each_reserved_key_has_a_readable_form() {
        let mut found = BTreeSet::new();
        for sources in ["../vlog/src", "../lsm/src", "../node/replica/src", "../node/api/src"] {
            collect_constants(&Path::new(env!("CARGO_MANIFEST_DIR")).join(sources), &mut found);
        }
        assert!(KINDS.iter().all(|(prefix, _)| found.contains(*prefix)));
        for key in found {
            assert!(meaning(&key, None).is_some(), "add {} to KINDS", keys::format(&key));
        }
    }

    #[test]
    fn any_bytes_give_a_line_without_control_characters() {
        for (prefix, _) in KINDS {
            for bytes in (0..60).flat_map(|length| [0, 1, 2, 10, 0xff].map(|byte| vec![byte; length])) {
                let text = meaning(&[prefix, &bytes[..]].concat(), Some(&bytes)).unwrap();
                assert!(!text.contains(char::is_control), "{text:?}");
            }
        }
    }

    #[test]
    fn secrets_become_zeros() {
        let with =
            |before: &[u8], secret: u8, after: &[u8]| [before, &[secret; SECRET_BYTES], after].concat();
        let formats: [(&[u8], &[u8], &[u8]); 4] = [
            (USER_PREFIX, &[1], &[1, 0]),
            (USER_PREFIX, &[4], &[0, 1, 0, 0, 0, 0]),
            (USER_PREFIX, &[9, 0], &[]),
            (BUCKET_PREFIX, &[0, 0x80, 1], &[]),
        ];
        for (key, before, after) in formats {
            assert_eq!(without_secret(key, &with(before, 7, after)).unwrap(), with(before, 0, after));
        }
        assert_eq!(without_secret(b"\0kv/bucket/shop", &[0; 40]), None);
    }

    /// Catches: a token or a password after the hash that stays in a dump.
    #[test]
    fn each_secret_of_an_s3_user_becomes_zeros() {
        let start = [&[4][..], &[7; SECRET_BYTES], &[1], &[8; SECRET_BYTES]].concat();
        let ends: [(&[u8], &[u8]); 3] = [
            (b"\x01\x00\x00\x01\x00", b"\x01\x00\x00\x01\x00"),
            (b"\x01\x00\x00\x01\x01\x0812345678", &[0; 14]),
            // Damage has cleared the mark of the password.
            (b"\x01\x00\x00\x01\x00\x0812345678", &[0; 14]),
        ];
        for (end, shown) in ends {
            let dumped = without_secret(USER_PREFIX, &[&start[..], end].concat()).unwrap();
            assert_eq!(dumped, [&[4][..], &[0; 65], shown].concat());
        }
    }
}
