//! Two versions of one service. The newer one has further fields, arguments, methods and causes.

use kv_api::transport::{ClientTransport, ListenOptions, Service, context, preamble::greet, serve};
use kv_api::watch::ChangeKind;
use kv_api::{Cause, KvError};
use tarpc::client::RpcError;

use crate::support::{Node, received, serve_options, welcome};

mod older {
    use kv_api::KvError;
    use serde::{Deserialize, Serialize};

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    pub struct Member {
        pub name: String,
    }

    #[tarpc::service]
    pub trait Club {
        async fn add(members: Vec<Member>) -> Result<Member, KvError>;
        async fn count(prefix: u8) -> Result<u64, KvError>;
    }

    kv_api::hot_methods!(ClubRequest, ClubResponse, { 1 => Count(prefix), });
}

mod newer {
    use serde::{Deserialize, Serialize};

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    pub struct Member {
        #[serde(default)]
        pub is_guest: bool,
        pub name: String,
    }

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    #[serde(default)]
    pub struct CountMore {
        pub guests: Option<u64>,
    }

    /// The first variants of `KvError`, with any number as the cause.
    #[derive(Debug, Serialize, Deserialize)]
    pub enum LaterError {
        NotLeader,
        TooLarge,
        Invalid { cause: Option<u32>, text: String },
    }

    #[tarpc::service]
    pub trait Club {
        async fn dissolve() -> Result<(), LaterError>;
        async fn add(members: Vec<Member>, until: Option<u64>) -> Result<Member, LaterError>;
        async fn count(prefix: u8, more: CountMore) -> (Result<u64, LaterError>, CountMore);
        async fn weigh(prefix: u8) -> Result<u64, LaterError>;
    }

    kv_api::hot_methods!(ClubRequest, ClubResponse, {
        1 => Count(prefix; more) -> (_; more),
        2 => Weigh(prefix),
    });
}

fn member(is_guest: bool) -> newer::Member {
    newer::Member { is_guest, name: "ann".into() }
}

/// Returns the text with which an older node refuses a request.
fn refusal(request: &newer::ClubRequest) -> String {
    received::<older::ClubRequest>(request).unwrap_err().to_string()
}

/// Catches: an older node that drops a restriction, and grants more than the client has asked for.
#[test]
fn an_older_node_refuses_a_later_field_that_is_set() {
    let in_a_list = newer::ClubRequest::Add { members: vec![member(false), member(true)], until: None };
    assert!(refusal(&in_a_list).contains("unknown field `is_guest`"));
    let argument = newer::ClubRequest::Add { members: vec![], until: Some(0) };
    assert!(refusal(&argument).contains("unknown field `until`"));
    let hot = newer::ClubRequest::Count { prefix: 7, more: newer::CountMore { guests: Some(0) } };
    assert!(refusal(&hot).contains("unknown field `guests`"));
}

/// Catches: a newer client that cannot use an older node at all.
#[test]
fn an_older_node_accepts_a_later_field_that_is_not_set() {
    let cold = received(&newer::ClubRequest::Add { members: vec![member(false)], until: None });
    assert!(matches!(cold, Ok(older::ClubRequest::Add { members }) if members[0].name == "ann"));
    let hot = received(&newer::ClubRequest::Count { prefix: 7, more: newer::CountMore::default() });
    assert!(matches!(hot, Ok(older::ClubRequest::Count { prefix: 7 })));
}

/// Catches: a released client whose requests a later node refuses.
#[test]
fn a_newer_node_takes_a_missing_field_as_not_set() {
    let cold = received(&older::ClubRequest::Add { members: vec![older::Member { name: "ann".into() }] });
    assert!(
        matches!(cold, Ok(newer::ClubRequest::Add { members, until: None }) if members == [member(false)])
    );
    let hot = received(&older::ClubRequest::Count { prefix: 7 });
    assert!(matches!(hot, Ok(newer::ClubRequest::Count { prefix: 7, more }) if more.guests.is_none()));
}

/// Catches: a `more` that is not sent, or not read.
#[test]
fn two_newer_sides_exchange_the_later_fields_of_a_hot_method() {
    let request =
        received(&newer::ClubRequest::Count { prefix: 7, more: newer::CountMore { guests: Some(2) } });
    assert!(matches!(request, Ok(newer::ClubRequest::Count { prefix: 7, more }) if more.guests == Some(2)));
    let reply = received(&newer::ClubResponse::Count((Ok(9), newer::CountMore { guests: Some(2) })));
    assert!(matches!(reply, Ok(newer::ClubResponse::Count((Ok(9), more))) if more.guests == Some(2)));
}

/// Catches: a released client that cannot read the replies of a later node.
#[test]
fn an_older_client_ignores_a_later_field() {
    let cold = received(&newer::ClubResponse::Add(Ok(member(true))));
    assert!(matches!(cold, Ok(older::ClubResponse::Add(Ok(added))) if added.name == "ann"));
    let hot = received(&newer::ClubResponse::Count((Ok(9), newer::CountMore { guests: Some(2) })));
    assert!(matches!(hot, Ok(older::ClubResponse::Count(Ok(9)))));
}

/// Catches: a newer client that cannot read the replies of an older node.
#[test]
fn a_newer_client_takes_a_missing_field_as_not_set() {
    let cold = received(&older::ClubResponse::Add(Ok(older::Member { name: "ann".into() })));
    assert!(matches!(cold, Ok(newer::ClubResponse::Add(Ok(added))) if added == member(false)));
    let hot = received(&older::ClubResponse::Count(Ok(9)));
    assert!(matches!(hot, Ok(newer::ClubResponse::Count((Ok(9), more))) if more.guests.is_none()));
}

/// Catches: a later cause that makes the whole error unreadable, or is taken for another one.
#[test]
fn an_older_client_reads_an_error_with_a_later_cause() {
    for (number, expected) in [(Cause::DiskFull as u32, Some(Cause::DiskFull)), (9_999, None)] {
        let error = || newer::LaterError::Invalid { cause: Some(number), text: "why".into() };
        let hot = newer::ClubResponse::Count((Err(error()), newer::CountMore::default()));
        for reply in [newer::ClubResponse::Add(Err(error())), hot] {
            let (older::ClubResponse::Add(Err(KvError::Invalid(reason)))
            | older::ClubResponse::Count(Err(KvError::Invalid(reason)))) = received(&reply).unwrap()
            else {
                panic!("{reply:?}")
            };
            assert_eq!((reason.cause(), &*reason), (expected, "why"));
        }
    }
}

/// Catches: a watch of a released client that fails for ever at the first change of a later kind.
#[test]
fn an_older_client_reads_a_later_kind_of_change() {
    for (number, kind) in [(4, ChangeKind::Amendment), (5, ChangeKind::Other), (99, ChangeKind::Other)] {
        assert_eq!(postcard::from_bytes(&[number]), Ok(kind));
    }
}

/// Catches: a later method that is taken for another one, or that ends the connection.
#[tokio::test]
async fn an_older_node_names_a_later_method_and_serves_on() {
    let node = Node::start_with(ListenOptions::new(welcome(), [Service::KV]), |connection| {
        serve(connection, serve_options(), |_, _: older::ClubRequest| async {
            Ok(older::ClubResponse::Count(Ok(9)))
        })
    });
    let mut io = node.pipe();
    greet(&mut io, Service::KV).await.unwrap();
    let transport = ClientTransport::<newer::ClubRequest, newer::ClubResponse>::new(Box::new(io), 10_000);
    let client = tarpc::client::new(tarpc::client::Config::default(), transport).spawn();
    let call = |request| client.call(context(std::time::Duration::from_secs(60)), request);
    let later =
        [(newer::ClubRequest::Dissolve {}, "Dissolve"), (newer::ClubRequest::Weigh { prefix: 7 }, "2")];
    for (request, name) in later {
        let Err(RpcError::Server(error)) = call(request).await else { panic!("{name} is accepted") };
        assert_eq!(error.kind, std::io::ErrorKind::InvalidData, "the request had no effect");
        assert!(error.detail.contains(&format!("unknown method `{name}`")), "{error}");
    }
    let known = call(newer::ClubRequest::Count { prefix: 7, more: newer::CountMore::default() }).await;
    assert!(matches!(known, Ok(newer::ClubResponse::Count((Ok(9), _)))));
}
