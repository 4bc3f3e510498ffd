//! The HTTP requests by which the data browser changes buckets and users.

use std::time::Duration;

use kv_api::blocking::WorkStage;
use kv_api::buckets::{BucketChange, BucketSettings, DAY_SECONDS, LifecycleRule};
use kv_client::manage::bucket_status;
use kv_client::{Client, Token, User, UserRole};
use kv_simulator::{SimulatedCluster, SlowPool, simulate};
use kv_tests::http::{HttpAnswer, HttpClient};
use kv_tests::s3::S3Client;
use kv_tests::{next_node, wait};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{change, read_policy};
use crate::s3::node_with_bucket;
use crate::users::{OBJECTS_ONLY, user};

const JSON: (&str, &str) = ("content-type", "application/json");

/// A person at the page.
enum Person {
    Bearer(HttpClient, Option<String>),
    Signer(S3Client),
}

impl Person {
    fn without_token(cluster: &SimulatedCluster, id: u64) -> Self {
        Self::Bearer(cluster.http(id), None)
    }

    fn with_token(cluster: &SimulatedCluster, id: u64, token: &str) -> Self {
        Self::Bearer(cluster.http(id), Some(format!("Bearer {token}")))
    }

    fn with_key(cluster: &SimulatedCluster, access_key: &str, secret: &str) -> Self {
        Self::Signer(cluster.s3(1).as_user(access_key, secret).for_native_api())
    }

    async fn send(&self, request: &str, body: String) -> HttpAnswer {
        match self {
            Self::Bearer(http, None) => http.send(request, &[JSON], body).await,
            Self::Bearer(http, Some(token)) => {
                http.send(request, &[JSON, ("authorization", token)], body).await
            }
            Self::Signer(s3) => s3.send(request, &[JSON], body).await,
        }
    }

    async fn get(&self, path: &str) -> HttpAnswer {
        self.send(&format!("GET {path}"), String::new()).await
    }

    async fn post(&self, path: &str, body: Value) -> HttpAnswer {
        self.send(&format!("POST {path}"), body.to_string()).await
    }

    async fn set(&self, body: Value) -> HttpAnswer {
        self.post("/shop/?set-bucket", body).await
    }
}

fn token(number: u8) -> String {
    Token::new([number; 32]).reveal()
}

async fn settings(client: &Client, bucket: &str) -> BucketSettings {
    bucket_status(client, bucket).await.unwrap().settings
}

#[track_caller]
fn question(answer: &HttpAnswer) -> Value {
    assert_eq!(answer.status, 409, "{}", answer.text());
    answer.json()["question"].take()
}

/// Catches: a rule that begins to delete without a question; a confirmation that holds for other settings than it has seen.
#[test]
fn change_that_deletes_waits_for_a_confirmation() {
    simulate(async |world| {
        let (node, _) = node_with_bucket(world.nodes(1)).await;
        let client = node.client();
        let person = Person::without_token(&node, 1);
        person.set(json!({ "keep_versions": "forever" })).await.ok();
        for (key, value) in [("shop/logs/a", "old"), ("shop/logs/a", "12345"), ("shop/b", "1")] {
            client.put(key, value).await.unwrap();
        }
        node.set_clock_ahead(1, 3 * DAY_SECONDS as i64);
        let before = settings(&client, "shop").await;
        let asked = question(&person.set(json!({ "expire": "logs/", "days": 1 })).await);
        assert_eq!(asked["due_objects"], json!({ "count": 1, "bytes": 5, "read": 1, "complete": true }));
        assert_eq!(settings(&client, "shop").await, before);

        change(&client, BucketChange::Quota(Some(1 << 30))).await;
        let confirmed = |basis: &Value| json!({ "expire": "logs/", "days": 1, "yes": true, "basis": basis });
        assert_eq!(person.set(confirmed(&asked["basis"])).await.status, 412);
        assert_eq!(settings(&client, "shop").await.lifecycle, []);
        person.set(json!({ "expire": "b*", "days": 9 })).await.ok();
        person.set(confirmed(&person.get("/shop/?settings").await.ok().json()["basis"])).await.ok();
        assert_eq!(settings(&client, "shop").await.lifecycle.len(), 2);
        assert!(world.log().contains("logs/*: objects expire after 1 day"));
    });
}

/// Catches: a preview that runs for hours, or whose early end counts as "nothing is due". Also a change for a person who has
/// left, or one that undoes what another has changed during its preview.
#[test]
fn slow_preview_changes_nothing() {
    simulate(async |world| {
        let (node, _) = node_with_bucket(world.nodes(1)).await;
        let client = node.client();
        let person = Person::without_token(&node, 1);
        let expiry = json!({ "expire": "*", "days": 1 });
        let hold = || SlowPool::hold("expiry_sums", WorkStage::Finished);

        let held = hold();
        let start = Instant::now();
        assert_eq!(question(&person.set(expiry.clone()).await)["due_objects"]["complete"], false);
        assert!(start.elapsed() < Duration::from_secs(6));
        drop(held);

        let held = hold();
        tokio::select! {
            answer = person.set(expiry.clone()) => panic!("{}", answer.text()),
            () = held.reached() => {}
        }
        sleep(Duration::from_secs(1)).await;
        drop(held);
        sleep(Duration::from_secs(10)).await;
        assert_eq!(settings(&client, "shop").await.lifecycle, []);

        let held = hold();
        let overtake = async {
            held.reached().await;
            change(&client, BucketChange::Lifecycle(vec![LifecycleRule::expiring("other/", 9)])).await;
            drop(held);
        };
        assert_eq!(tokio::join!(person.set(expiry), overtake).0.status, 412);
        assert_eq!(settings(&client, "shop").await.lifecycle[0].filter.prefix, "other/");
    });
}

/// Catches: a rule or a grant of another tool that an edit drops, or ends without naming it.
#[test]
fn edit_keeps_or_names_what_other_tools_have_set() {
    simulate(async |world| {
        let (node, _) = node_with_bucket(world.nodes(1)).await;
        let client = node.client();
        let person = Person::without_token(&node, 1);
        let mut drafts = LifecycleRule { id: "drafts".into(), ..LifecycleRule::expiring("tmp/a/", 3) };
        drafts.filter.tags.insert("kind".into(), "draft".into());
        change(&client, BucketChange::Lifecycle(vec![drafts])).await;
        change(&client, BucketChange::Policy(Some(read_policy("img/a/")))).await;
        let before = settings(&client, "shop").await;

        person.set(json!({ "expire": "tmp/", "days": 9, "keep_versions": 30 })).await.ok();
        let after = settings(&client, "shop").await;
        assert_eq!((&after.lifecycle[0], &after.policy), (&before.lifecycle[0], &before.policy));
        let ended = question(&person.set(json!({ "keep": "tmp/" })).await)["ended_rules"].take();
        assert_eq!(
            (&ended[0]["id"], &ended[1]["prefix"], &ended[2]),
            (&json!("drafts"), &json!("tmp/"), &Value::Null)
        );
        assert_eq!(question(&person.set(json!({ "public": "img/" })).await)["rewrites_policy"], true);
        assert_eq!(settings(&client, "shop").await, after);
        person.set(json!({ "public": "img/", "yes": true })).await.ok();
        assert_eq!(
            question(&person.set(json!({ "private": "img/" })).await)["ended_reads"],
            json!(["img/*", "img/a/*"])
        );
    });
}

/// Catches: a summary that calls blocked files public; an edit that drops the block, or does not notice a new one.
#[test]
fn block_of_public_access_holds() {
    simulate(async |world| {
        let (node, _) = node_with_bucket(world.nodes(1)).await;
        let person = Person::without_token(&node, 1);
        person.set(json!({ "public": "img/" })).await.ok();
        let basis = person.get("/shop/?settings").await.json()["basis"].take();
        person.set(json!({ "block_public": true })).await.ok();
        assert_eq!(person.set(json!({ "keep_versions": 1, "basis": basis })).await.status, 412);
        for body in [json!({ "public": "*", "yes": true }), json!({ "allow_acls": true, "yes": true })] {
            assert_eq!(person.set(body).await.status, 409);
        }
        person.set(json!({ "keep_versions": 1 })).await.ok();
        assert_eq!(person.get("/?buckets").await.json()["buckets"][0]["policy_ignored"], true);
    });
}

/// Catches: a summary that calls files public on a node that serves none.
#[test]
fn node_says_that_public_buckets_are_off() {
    simulate(async |world| {
        let (mut node, _) = node_with_bucket(world.nodes(1)).await;
        let is_off =
            async |person: Person| person.get("/shop/?settings").await.json()["bucket"]["public_off"].take();
        assert_eq!(is_off(Person::without_token(&node, 1)).await, false);
        node.terminate(1).await;
        node.set(&[1], "s3.public_buckets", false);
        node.launch(1).await;
        assert_eq!(is_off(Person::without_token(&node, 1)).await, true);
    });
}

/// Catches: a user that the thief of a token adds, without a trace of the thief's address.
#[test]
fn changes_are_logged_with_the_address_of_their_sender() {
    simulate(async |world| {
        let (cluster, _) = node_with_bucket(world.nodes(3)).await;
        let root = User { name: "root".into(), role: UserRole::Admin, prefixes: Vec::new() };
        let secret = cluster.client().admin().add_user(&root).await.unwrap().reveal();
        let lines = |text: &str| -> Vec<String> {
            world
                .log()
                .lines()
                .filter(|line| line.contains("kvnode::audit") && line.contains(text))
                .map(String::from)
                .collect()
        };
        Person::with_token(&cluster, 1, &token(9)).get("/?users").await;
        let refusal = lines("HTTP.GET").remove(0);
        let host = refusal
            .split(' ')
            .find(|field| field.starts_with("address="))
            .unwrap()
            .split(':')
            .next()
            .unwrap();
        for id in 1..=3 {
            let person = Person::with_token(&cluster, id, &secret);
            let name = format!("thief{id}");
            let new = json!({ "name": name, "token": token(id as u8), "role": "read", "prefixes": [] });
            person.post("/?add-user", new).await.ok();
            person.post("/?remove-user", json!({ "name": name })).await.ok();
            person.set(json!({ "quota_bytes": id << 30 })).await.ok();
            question(&person.post("/?remove-user", json!({ "name": "root" })).await);
        }
        for request in [r#"HTTP.add-user \"thief"#, "HTTP.remove-user", r#"HTTP.set-bucket \"shop\""#] {
            let lines = lines(request);
            let is_whole =
                |line: &String| [host, r#"user="root""#, "done"].iter().all(|text| line.contains(text));
            assert!(lines.len() == 3 && lines.iter().all(is_whole), "{request}: {lines:#?}");
        }
    });
}

/// Catches: a marker that the settings of its new bucket lock, or refuse.
#[test]
fn new_bucket_with_a_lock_and_a_quota_can_be_deleted() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        let retention = json!({ "mode": "compliance", "days": 9 });
        let body = json!({ "keep_versions": 1, "object_lock": true, "default_retention": retention, "quota_bytes": 0 });
        Person::without_token(&node, 1).post("/new/?create-bucket", body).await.ok();
        s3.ask("DELETE /new").await.ok();
        assert_eq!(s3.ask("GET /").await.fields("Name"), ["shop"]);
    });
}

/// Catches: object lock for a bucket that only has the wanted name; a part of a refused request that takes effect.
#[test]
fn wrong_requests_change_nothing() {
    simulate(async |world| {
        let (node, _) = node_with_bucket(world.nodes(1)).await;
        let client = node.client();
        let person = Person::without_token(&node, 1);
        let new_user = |field: &str, value: Value| {
            let mut user = json!({ "name": "ann", "token": token(1), "role": "write", "prefixes": [], "objects_only": true });
            user[field] = value;
            user
        };
        for (path, body, status) in [
            ("/shop/?create-bucket", json!({ "keep_versions": "forever", "object_lock": true }), 412),
            ("/Shop/?create-bucket", json!({}), 400),
            ("/new?create-bucket", json!({}), 400),
            ("/new/?create-bucket", json!({ "object_lock": true }), 400),
            ("/new/?set-bucket", json!({ "public": "*" }), 404),
            ("/shop/a?set-bucket", json!({ "public": "*" }), 400),
            ("/shop/?set-bucket", json!({ "public": "*", "expire": "a/" }), 400),
            ("/shop/?set-bucket", json!({ "public": "a" }), 400),
            ("/shop/?set-bucket", json!({ "expire": "", "days": 1 }), 400),
            ("/shop/?set-bucket", json!({ "public": "shop/a/" }), 409),
            ("/?add-user", json!({ "name": "a", "token": token(9), "grants": [{ "role": "read" }] }), 400),
            (
                "/?add-user",
                json!({ "name": "a", "token": token(9), "role": "read", "prefixes": [{ "key": "shop" }] }),
                400,
            ),
            ("/shop/?set-bucket", json!({ "public": "*", "quota": 1 }), 400),
            ("/shop/?set-bucket", json!({ "keep_versions": 0 }), 400),
            ("/shop/?set-bucket", json!({ "expire": "*", "days": 0 }), 400),
            ("/shop/?set-bucket", json!({ "private": "a/" }), 404),
            ("/shop/?set-bucket", json!({ "public": "a".repeat(128 << 10) }), 413),
            ("/shop/?set-bucket", json!("text"), 400),
            ("/?add-user", new_user("token", "password".into()), 400),
            ("/?add-user", new_user("prefixes", Value::Null), 400),
            ("/?add-user", new_user("prefixes", json!([{ "key": "" }])), 400),
            ("/?add-user", new_user("bypass_governance", true.into()), 400),
            ("/?add-user", new_user("role", "admin".into()), 400),
            ("/?rotate-user", json!({ "name": "ann", "token": token(1) }), 404),
            ("/?set-user", json!({ "name": "ann", "role": "read" }), 404),
            ("/?remove-user", json!({ "name": "ann" }), 404),
        ] {
            let answer = person.post(path, body).await;
            assert_eq!(answer.status, status, "{path}: {}", answer.text());
        }
        assert_eq!(person.get("/?buckets").await.json(), json!({ "buckets": [] }));
        assert_eq!((client.exists("new/").await, client.admin().users().await), (Ok(false), Ok(Vec::new())));
    });
}

/// Catches: a web page that adds itself as administrator of a node without tokens, or opens a bucket.
#[test]
fn other_sites_change_nothing_without_a_token() {
    simulate(async |world| {
        let (node, _) = node_with_bucket(world.nodes(1).setting("web.origins", "https://app.example")).await;
        let http = node.http(1);
        let root = json!({ "name": "root", "token": token(1), "role": "admin", "prefixes": [] });
        for (request, body) in
            [("POST /?add-user", root), ("POST /shop/?set-bucket", json!({ "public": "*" }))]
        {
            for (headers, status) in [
                (vec![JSON, ("origin", "https://other.example")], 403),
                (vec![JSON, ("origin", "https://app.example")], 403),
                (vec![JSON, ("origin", "null")], 403),
                (vec![JSON, ("sec-fetch-site", "same-site")], 403),
                (vec![JSON, ("host", "other.example")], 421),
                (vec![("content-type", "text/plain")], 415),
            ] {
                assert_eq!(
                    http.send(request, &headers, body.to_string()).await.status,
                    status,
                    "{headers:?}"
                );
            }
        }
        assert_eq!(node.client().admin().users().await, Ok(Vec::new()));
        assert_eq!(settings(&node.client(), "shop").await, BucketSettings::default());
    });
}

/// Catches: a right that only these routes give; the password of the first start as the token of an administrator.
#[test]
fn routes_give_no_further_right() {
    simulate(async |world| {
        let nodes = world.nodes(1).setting("require_tokens", false);
        let (node, _) =
            node_with_bucket(nodes.setting("s3.access_key", "app").setting("s3.secret_key", "password"))
                .await;
        let client = node.client();
        let admin = client.admin();
        wait()
            .until(async || node.s3(1).as_user("app", "password").ask("GET /").await.status, |it| *it == 200)
            .await;
        change(&client, BucketChange::Quota(Some(1 << 30))).await;
        let all_keys = |name: &str, role| User { name: name.into(), role, prefixes: Vec::new() };
        let limited = [
            ("reader", admin.add_s3_user(&all_keys("reader", UserRole::Read)).await),
            ("objects", admin.add_with_new_token(&all_keys("objects", UserRole::Write), OBJECTS_ONLY).await),
            ("part", admin.add_s3_user(&user("part", UserRole::Write, "shop/img/")).await),
            ("other", admin.add_s3_user(&user("other", UserRole::Write, "other/")).await),
        ];
        let owner = admin.add_s3_user(&user("owner", UserRole::Write, "shop/")).await.unwrap().reveal();
        let state = async || (settings(&client, "shop").await, admin.users().await);
        let before = state().await;
        let both =
            |name, token: &str| [Person::with_token(&node, 1, token), Person::with_key(&node, name, token)];
        let is_no_administrator = async |person: &Person| {
            assert_eq!(person.get("/?users").await.status, 403);
            for (path, body) in [
                ("/shop/?set-bucket", json!({ "no_quota": true })),
                ("/shop/?set-bucket", json!({ "retention_max_days": 9 })),
                ("/new/?create-bucket", json!({ "quota_bytes": 9 })),
                (
                    "/?add-user",
                    json!({ "name": "new", "token": token(1), "role": "read", "prefixes": [{ "key": "shop/img/" }] }),
                ),
                ("/?set-user", json!({ "name": "reader", "role": "write", "yes": true })),
                ("/?rotate-user", json!({ "name": "owner", "token": token(1) })),
                ("/?remove-user", json!({ "name": "owner", "yes": true })),
            ] {
                let answer = person.post(path, body).await;
                assert_eq!(answer.status, 403, "{path}: {}", answer.text());
            }
        };
        for (name, token) in limited {
            for person in both(name, &token.unwrap().reveal()) {
                is_no_administrator(&person).await;
                for body in [
                    json!({ "public": "img/" }),
                    json!({ "keep_versions": 1 }),
                    json!({ "allow_acls": true }),
                    json!({ "block_public": true }),
                    json!({ "expire": "img/", "days": 1 }),
                ] {
                    assert_eq!(person.set(body.clone()).await.status, 403, "{name}");
                    assert_eq!(person.post("/new/?create-bucket", body).await.status, 403, "{name}");
                }
                let may_read = ["reader", "objects"].contains(&name);
                assert_eq!(person.get("/shop/?settings").await.status, if may_read { 200 } else { 403 });
                if name != "objects" {
                    assert_eq!(person.post("/new/?create-bucket", json!({})).await.status, 403, "{name}");
                }
            }
        }
        let [by_token, by_key] = both("owner", &owner);
        let writers = [by_token, by_key, Person::with_key(&node, "app", "password")];
        for person in &writers {
            is_no_administrator(person).await;
        }
        assert_eq!((state().await, client.exists("new/").await), (before, Ok(false)));
        assert!(
            world
                .log()
                .lines()
                .any(|line| line.contains(r#"access denied user="reader""#) && line.contains("HTTP.POST"))
        );

        for (number, person) in writers.iter().enumerate() {
            let prefix = format!("{number}/");
            let answer = person
                .set(json!({ "public": prefix, "expire": prefix, "days": 9, "keep_versions": "forever" }))
                .await
                .ok();
            let quota = &person.get("/shop/?settings").await.ok().json()["bucket"]["quota_bytes"];
            assert_eq!(quota.is_null(), matches!(person, Person::Signer(_)));
            assert!(!answer.text().contains("owner"), "{}", answer.text());
        }
        assert_eq!(settings(&client, "shop").await.lifecycle.len(), 3);
    });
}

/// Catches: a token in an answer or in the log; a change of users without its line; the loss of the last administrator.
#[test]
fn administrator_manages_users_through_a_follower() {
    simulate(async |world| {
        let (cluster, _) = node_with_bucket(world.nodes(3)).await;
        let follower = next_node(cluster.leader().await);
        let root = json!({ "name": "root", "token": token(1), "role": "admin", "prefixes": [] });
        Person::without_token(&cluster, follower).post("/?add-user", root).await.ok();
        let root = Person::with_token(&cluster, follower, &token(1));
        let ann = json!({ "name": "ann", "token": token(2), "role": "write", "prefixes": [{ "key": "shop*" }], "s3": true });
        let mut answers = vec![root.post("/?add-user", ann).await.ok()];
        answers.push(root.post("/?set-user", json!({ "name": "ann", "objects_only": true })).await.ok());
        answers.push(root.post("/?rotate-user", json!({ "name": "ann", "token": token(3) })).await.ok());
        answers.push(root.get("/?users").await.ok());
        let listed = json!({ "name": "ann", "role": "write", "prefixes": [{ "key": "shop" }], "bypass_governance": false, "objects_only": true,
            "grants": [{ "role": "write", "prefix": { "key": "shop" } }], "expires_at": null });
        assert_eq!(answers[3].json()["users"][0], listed);
        cluster.s3(follower).as_user("ann", &token(3)).ask("GET /shop").await.ok();

        let demotion = json!({ "name": "root", "prefixes": [{ "key": "shop/" }] });
        for (path, body) in [("/?set-user", demotion), ("/?remove-user", json!({ "name": "root" }))] {
            assert!(question(&root.post(path, body).await)["last_administrator"].is_string());
        }
        root.post("/?remove-user", json!({ "name": "ann" })).await.ok();
        root.post("/?remove-user", json!({ "name": "root", "yes": true })).await.ok();
        let log = world.log();
        for call in ["AddUser", "ChangeUser", "RotateUser", "RemoveUser"] {
            assert!(
                log.lines().any(|line| line.contains(r#"admin request user="root""#) && line.contains(call)),
                "{call}"
            );
        }
        for text in answers.iter().map(HttpAnswer::text).chain([&*log]) {
            assert!((1..=3).all(|number| !text.contains(&token(number)[7..])));
        }
    });
}
