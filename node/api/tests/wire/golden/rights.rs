//! Calls for the rights of users, the limits of retentions, and public access.

use kv_api::admin::{AdminRequest, AdminResponse};
use kv_api::buckets::{
    BucketChange, BucketEdit, LabelEdit, ObjectOwnership, PublicAccessBlock, RetentionLimit,
};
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

pub fn of_public_access() -> Vec<Sample> {
    let change = BucketEdit::from(vec![
        BucketChange::Ownership(Some(ObjectOwnership::ObjectWriter)),
        BucketChange::PublicBlock(Some(PublicAccessBlock { ignore_public_acls: true, ..Default::default() })),
        BucketChange::LifecycleSpelling("s".into()),
    ]);
    vec![
        request_of("bucket extras", &KvRequest::BucketExtras { name: Some("b".into()) }),
        reply_of("bucket extras", &KvResponse::BucketExtras(Ok(vec![("b".into(), "record".into())]))),
        request_of(
            "change bucket, extras",
            &KvRequest::ChangeBucket { name: "b".into(), change: change.encode() },
        ),
        request_of(
            "retag, ACL",
            &KvRequest::Retag { key: "key".into(), tags: LabelEdit::PublicRead.encode() },
        ),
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
