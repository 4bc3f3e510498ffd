//! Tests of the pipeline of requests to one follower, and of the votes in its answers.

use futures::FutureExt as _;
use tokio::sync::oneshot;

use super::*;

/// Second part of an answer: the follower has stored all entries of the request, or not.
const COMPLETE: bool = true;
const INCOMPLETE: bool = false;

/// Sends the answer to a request, and true if the follower has stored all its entries.
type AnswerSender = oneshot::Sender<(&'static str, bool)>;

/// Returns the answers to `N` requests, and the senders for the answers. The stream of requests does not end after them.
fn answers_to<const N: usize>() -> (BoxStream<'static, &'static str>, [AnswerSender; N]) {
    let (senders, receivers): (Vec<AnswerSender>, Vec<_>) = (0..N).map(|_| oneshot::channel()).unzip();
    let sent: Vec<_> = receivers.into_iter().map(|receiver| receiver.map(Result::unwrap).boxed()).collect();
    (answers(stream::iter(sent).chain(stream::pending()).boxed()), senders.try_into().unwrap())
}

/// Returns the next answer if it is available now.
fn next_now(answers: &mut BoxStream<'static, &'static str>) -> Option<&'static str> {
    answers.next().now_or_never().flatten()
}

#[tokio::test]
async fn answer_waits_for_earlier_requests_and_not_for_later_ones() {
    let (mut answers, [first, second, _third]) = answers_to();
    second.send(("second", COMPLETE)).unwrap();
    assert_eq!(next_now(&mut answers), None);
    first.send(("first", COMPLETE)).unwrap();
    assert_eq!(next_now(&mut answers), Some("first"));
    assert_eq!(next_now(&mut answers), Some("second"));
}

#[tokio::test]
async fn answers_end_with_the_first_incomplete_one_without_waiting_for_the_next() {
    let (mut answers, [first, second, _third]) = answers_to();
    first.send(("all", COMPLETE)).unwrap();
    second.send(("a part", INCOMPLETE)).unwrap();
    assert_eq!(answers.next().await, Some("all"));
    assert_eq!(answers.next().await, Some("a part"));
    assert_eq!(answers.next().await, None);
}

#[tokio::test]
async fn number_of_requests_in_flight_is_limited() {
    let made = Arc::new(Mutex::new(0));
    let counted = made.clone();
    let sent = stream::iter(0..20).map(move |_| {
        *counted.lock() += 1;
        std::future::pending::<((), bool)>().boxed()
    });
    assert!(answers(sent.boxed()).next().now_or_never().is_none());
    assert_eq!(*made.lock(), WIDTH);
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
