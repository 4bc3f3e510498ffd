//! Each route of HTTP and S3 while a group is down, or has no majority.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures::TryStreamExt as _;
use futures::future::join_all;
use kv_api::ranges::{GroupId, KeySpan};
use kv_client::{Batch, Client, Item, Scan};
use kv_simulator::{World, simulate};
use kv_tests::files;
use kv_tests::http::HttpClient;
use kv_tests::s3::S3Client;

use super::Groups;

/// Time within which each request must be answered. A request that waits for two deadlines of 10 s exceeds it.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(19);
/// The same for a request of a healthy group. One that waits for the end of another request exceeds it.
const HEALTHY_TIME_MAX: Duration = Duration::from_secs(8);
/// Length of a body that takes shared memory.
const LONG_BYTES: usize = 600 << 10;

/// Name of the route in the gateway, request, and one header. `B` stands for the bucket, and `ID` for an upload of `B/k`.
type Route = (&'static str, &'static str, &'static str);

const HTTP_ROUTES: [Route; 17] = [
    ("Manage", "GET /B/?settings", ""),
    ("Get", "GET /B/k", ""),
    ("Get", "HEAD /B/k", ""),
    ("Put", "PUT /B/k", ""),
    ("Put", "PUT /B/long", ""),
    ("Touch", "PUT /B/k?touch&ttl=1h", ""),
    ("Delete", "DELETE /B/k", ""),
    ("List", "GET /B/?list", ""),
    ("List", "GET /B/?list&delimiter=/", ""),
    ("Ask", "GET /B/k?stat", ""),
    ("Ask", "GET /B/?usage", ""),
    ("GetVersion", "GET /B/k?versionId=null", ""),
    ("RestoreVersion", "PUT /B/k?restore&versionId=null", ""),
    ("ListVersions", "GET /B/?versions", ""),
    ("Watch", "GET /B/?watch", ""),
    ("Batch", "POST /?batch", "content-type: application/json"),
    ("Batch", "POST /?batch", "content-type: application/json; long"),
];

const S3_ROUTES: [Route; 40] = [
    ("GetObjectAttributes", "GET /B/k?attributes", "x-amz-object-attributes: ETag"),
    ("GetObjectAcl", "GET /B/k?acl", ""),
    ("GetObjectTagging", "GET /B/k?tagging", ""),
    ("PutObjectAcl", "PUT /B/k?acl", "x-amz-acl: private"),
    ("PutObjectTagging", "PUT /B/k?tagging", ""),
    ("DeleteObjectTagging", "DELETE /B/k?tagging", ""),
    ("GetObjectRetention", "GET /B/k?retention", ""),
    ("PutObjectRetention", "PUT /B/k?retention", ""),
    ("GetObjectLegalHold", "GET /B/k?legal-hold", ""),
    ("PutObjectLegalHold", "PUT /B/k?legal-hold", ""),
    ("PostObject", "POST /B", "content-type: multipart/form-data; boundary=BOUNDARY"),
    ("ListParts", "GET /B/k?uploadId=ID", ""),
    ("GetObject", "GET /B/k", ""),
    ("HeadObject", "HEAD /B/k", ""),
    ("UploadPartCopy", "PUT /B/k?uploadId=ID&partNumber=2", "x-amz-copy-source: B/k"),
    ("UploadPart", "PUT /B/k?uploadId=ID&partNumber=3", ""),
    ("CopyObject", "PUT /B/copy", "x-amz-copy-source: B/k"),
    ("PutObject", "PUT /B/k", ""),
    ("PutObject", "PUT /B/long", ""),
    ("AbortMultipartUpload", "DELETE /B/k?uploadId=ID", ""),
    ("DeleteObject", "DELETE /B/k", ""),
    ("CreateMultipartUpload", "POST /B/k?uploads", ""),
    ("CompleteMultipartUpload", "POST /B/k?uploadId=ID", ""),
    ("GetSetting", "GET /B?location", ""),
    ("GetSetting", "GET /B?versioning", ""),
    ("GetSetting", "GET /B?acl", ""),
    ("GetSetting", "GET /B?tagging", ""),
    ("PutSetting", "PUT /B?tagging", ""),
    ("DeleteSetting", "DELETE /B?tagging", ""),
    ("ListenBucketNotification", "GET /B?events=s3%3AObjectCreated%3APut", ""),
    ("ListMultipartUploads", "GET /B?uploads", ""),
    ("ListObjectVersions", "GET /B?versions", ""),
    ("ListObjectsV2", "GET /B?list-type=2", ""),
    ("ListObjects", "GET /B", ""),
    ("HeadBucket", "HEAD /B", ""),
    ("CreateBucket", "PUT /B", ""),
    ("DeleteBucket", "DELETE /B", ""),
    ("DeleteObjects", "POST /B?delete", ""),
    ("DeleteObjects", "POST /B?delete", "x-note: long"),
    ("ListBuckets", "GET /", ""),
];

/// Bucket with the object `k`, and an upload of it that has one part.
struct Bucket {
    name: &'static str,
    upload: String,
    part_etag: String,
}

/// Answer to a route.
#[derive(Debug)]
struct Outcome {
    route: Route,
    /// 0: no answer.
    status: u16,
    time: Duration,
}

impl Bucket {
    async fn create(s3: &S3Client, name: &'static str) -> Self {
        s3.ask(&format!("PUT /{name}")).await.ok();
        s3.send(&format!("PUT /{name}/k"), &[], "old").await.ok();
        let upload = s3.ask(&format!("POST /{name}/k?uploads")).await.ok().fields("UploadId")[0].to_owned();
        let part = s3.send(&format!("PUT /{name}/k?uploadId={upload}&partNumber=1"), &[], "part").await;
        Self { name, upload, part_etag: part.ok().etag() }
    }

    fn body(&self, (name, request, header): Route) -> String {
        let text = match name {
            "Put" | "PutObject" | "UploadPart" => "new".into(),
            "Batch" => format!(r#"{{"ops": [{{"put": "{}/k", "value": "new"}}]}}"#, self.name),
            "DeleteObjects" => "<Delete><Object><Key>k</Key></Object></Delete>".into(),
            "PutObjectTagging" | "PutSetting" => "<Tagging><TagSet/></Tagging>".into(),
            "PutObjectRetention" => "<Retention/>".into(),
            "PutObjectLegalHold" => "<LegalHold><Status>ON</Status></LegalHold>".into(),
            "CompleteMultipartUpload" => format!(
                "<{name}><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part></{name}>",
                self.part_etag
            ),
            _ => String::new(),
        };
        text + &" ".repeat(if request.ends_with("long") || header.ends_with("long") { LONG_BYTES } else { 0 })
    }

    /// Sends one request. Its client leaves after `patience`.
    async fn send(&self, node: &HttpClient, route: Route, patience: Duration) -> Outcome {
        let request = route.1.replace("/B", &format!("/{}", self.name)).replace("ID", &self.upload);
        let header = route.2.replace("B/", &format!("{}/", self.name));
        let headers = Vec::from_iter(header.split_once(": "));
        let body = self.body(route);
        let began = Instant::now();
        let http = node.clone().with_deadline(patience);
        let answer = if route.0 == "PostObject" {
            let conditions = format!(r#"{{"bucket": "{}"}}, {{"key": "k"}}"#, self.name);
            let form = S3Client::from(http.clone()).form(&conditions, &[("key", "k")], b"new");
            http.try_send(&request, &headers, form).await
        } else if S3_ROUTES.contains(&route) {
            S3Client::from(http).try_send(&request, &headers, body).await
        } else {
            http.try_send(&request, &headers, body).await
        };
        let status = answer.map_or(0, |answer| answer.status);
        Outcome { route, status, time: began.elapsed() }
    }

    async fn send_all(&self, node: &HttpClient, patience: Duration) -> Vec<Outcome> {
        join_all(HTTP_ROUTES.into_iter().chain(S3_ROUTES).map(|route| self.send(node, route, patience))).await
    }
}

/// Returns the first word of each line with this indentation in a block of a source file of the gateway.
/// The routes of bucket settings have the name of the handler that they share.
fn names_in(file: &str, start: &str, indentation: &str) -> BTreeSet<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../node/gateway/src").join(file);
    let text = String::from_utf8(files::read(&path)).unwrap();
    let block = text.split_once(start).unwrap().1.split_once("\n}").unwrap().0;
    let lines = block.lines().filter_map(|line| line.strip_prefix(indentation));
    let names = lines.filter(|line| line.starts_with(char::is_uppercase));
    let handlers = names
        .map(|line| line.split_once(" as ").filter(|_| line.contains("Setting(")).map_or(line, |it| it.1));
    handlers.map(|line| line.chars().take_while(char::is_ascii_alphanumeric).collect()).collect()
}

/// Catches: a new route that the tests of this file do not send.
#[test]
fn all_routes_of_the_gateway_are_listed() {
    let listed = |routes: &[Route]| routes.iter().map(|route| route.0.to_owned()).collect::<BTreeSet<_>>();
    assert_eq!(listed(&HTTP_ROUTES), names_in("request.rs", "enum Action {", "    "));
    assert_eq!(listed(&S3_ROUTES), names_in("s3/request.rs", "static ROUTES", "        "));
}

/// Catches: a handler with a lock, a channel or a budget of its own. Its waits need a deadline, and a row in `docs/dev/limits.md`.
#[test]
fn handlers_wait_only_for_their_client_and_their_answer_memory() {
    let allowed = [
        "body/group_check.rs",
        "body/md5_lanes.rs",
        "body/mod.rs",
        "connection/answer_memory.rs",
        "connection/mod.rs",
        "connection/pacing.rs",
        "native/mod.rs",
        "resources.rs",
        "s3/mod.rs",
        "s3/notifications/listener.rs",
        "webhooks/delivery.rs",
        "webhooks/outlet.rs",
    ];
    let gateway = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../node/gateway/src");
    let may_wait = |path: &PathBuf| {
        let text = String::from_utf8(files::read(path)).unwrap();
        ["tokio::sync", "futures::channel", "transport::budget", "ByteBudget"]
            .iter()
            .any(|name| text.contains(name))
    };
    let sources =
        files::sources(&gateway).into_iter().filter(|path| !path.to_string_lossy().ends_with("tests.rs"));
    let found: BTreeSet<_> = sources.filter(may_wait).collect();
    assert_eq!(found, allowed.iter().map(|file| gateway.join(file)).collect());
}

/// Starts groups with so many nodes, and little memory. Each prefix goes to its group.
async fn start(world: &World, nodes: &[usize], prefixes: &[(&str, GroupId)]) -> Groups {
    let prepare = |count: &usize| world.nodes(*count).setting("limits.in_flight_bytes_max", "8MiB");
    let groups = Groups::start(nodes.iter().map(prepare)).await;
    for (prefix, group) in prefixes {
        groups.allow(prefix, 0).await;
        groups.move_to(KeySpan::prefix(prefix.as_bytes()), *group).await;
    }
    groups
}

/// Sends requests that need shared memory, again and again.
async fn keep_using(bucket: &Bucket, node: &HttpClient) -> ! {
    let needs_memory = |(name, request, header): &Route| {
        name.starts_with("List") && !["ListBuckets", "ListenBucketNotification"].contains(name)
            || request.ends_with("long")
            || header.ends_with("long")
    };
    let mut rounds = tokio::time::interval(Duration::from_secs(2));
    loop {
        rounds.tick().await;
        for route in HTTP_ROUTES.into_iter().chain(S3_ROUTES).filter(needs_memory) {
            let outcome = bucket.send(node, route, HEALTHY_TIME_MAX).await;
            assert_eq!(outcome.status, 200, "a healthy group: {outcome:?}");
        }
    }
}

/// Catches: a wait without a deadline; a request that waits for several deadlines in a row; one that keeps shared memory
/// from healthy groups while it waits.
#[test]
fn each_route_is_answered_in_time_and_delays_no_healthy_group() {
    simulate(async |world| {
        let mut groups = start(&world, &[1, 1, 3], &[("down/", 2), ("half/down/", 2), ("lone/", 3)]).await;
        // Through a node that will be down: the others would remember the buckets.
        let s3 = groups.s3(2);
        let [down, half, lone, well] = ["down", "half", "lone", "well"].map(|name| Bucket::create(&s3, name));
        let (down, _, lone, well) = tokio::join!(down, half, lone, well);
        // Lists of these keys take shared memory.
        let keys = (0..400).map(|number| format!("well/{number:01000}"));
        groups.commit(keys.fold(Batch::new(), |batch, key| batch.put(key, ""))).await.unwrap();
        let leader = groups.cluster(3).leader().await;
        for id in groups.group(3).ids().into_iter().filter(|id| *id != leader) {
            groups.cluster(3).kill(id);
        }
        groups.cluster(2).kill_all();
        let gateway = &groups.http(1);
        let without_majority = groups.group(3).http(leader);

        let requests = [&down, &down, &down, &lone, &lone, &lone].map(|bucket| (bucket, gateway));
        let requests = requests.into_iter().chain([(&lone, &without_majority)]);
        let outcomes = join_all(requests.map(|(bucket, node)| bucket.send_all(node, ANSWER_TIME_MAX)));
        let entries =
            (0..999).map(|number| format!("<Object><Key>down/{number}</Key><ETag>a</ETag></Object>"));
        let document =
            format!("<Delete><Object><Key>k</Key></Object>{}</Delete>", entries.collect::<String>());
        let s3 = groups.s3(1).with_deadline(ANSWER_TIME_MAX);
        let browser = groups.http(1).with_deadline(ANSWER_TIME_MAX);
        let events = browser.send("GET /down/?watch", &[("accept", "text/event-stream")], "");
        let waiting = async { tokio::join!(outcomes, s3.send("POST /half?delete", &[], document), events) };
        let (outcomes, deletes, events) = tokio::select! {
            answers = waiting => answers,
            never = keep_using(&well, gateway) => never,
        };

        assert_eq!((deletes.fields("Deleted").len(), deletes.fields("Code")), (1, vec!["SlowDown"; 999]));
        assert_eq!(events.status, 503);
        let (of_down, of_lone) = outcomes.split_at(3);
        let needs_group = |outcome: &&Outcome| outcome.route.0 != "ListBuckets" || outcome.status != 200;
        let wrong = of_down.iter().flatten().filter(|outcome| outcome.status != 503);
        // A leader without a majority may still have put a write into its log.
        let wrong = wrong.chain(of_lone.iter().flatten().filter(|Outcome { route, status, .. }| {
            let may_have_happened = if S3_ROUTES.contains(route) { 500 } else { 504 };
            let is_read = route.1.starts_with("GET") || route.1.starts_with("HEAD");
            *status != 503 && (is_read || *status != may_have_happened)
        }));
        let wrong: Vec<_> = wrong
            .filter(needs_group)
            .map(|Outcome { route, status, time }| format!("{route:?}: {status}, {time:?}"))
            .collect();
        assert!(wrong.is_empty(), "{wrong:#?}");
    });
}

/// Catches: a list of buckets that fails although all names are known, or that lacks a bucket.
#[test]
fn buckets_are_listed_unless_a_silent_group_may_hide_one() {
    simulate(async |world| {
        let mut groups =
            start(&world, &[1, 1, 1], &[("down/", 2), ("gone/", 2), ("half/b", 2), ("x", 3)]).await;
        for key in ["all/a", "down/a", "down0/a", "half/a", "half/b", "half/c", "loose", "x1/a", "x2/a"] {
            groups.put(key, "").await.unwrap();
        }
        let s3 = groups.s3(1).with_deadline(ANSWER_TIME_MAX);
        let names = async |query: &str| s3.ask(&format!("GET /{query}")).await.ok().fields("Name").join(" ");
        assert_eq!(names("").await, "all down down0 half x1 x2");
        assert_eq!(names("?max-buckets=2").await, "all down");
        assert_eq!(names("?prefix=half%2F").await, "");
        groups.cluster(2).kill_all();
        assert_eq!(names("").await, "all down down0 gone half x1 x2");
        groups.cluster(3).kill_all();
        assert_eq!(s3.ask("GET /").await.status, 503);
        assert_eq!(names("?prefix=h").await, "half");
    });
}

/// Returns the keys of the bucket `down`, and the number of parts of each of its uploads.
async fn contents(client: &Client) -> (Vec<Item>, Vec<u32>) {
    let keys = client.scan(Scan::prefix("down/")).try_collect().await.unwrap();
    let uploads = client.uploads(Scan::prefix("down/")).await.unwrap();
    (keys, uploads.iter().map(|upload| upload.parts).collect())
}

/// Catches: a request that waits for its group after its client has left, and then deletes or replaces a newer object.
#[test]
fn request_whose_client_has_left_never_runs() {
    simulate(async |world| {
        let mut groups = start(&world, &[1, 1], &[("down/", 2)]).await;
        let down = Bucket::create(&groups.s3(1), "down").await;
        let before = contents(&groups).await;
        groups.cluster(2).kill_all();
        down.send_all(&groups.http(1), Duration::from_secs(1)).await;
        groups.cluster(2).launch_all().await;
        groups.get("down/k").await.unwrap();
        // A node that stops finishes the requests that it still has.
        groups.cluster(1).terminate(1).await;
        assert_eq!(contents(&groups.client_at(2)).await, before);
    });
}
