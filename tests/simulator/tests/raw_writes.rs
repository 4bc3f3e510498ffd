//! Writes that the client never makes. They must stop neither the node nor other writes.

use bytes::Bytes;
use kv_api::kv::{KvRequest, KvResponse};
use kv_api::once::{AtomicWrite, KeyChange, OnceReply, OnceRequest, PutTtl, SessionGrant, WriteId};
use kv_api::transport::Service;
use kv_api::uploads::{UploadName, UploadTicket};
use kv_simulator::{SimulatedCluster, World, simulate};
use kv_tests::calls::{ask, open};
use tarpc::client::Channel;

/// Makes writes, each in a new session.
struct Writer {
    channel: Channel<KvRequest, KvResponse>,
    grant: SessionGrant,
    sessions: u16,
}

impl Writer {
    async fn new(world: &World, node: &SimulatedCluster) -> Self {
        // Waits until the node takes writes in sessions.
        node.client().put("first", "").await.unwrap();
        let grant = SessionGrant { issued: 0, random: [0; 8] };
        let channel = open(&*world.dialer(), &node.address(1), Service::KV, None).await;
        let mut writer = Self { channel, grant, sessions: 0 };
        if let OnceReply::Dead(grant) = writer.write(vec![add()]).await {
            writer.grant = grant;
        }
        writer
    }

    async fn write(&mut self, changes: Vec<KeyChange>) -> OnceReply {
        self.sessions += 1;
        let id = WriteId { session: self.grant.session(self.sessions), number: 1 };
        let write = AtomicWrite { conditions: Vec::new(), changes };
        let request = OnceRequest { id, is_repeated: false, write, turn: None, is_independent: false };
        match ask(&self.channel, KvRequest::WriteOnce { request }).await {
            KvResponse::WriteOnce(reply) => reply.unwrap(),
            other => unreachable!("{other:?}"),
        }
    }

    /// Returns the revision of a change that must succeed.
    async fn done(&mut self, change: KeyChange) -> u64 {
        match self.write(vec![change]).await {
            OnceReply::Done { revision, .. } => revision,
            other => unreachable!("{other:?}"),
        }
    }

    /// Uploads a value for the counter in one part. Returns its join.
    async fn upload(&mut self, value: &'static str) -> KeyChange {
        let name = UploadName { key: "count".into(), number: 0 };
        let ticket =
            UploadTicket { token: self.done(KeyChange::BeginUpload { name: name.clone() }).await, name };
        self.done(KeyChange::PutPart { ticket: ticket.clone(), number: 0, value: Bytes::from(value) }).await;
        KeyChange::Join { ticket, parts: 1, ttl: PutTtl::Never }
    }
}

fn add() -> KeyChange {
    KeyChange::Add { key: "count".into(), summand: 1 }
}

/// Catches: an addition that cannot read a short value in parts, and stops the node, also at each later start.
#[test]
fn addition_to_a_short_joined_value_has_the_sum_or_is_refused() {
    simulate(async |world| {
        let mut node = world.nodes(1).start().await;
        let mut writer = Writer::new(&world, &node).await;
        let join = writer.upload("007").await;
        assert_eq!(
            writer.write(vec![join.clone(), add()]).await,
            OnceReply::Refused { op: 1, current: None }
        );
        writer.done(join).await;
        assert_eq!(node.client().add("count", 1).await.unwrap(), 8);

        let join = writer.upload("no number").await;
        let revision = writer.done(join).await;
        assert_eq!(writer.write(vec![add()]).await, OnceReply::Refused { op: 0, current: Some(revision) });
        let touch = KeyChange::Touch { key: "count".into(), ttl: PutTtl::Never };
        assert_eq!(
            writer.write(vec![touch, add()]).await,
            OnceReply::Refused { op: 1, current: Some(revision) }
        );

        // No entry is flushed, so each is applied again.
        node.kill(1);
        node.assert_intact(1);
        node.launch(1).await;
        let found = node.client().get("count").await.unwrap().unwrap();
        assert_eq!((&found.bytes[..], found.revision), (&b"no number"[..], revision));
    });
}

/// Catches: sessions from the future that fill the table, so that all others are dead for an hour.
#[test]
fn sessions_from_the_future_do_not_end_the_others() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let mut writer = Writer::new(&world, &node).await;
        writer.grant.issued += 3_000;
        writer.done(add()).await;
        // With their sums, these writes need more than the whole table.
        for _ in 0..7 {
            writer.write(vec![add(); 60_000]).await;
        }
        Writer::new(&world, &node).await.done(add()).await;
    });
}
