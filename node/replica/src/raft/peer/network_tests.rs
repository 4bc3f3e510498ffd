//! Tests of the pipeline of requests to one follower, and of the votes in its answers.

use futures::FutureExt as _;
use tokio::sync::oneshot;

use super::*;

/// Values of `bare`: the request contains entries, or only the commit index.
const ENTRIES: bool = false;
const BARE: bool = true;
/// Second part of an answer: the follower has stored all entries of the request, or not.
const COMPLETE: bool = true;
const INCOMPLETE: bool = false;

/// Sends the answer to a request, and true if the follower has stored all its entries.
type AnswerSender = oneshot::Sender<(&'static str, bool)>;

/// Returns a request, and the sender for its answer.
fn request(last: u64, bare: bool) -> (Sent<u64, &'static str>, AnswerSender) {
    let (sender, receiver) = oneshot::channel();
    (Sent { last, bare, answer: receiver.map(Result::unwrap).boxed() }, sender)
}

/// Returns the answers to these requests, given as `(last, bare)`, and the senders for the answers. The
/// stream of requests does not end after them.
fn answers_to<const N: usize>(
    requests: [(u64, bool); N],
) -> (impl Stream<Item = &'static str> + Unpin, [AnswerSender; N]) {
    let (sent, senders): (Vec<_>, Vec<_>) =
        requests.into_iter().map(|(last, bare)| request(last, bare)).unzip();
    let sent = stream::iter(sent).chain(stream::pending());
    (Box::pin(answers(sent)), senders.try_into().unwrap())
}

/// Returns the next answer if it is available now.
fn next_now(answers: &mut (impl Stream<Item = &'static str> + Unpin)) -> Option<&'static str> {
    answers.next().now_or_never().flatten()
}

/// Catches: a proof of leadership by a request that the follower has not answered.
#[tokio::test]
async fn answer_waits_for_a_later_bare_request_with_the_same_end() {
    let (mut answers, [entries, bare]) = answers_to([(5, ENTRIES), (5, BARE)]);
    assert_eq!(next_now(&mut answers), None);
    entries.send(("entries", COMPLETE)).unwrap();
    assert_eq!(next_now(&mut answers), None);
    bare.send(("bare", COMPLETE)).unwrap();
    assert_eq!(next_now(&mut answers), Some("bare"));
}

#[tokio::test]
async fn failure_of_the_bare_request_stands_for_both() {
    let (mut answers, [entries, bare]) = answers_to([(5, ENTRIES), (5, BARE)]);
    assert_eq!(next_now(&mut answers), None);
    entries.send(("entries", COMPLETE)).unwrap();
    bare.send(("failed", INCOMPLETE)).unwrap();
    assert_eq!(next_now(&mut answers), Some("failed"));
    assert_eq!(answers.next().await, None);
}

#[tokio::test]
async fn answers_to_entries_do_not_wait_for_each_other() {
    let (mut answers, [first, _second, _bare]) = answers_to([(5, ENTRIES), (6, ENTRIES), (6, BARE)]);
    assert_eq!(next_now(&mut answers), None);
    first.send(("first", COMPLETE)).unwrap();
    assert_eq!(next_now(&mut answers), Some("first"));
}

#[tokio::test]
async fn answers_end_with_the_first_incomplete_one_without_waiting_for_the_next() {
    let (mut answers, [first, second, _third]) = answers_to([(5, ENTRIES), (6, ENTRIES), (7, ENTRIES)]);
    first.send(("all", COMPLETE)).unwrap();
    second.send(("a part", INCOMPLETE)).unwrap();
    assert_eq!(answers.next().await, Some("all"));
    assert_eq!(answers.next().await, Some("a part"));
    assert_eq!(answers.next().await, None);
}

#[tokio::test]
async fn number_of_requests_in_flight_is_limited() {
    let made = std::cell::Cell::new(0);
    let requests = stream::iter(0..20).map(|number| {
        made.set(made.get() + 1);
        Sent { last: number, bare: ENTRIES, answer: std::future::pending::<((), bool)>().boxed() }
    });
    let mut pipeline = Pipeline {
        requests: Box::pin(requests.fuse()),
        under_way: FuturesOrdered::new(),
        lasts: VecDeque::new(),
    };
    assert!(pipeline.next().now_or_never().is_none());
    assert_eq!(made.get(), WIDTH);
}

/// Catches: a short request that is admitted at once, and overtakes a long one that waits for the disk.
#[tokio::test]
async fn requests_are_submitted_in_order_while_the_first_one_waits_for_its_admission() {
    let turns = Turns::default();
    let submitted = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let submit = |number: u32| {
        let submitted = submitted.clone();
        async move { submitted.lock().push(number) }
    };
    let (admit, admitted) = oneshot::channel::<()>();
    let first = turns.submit(async { admitted.await.map(|()| 1) }, submit);
    let second = turns.submit(async { Ok::<_, oneshot::error::RecvError>(2) }, submit);
    let (mut first, mut second) = (Box::pin(first), Box::pin(second));
    assert!(futures::poll!(first.as_mut()).is_pending() && futures::poll!(second.as_mut()).is_pending());
    admit.send(()).unwrap();
    let (first, second) = tokio::join!(first, second);
    assert!(first.is_ok() && second.is_ok());
    assert_eq!(*submitted.lock(), [1, 2]);
}

/// Catches: a leader with an emptied directory that takes the vote for its earlier directory as its own.
#[test]
fn vote_for_this_node_in_a_later_term_becomes_one_for_the_member() {
    let seen = |vote| vote_of_member(to_wire_vote(&vote), &RaftVote::new_committed(2, 1), 3);
    for forgotten in [RaftVote::new(4, 1), RaftVote::new_committed(4, 1)] {
        assert_eq!(seen(forgotten), RaftVote::new(4, 3));
    }
    for usual in [RaftVote::new(2, 1), RaftVote::new_committed(2, 1), RaftVote::new_committed(4, 2)] {
        assert_eq!(seen(usual), usual);
    }
}
