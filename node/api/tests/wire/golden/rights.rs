//! Calls for the rights of users, and for the limits of retentions.

use kv_api::admin::{AdminRequest, AdminResponse};
use kv_api::buckets::{BucketChange, BucketEdit, RetentionLimit};
use kv_api::kv::{KvRequest, KvResponse};
use kv_api::users::{OwnUser, Token, User, UserChange, UserRole};

use super::{Sample, reply_of, request_of};

pub fn of_kv() -> Vec<Sample> {
    let limit = RetentionLimit { seconds: 300 };
    let change = BucketEdit::from(BucketChange::RetentionMax(Some(limit))).encode();
    vec![
        request_of("retention limits", &KvRequest::RetentionLimits { name: Some("b".into()) }),
        reply_of("retention limits", &KvResponse::RetentionLimits(Ok(vec![("b".into(), limit)]))),
        request_of("change bucket, retention limit", &KvRequest::ChangeBucket { name: "b".into(), change }),
    ]
}

pub fn of_admin() -> Vec<Sample> {
    let user = User { name: "ann".into(), role: UserRole::Write, prefixes: vec!["b/".into()] };
    let add = AdminRequest::AddObjectsOnlyUser {
        user: user.clone(),
        token: Token::new([7; 32]).hash(),
        secret: None,
    };
    let change = UserChange {
        role: Some(UserRole::Write),
        replaces_prefixes: true,
        prefixes: user.prefixes.clone(),
        bypasses_governance: None,
        is_objects_only: Some(true),
    };
    vec![
        request_of("add an objects-only user", &add),
        reply_of("add an objects-only user", &AdminResponse::AddObjectsOnlyUser(Ok(()))),
        request_of("objects-only users", &AdminRequest::ObjectsOnlyUsers {}),
        reply_of("objects-only users", &AdminResponse::ObjectsOnlyUsers(Ok(vec!["ann".into()]))),
        request_of("change a user", &AdminRequest::ChangeUser { name: "ann".into(), change }),
        reply_of(
            "change a user",
            &AdminResponse::ChangeUser(Ok(Some(OwnUser { user, has_secret_key: true }))),
        ),
    ]
}
