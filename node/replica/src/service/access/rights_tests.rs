//! Tests of the rights that each request needs.

use kv_api::kv::{Check, Cursor, Expect, ScanRequest};
use kv_api::members::MemberChange;
use kv_api::ranges::{KeySpan, RangeCommand};
use kv_api::users::{SecretKey, Token};

use super::*;

fn user(role: UserRole, prefixes: &[&'static str]) -> Principal {
    let prefixes = prefixes.iter().map(|prefix| Bytes::from(*prefix)).collect();
    (&kv_api::users::User { name: "ann".into(), role, prefixes }).into()
}

fn get(key: &'static str) -> KvRequest {
    let (key, consistency) = (key.into(), Default::default());
    KvRequest::Get { request: GetRequest { key, consistency, range: None, at_revision: None } }
}

fn scan(from: &'static str, to: Option<&'static str>, cursor: Option<&'static str>) -> ScanRequest {
    let cursor = cursor.map(|from| Cursor { snapshot: 1, from: from.into() });
    ScanRequest { from: from.into(), to: to.map(Into::into), cursor, ..ScanRequest::default() }
}

fn may(user: &Principal, request: &impl Method) -> bool {
    check(user, request.role(), &request.keys()).is_ok()
}

#[test]
fn each_role_includes_the_ones_before_it() {
    let write = || KvRequest::Write { request: WriteRequest::default() };
    let (status, flush) = (AdminRequest::ClusterStatus {}, AdminRequest::Flush {});
    for (role, allowed) in [
        (UserRole::Read, [true, false, true, false]),
        (UserRole::Write, [true, true, true, false]),
        (UserRole::Admin, [true; 4]),
    ] {
        let user = user(role, &[]);
        let found = [may(&user, &get("k")), may(&user, &write()), may(&user, &status), may(&user, &flush)];
        assert_eq!(found, allowed, "{role}");
    }
    let denied = check(&user(UserRole::Read, &[]), write().role(), &write().keys()).unwrap_err();
    assert_eq!(denied.denied_reason(), Some("user ann has the role read, this request needs write"));
}

/// Catches: a refusal that seems to blame the role, or does not name the keys that are allowed.
#[test]
fn refusal_names_the_keys_that_a_user_may_use() {
    let reason = |prefixes: &[&'static str], keys| {
        let denied = check(&user(UserRole::Write, prefixes), UserRole::Read, &keys);
        denied.unwrap_err().denied_reason().unwrap().to_owned()
    };
    assert_eq!(
        reason(&["shop/"], Keys::Range(ScanRange::default())),
        "user ann may use only keys below shop/; limit the request to such a prefix"
    );
    assert_eq!(
        reason(&["shop/", "tmp"], Keys::All),
        "user ann may use only keys that begin with shop/ or tmp; this request needs a user without prefixes"
    );
}

/// Catches: a part of a request whose key is not compared with the prefixes, such as a condition.
#[test]
fn keys_of_a_batch_all_need_a_prefix() {
    let ann = user(UserRole::Write, &["a/", "b/"]);
    let batch = |checked: &'static str, changed: &'static str| {
        let checks = vec![Check { key: checked.into(), expect: Expect::Absent }];
        let ops = vec![
            WriteOp::Put { key: "a/1".into(), value: "v".into(), ttl_ms: None },
            WriteOp::Delete { key: changed.into() },
        ];
        KvRequest::Write { request: WriteRequest { checks, ops } }
    };
    // `b/x\0part\0` is the start of the keys of the parts of the long object `b/x`.
    assert!(may(&ann, &batch("a/2", "b/")) && may(&ann, &get("b/x\0part\0")));
    assert!(!may(&ann, &batch("c", "b/")) && !may(&ann, &batch("a/", "a")) && !may(&ann, &get("a")));
}

/// Catches: a condition that tells a user about keys of others.
#[test]
fn ranges_and_counters_need_a_prefix() {
    let ann = user(UserRole::Write, &["a/"]);
    let may_write = |to: Option<&'static str>, counter: &'static str| {
        let conditions =
            vec![Condition::Range { from: "a/".into(), to: to.map(Into::into), newest: 0, keys: 0 }];
        let changes = vec![KeyChange::Add { key: counter.into(), summand: 1 }];
        may(&ann, &KvRequest::Verify { write: AtomicWrite { conditions, changes } })
    };
    assert!(may_write(Some("a0"), "a/1"));
    assert!(!may_write(Some("a0\0"), "a/1") && !may_write(None, "a/1") && !may_write(Some("a0"), "b"));
}

/// Catches: a scan whose cursor leads it out of the prefix that its range is in.
#[test]
fn scans_stay_within_one_prefix() {
    let ann = user(UserRole::Read, &["a/"]);
    // The keys with the prefix a/ end before the key a0, because the digit 0 follows the slash in ASCII.
    for (from, to, cursor, forwards, backwards) in [
        ("a/", Some("a0"), None, true, true),
        ("a/5", Some("a/7"), None, true, true),
        ("a/", Some("a0\0"), None, false, false),
        ("a", Some("a0"), None, false, false),
        ("", None, None, false, false),
        ("a/", None, None, false, false),
        // A cursor replaces the start of an ascending scan, and the end of a descending one.
        ("a/", Some("a0"), Some("a/5"), true, true),
        ("a/", Some("a0"), Some("a"), false, true),
        ("a/", Some("a0"), Some("b"), true, false),
        ("", Some("a0"), Some("a/5"), true, false),
        ("a/", None, Some("a/5"), false, true),
    ] {
        let request = scan(from, to, cursor);
        let found = [false, true].map(|is_reverse| {
            may(&ann, &KvRequest::Scan { request: ScanRequest { is_reverse, ..request.clone() } })
        });
        assert_eq!(found, [forwards, backwards], "{request:?}");
    }
    // No key follows those with the prefix ff, so the range needs no end.
    let last = Keys::Range(ScanRange { from: Bytes::from_static(b"\xff\x01"), to: None });
    assert!(last.are_granted(&Principal::new("ann").grant(UserRole::Read, &b"\xff"[..]), UserRole::Read));
}

/// Catches: the highest role of a user for all of its prefixes; a condition that needs the role write; a range over two grants.
#[test]
fn each_key_needs_the_role_of_its_own_grant() {
    let ann = Principal::new("ann").grant(UserRole::Read, "a/").grant(UserRole::Write, "a0");
    let batch = |checked: &'static str, changed: &'static str| {
        let checks = vec![Check { key: checked.into(), expect: Expect::Absent }];
        let ops = vec![WriteOp::Delete { key: changed.into() }];
        KvRequest::Write { request: WriteRequest { checks, ops } }
    };
    assert!(may(&ann, &get("a/1")) && may(&ann, &get("a0")) && may(&ann, &batch("a/1", "a0")));
    assert!(
        !may(&ann, &batch("b", "a0"))
            && !may(&ann, &KvRequest::Scan { request: scan("a/", Some("a1"), None) })
    );
    let refused = check(&ann, UserRole::Write, &batch("a0", "a/1").keys()).unwrap_err();
    assert_eq!(
        refused.denied_reason(),
        Some("user ann may write only keys that begin with a0; this request needs others")
    );
    assert!(!may(&Principal::new("none"), &KvRequest::Nodes {}));
}

/// Catches: an administrator with prefixes, who can give a new user more rights than the administrator
/// has.
#[test]
fn administrators_with_prefixes_cannot_reach_other_keys() {
    let admin = user(UserRole::Admin, &["a/"]);
    for form in USER_FORMS {
        let add = |prefixes: &[&'static str]| add_user(user(UserRole::Write, prefixes), form);
        assert!(may(&admin, &add(&["a/", "a/b"])), "{form:?}");
        assert!(!may(&admin, &add(&[])) && !may(&admin, &add(&["a/", "b"])), "{form:?}");
    }
}

/// Secret key, `bypass_governance` and `objects_only` of a new user.
const USER_FORMS: [[bool; 3]; 4] =
    [[false; 3], [true, false, false], [true, true, false], [false, false, true]];

fn add_user(user: Principal, [s3, bypass_governance, objects_only]: [bool; 3]) -> AdminRequest {
    let token = Token::new([171; 32]);
    let secret = s3.then(|| SecretKey::new(&token));
    AdminRequest::AddUser { user, token: token.hash(), secret, bypass_governance, objects_only }
}

/// Catches: a flag with which a request needs a lower role, or fewer keys.
#[test]
fn each_form_of_a_request_needs_its_right() {
    let users = [
        user(UserRole::Read, &["a/"]),
        user(UserRole::Write, &[]),
        user(UserRole::Admin, &["a/"]),
        user(UserRole::Admin, &[]),
    ];
    let expect = |request: AdminRequest, allowed: [bool; 4]| {
        assert_eq!(users.each_ref().map(|user| may(user, &request)), allowed, "{request:?}");
    };
    let any_admin = [false, false, true, true];
    let admin_of_all_keys = [false, false, false, true];
    for flag in [false, true] {
        expect(AdminRequest::Verify { with_cold: flag }, admin_of_all_keys);
        expect(AdminRequest::Checkpoint { dir: "/copy".into(), copy: flag }, admin_of_all_keys);
        expect(AdminRequest::BeginBackup { accepts_group: flag }, admin_of_all_keys);
        let usage = |prefix: &'static str| {
            let keys = flag.then(|| KeySpan::prefix(b"a/").into());
            AdminRequest::PrefixUsage { prefix: prefix.into(), keys, limit: 1 }
        };
        expect(usage("a/"), [true; 4]);
        expect(usage(""), [false, true, false, true]);
    }
    for form in USER_FORMS {
        expect(add_user(user(UserRole::Read, &["a/"]), form), any_admin);
    }
    expect(AdminRequest::Users {}, any_admin);
    let change = MemberChange::Replace { old: 1, new: 1, addr: "h:1".into() };
    expect(AdminRequest::ChangeMembers { change, dry_run: false }, admin_of_all_keys);
    let attach = RangeCommand::Attach { addresses: [].into(), lost: [].into(), accepts_loss: false };
    for command in [attach, RangeCommand::AllowAll] {
        expect(AdminRequest::ChangeRanges { command }, admin_of_all_keys);
    }
}

/// Catches: an audit line that hides a right of a new user, or shows its token.
#[test]
fn audit_line_of_a_new_user_has_its_rights_and_no_secret() {
    let line = format!("{:?}", add_user(user(UserRole::Write, &[]), [true, true, false]));
    let rest = "token: TokenHash(secret), secret: Some(SecretKey(secret)), bypass_governance: true, objects_only: false }";
    assert_eq!(
        line,
        format!(
            r#"AddUser {{ user: Principal {{ name: "ann", grants: [Grant {{ role: Write, prefix: None }}], expires_at: None }}, {rest}"#
        )
    );
}

/// Catches: a method whose rights the documentation does not show, or shows wrongly.
#[test]
fn documentation_shows_the_rights_for_each_method() {
    let page = include_str!("../../../../../docs/dev/format/wire.md");
    let rows = [("Kv", KvRequest::TABLE), ("Admin", AdminRequest::TABLE)];
    for (service, (method, role, keys)) in
        rows.iter().flat_map(|(service, table)| table.iter().map(move |row| (service, row)))
    {
        let row = format!("| `{service}.{}` | {role} | {keys} |\n", snake_case(method));
        assert!(page.contains(&row), "docs/dev/format/wire.md lacks this row:\n{row}");
    }
}

fn snake_case(name: &str) -> String {
    let letters = name.char_indices().flat_map(|(at, letter)| {
        let separator = (at > 0 && letter.is_ascii_uppercase()).then_some('_');
        separator.into_iter().chain([letter.to_ascii_lowercase()])
    });
    letters.collect()
}
