//! Tests of the list of users.

use super::*;

fn user(name: &str, role: UserRole, prefixes: Vec<Bytes>) -> User {
    User { name: name.into(), role, prefixes }
}

/// Catches: another layout, after which no user can connect.
#[test]
fn record_has_the_documented_bytes() {
    let token = kv_api::users::Token::new([0; 32]).hash();
    let record = UserRecord::V1 { token, role: UserRole::Write, prefixes: vec!["a/".into()] };
    let bytes = postcard::to_stdvec(&record).unwrap();
    // Variant 0, and the start of the 32 bytes of the token hash.
    assert_eq!(bytes[..3], [0, 0x66, 0x68]);
    // Role, number of prefixes, length of the first prefix, and the prefix.
    assert_eq!(bytes[33..], [1, 1, 2, b'a', b'/']);
}

#[test]
fn token_leads_to_its_user_only() {
    let token = |number| kv_api::users::Token::new([number; 32]).hash();
    let ann = Arc::new(user("ann", UserRole::Read, vec![]));
    let ben = Arc::new(user("ben", UserRole::Admin, vec!["a/".into()]));
    let users = Users {
        with_secret: Default::default(),
        users: vec![(token(1), ann.clone()), (token(2), ben.clone())],
        changes: 0,
    };
    assert_eq!([1, 2, 3].map(|number| users.with_token(&token(number))), [Some(ann), Some(ben), None]);
}
