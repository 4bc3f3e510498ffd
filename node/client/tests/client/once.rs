//! Writes with sessions: what the client does after each answer.

use futures::future::join_all;
use kv_api::{
    KvError,
    cause::texts,
    once::{OnceReply, SessionGrant, WriteId},
};
use kv_client::{Batch, Error};

use crate::fake::{Fake, Node, builder};

type Reply = Result<Option<OnceReply>, KvError>;

const GRANT: SessionGrant = SessionGrant { issued: 7, random: [1; 8] };
const NEW_GRANT: SessionGrant = SessionGrant { issued: 9_000, random: [2; 8] };

fn lost() -> Reply {
    Err(KvError::Unknown("the leader changed".into()))
}

fn done(revision: u64) -> Reply {
    Ok(Some(OnceReply::Done { revision, sums: vec![] }))
}

async fn node(replies: impl IntoIterator<Item = Reply>) -> Node {
    let fake = Fake::default();
    *fake.0.grant.lock().unwrap() = Some(GRANT);
    fake.0.once_replies.lock().unwrap().extend(replies);
    Node::start(fake).await
}

/// Returns the id of each attempt, and whether it says that it is repeated.
fn attempts(node: &Node) -> Vec<(WriteId, bool)> {
    node.fake
        .0
        .once_requests
        .lock()
        .unwrap()
        .iter()
        .map(|request| (request.id, request.is_repeated))
        .collect()
}

fn id(grant: SessionGrant, number: u64) -> WriteId {
    WriteId { session: grant.session(0), number }
}

#[tokio::test]
async fn write_without_an_answer_is_repeated_with_the_same_number() {
    let node = node([Err(KvError::Unavailable("starting".into())), lost(), done(5)]).await;
    let client = node.client();
    assert_eq!(client.put("k", "v").await, Ok(5));
    client.put("k", "w").await.unwrap();
    let (first, second) = (id(GRANT, 1), id(GRANT, 2));
    assert_eq!(attempts(&node), [(first, false), (first, false), (first, true), (second, false)]);
}

/// Catches: "outcome unknown" for the removal of a locked version; a final refusal while the lost attempt may still arrive.
#[tokio::test]
async fn refusal_by_a_keep_rule_is_final_only_if_the_log_has_it() {
    for refusal in [texts::version_locked(), texts::no_such_version(), texts::bucket_closed()] {
        let refused = || Err(refusal.clone());
        let node = node([lost(), refused(), refused(), lost(), refused(), Ok(None)]).await;
        let client = node.client();
        let error = client.delete("k").await.unwrap_err();
        assert_eq!((error.cause(), error.may_have_happened()), (refusal.cause(), false));
        assert!(client.delete("k").await.unwrap_err().may_have_happened());
    }
}

/// Catches: a write that takes a new session although its first attempt may have taken effect.
#[tokio::test]
async fn dead_session_is_replaced_only_if_no_attempt_is_open() {
    let dead = || Ok(Some(OnceReply::Dead(NEW_GRANT)));
    let node = node([dead(), done(5), lost(), dead()]).await;
    let client = node.client();
    assert_eq!(client.put("k", "v").await, Ok(5));
    let error = client.put("k", "w").await.unwrap_err();
    assert!(matches!(&error, Error::Unknown(why) if why.contains("session has expired")), "{error}");
    let ids: Vec<_> = attempts(&node).into_iter().map(|(id, _)| id).collect();
    assert_eq!(ids, [id(GRANT, 1), id(NEW_GRANT, 1), id(NEW_GRANT, 2), id(NEW_GRANT, 2)]);
}

/// Catches: a write in a session that may be dead. If its answer were lost, its outcome would stay unknown.
#[tokio::test]
async fn session_without_a_log_time_is_replaced_before_the_write_is_sent() {
    let node = node([Ok(Some(OnceReply::Dead(NEW_GRANT))), lost(), done(5)]).await;
    *node.fake.0.grant.lock().unwrap() = Some(SessionGrant { issued: 0, ..GRANT });
    assert_eq!(node.client().put("k", "v").await, Ok(5));
    assert_eq!(attempts(&node), [(id(NEW_GRANT, 1), false), (id(NEW_GRANT, 1), true)]);
}

/// Catches: a write that is sent with and without a session although its caller has not allowed that, and takes effect twice.
#[tokio::test]
async fn write_outlasts_its_session_only_if_the_caller_allows_it() {
    let dead = || Ok(Some(OnceReply::Dead(NEW_GRANT)));
    let node = node([lost(), dead(), lost(), dead(), lost(), dead()]).await;
    assert!(matches!(node.client().put("k", "v").await, Err(Error::Unknown(_))));
    let repeating = builder([&node.address]).retry_unknown_writes(true).build().unwrap();
    assert!(matches!(repeating.add("k", 1).await, Err(Error::Unknown(_))));
    assert_eq!(node.fake.count("plain"), 0);
    repeating.put("k", "v").await.unwrap();
    assert_eq!(node.fake.count("plain"), 1);
}

/// Catches: "outcome unknown" because a second node cannot use the session, just before the first one answers.
#[tokio::test]
async fn write_waits_for_a_late_answer_before_it_gives_up_its_session() {
    let check = async |reply: OnceReply, is_answered: bool| {
        let slow = node([done(5)]).await;
        let other = node(vec![Ok(Some(reply)); 1_000]).await;
        other.fake.0.gate.close();
        let client = builder([&slow.address, &other.address]).build().unwrap();
        let answer_late = async {
            while !is_answered || other.fake.count("write") < 2 {
                other.fake.0.arrived.notified().await;
            }
            slow.fake.0.gate.close();
            std::future::pending().await
        };
        let result = tokio::select! {
            result = client.put("wait", "v") => result,
            never = answer_late => never,
        };
        assert!(
            matches!((&result, is_answered), (Ok(5), true) | (Err(Error::Unknown(_)), false)),
            "{result:?}"
        );
        assert_eq!(slow.fake.count("plain") + other.fake.count("plain"), 0);
    };
    let dead = || OnceReply::Dead(NEW_GRANT);
    tokio::join!(check(dead(), true), check(dead(), false));
}

#[tokio::test]
async fn overtaken_write_has_an_unknown_outcome() {
    let node = node([Ok(Some(OnceReply::Overtaken))]).await;
    assert!(node.client().put("k", "v").await.unwrap_err().may_have_happened());
}

/// Catches: "may have happened" for a value whose join was never sent.
#[tokio::test]
async fn upload_may_have_happened_only_once_its_join_is_sent() {
    // The writes of the upload are its begin, one part, and the join.
    for (answered, may_have_happened) in [(1, false), (2, true)] {
        let node = node((0..answered).map(done).chain([Ok(Some(OnceReply::Overtaken))])).await;
        let content = futures::stream::iter([Ok::<_, String>(vec![7; 4 << 20].into())]);
        let error = node.client().put_stream("k", content).await.unwrap_err();
        assert_eq!(error.may_have_happened(), may_have_happened, "{error}");
    }
}

/// Catches: "nothing happened" for a write whose first attempt took effect; "not known" taken for "will not happen".
#[tokio::test]
async fn error_after_a_lost_answer_asks_for_that_answer() {
    let full = || Err(KvError::Failed("the disk is full".into()));
    let node = node([lost(), full(), done(5), lost(), full(), Ok(None)]).await;
    let client = node.client();
    assert_eq!(client.put("k", "v").await, Ok(5));
    assert!(matches!(client.put("k", "w").await, Err(Error::Unknown(why)) if why.contains("disk is full")));
}

#[tokio::test]
async fn long_value_is_not_sent_again_if_it_has_arrived() {
    let node = node([lost(), done(5), lost(), Ok(None), done(6)]).await;
    let client = node.client();
    assert_eq!(client.put("k", vec![0; 64 << 10]).await, Ok(5));
    assert_eq!((node.fake.count("write"), node.fake.count("find")), (1, 1));
    assert_eq!(client.put("k", vec![0; 64 << 10]).await, Ok(6));
    assert_eq!((node.fake.count("write"), node.fake.count("find")), (3, 2));
}

/// Catches: a common batch that is split after an attempt without an answer, so that its writes take effect twice.
#[tokio::test]
async fn common_batch_is_repeated_as_a_whole_and_split_only_without_effect() {
    let invalid = || Err(KvError::Invalid("one key".into()));
    let node = node([]).await;
    let client = node.client();
    let write = async |replies: Vec<Reply>| {
        node.fake.0.once_requests.lock().unwrap().clear();
        node.fake.0.once_replies.lock().unwrap().extend(replies);
        let results = join_all(["a", "b", "c"].map(|key| client.put(key, "v"))).await;
        let requests = node.fake.0.once_requests.lock().unwrap();
        (results, requests.iter().map(|request| request.write.changes.len()).collect::<Vec<_>>())
    };
    // From here on, the client expects calls at the same time.
    write(vec![]).await;
    assert_eq!(write(vec![lost(), done(5)]).await, (vec![Ok(5), Ok(6), Ok(7)], vec![3, 3]));
    assert_eq!(write(vec![invalid()]).await, (vec![Ok(4), Ok(5), Ok(6)], vec![3, 1, 1, 1]));
    let (results, sizes) = write(vec![lost(), invalid()]).await;
    assert!(results.iter().all(|result| matches!(result, Err(Error::Unknown(_)))), "{results:?}");
    assert_eq!(sizes, [3, 3]);
}

#[tokio::test]
async fn longest_batch_has_no_place_for_a_session() {
    let node = node([]).await;
    let batch = |ops: u32| (0..ops).fold(Batch::new(), |batch, key| batch.delete(key.to_be_bytes()));
    node.client().commit(batch(65_534)).await.unwrap();
    node.client().commit(batch(65_535)).await.unwrap();
    assert_eq!(node.client().commit(Batch::new()).await, Ok(0));
    assert_eq!((node.fake.count("write"), node.fake.count("plain")), (1, 1));
}

/// Catches: a session that stays in use after its caller has left; a number that is used twice.
#[tokio::test]
async fn cancelled_write_frees_its_session() {
    let node = node([]).await;
    let client = node.client();
    tokio::select! {
        _ = client.put("wait", "v") => panic!("the gate is closed"),
        () = node.fake.0.arrived.notified() => {}
    }
    client.put("k", "v").await.unwrap();
    assert_eq!(attempts(&node), [(id(GRANT, 2), false)]);
}
