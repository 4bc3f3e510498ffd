//! The metrics are right. Alert rules, dashboard and runbook match the programs.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::net::TcpStream;
use std::time::Duration;

use kv_client::Error;
use kv_tests::{Launch, Node, metric, wait};

pub(crate) const RULES: &str = include_str!("../../../deploy/prometheus/alerts.yaml");
const DASHBOARD: &str = include_str!("../../../deploy/grafana/dashboard.json");
const RUNBOOK: &str = include_str!("../../../docs/runbook.md");

/// Returns all names of metrics in a text.
pub(crate) fn metrics(text: &str) -> BTreeSet<String> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    words.filter(|word| word.starts_with("kvnode_")).map(str::to_owned).collect()
}

/// Catches: requests that are missing in the metrics, or counted with another outcome.
#[tokio::test(flavor = "multi_thread")]
async fn metrics_show_what_clients_did() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("data"));
    // Without `raw`, a get may need several requests, because the client joins values that are stored in
    // parts.
    let client = node.client().raw();
    for key in ["a", "b", "c"] {
        client.put(key, vec![5u8; 10_000]).await.unwrap();
    }
    assert!(client.get("a").await.unwrap().is_some());
    assert!(client.get("none").await.unwrap().is_none());
    let refused = client.put("\0kv/reserved", "value").await.unwrap_err();
    assert!(matches!(refused, Error::Invalid(_)), "{refused}");
    node.kvadmin(["compact"]).expect_code(0);

    let (status, page) = node.http_get("/metrics");
    assert_eq!(status, 200);
    let requests = |service: &str, method: &str, outcome: &str| {
        let labels = format!("service=\"{service}\",method=\"{method}\",outcome=\"{outcome}\"");
        metric(&page, &format!("kvnode_request_seconds_count{{{labels}}}"))
    };
    assert_eq!(requests("kv", "write", "ok"), 3.0);
    assert_eq!(requests("kv", "get", "ok"), 2.0);
    assert_eq!(requests("kv", "write", "invalid"), 1.0);
    assert_eq!(requests("admin", "compact", "ok"), 1.0);
    assert!(metric(&page, "kvnode_received_bytes_total{service=\"kv\"}") > 30_000.0);
    assert!(metric(&page, "kvnode_sent_bytes_total{service=\"kv\"}") > 10_000.0);
    assert_eq!(metric(&page, "kvnode_requests_in_progress{service=\"kv\"}"), 0.0);

    // Each put waited for a sync of its own.
    assert!(metric(&page, "kvnode_log_sync_seconds_count") >= 3.0);
    assert!(metric(&page, "kvnode_log_sync_seconds_sum") > 0.0);
    assert!(metric(&page, "kvnode_log_group_bytes_count") >= 3.0);
    assert_eq!(metric(&page, "kvnode_raft_is_leader"), 1.0);
    assert_eq!(metric(&page, "kvnode_raft_leader_id"), 1.0);
    assert!(metric(&page, "kvnode_raft_leader_changes_total") >= 1.0);
    assert!(metric(&page, "kvnode_raft_commit_index") >= 3.0);
    assert!(metric(&page, "kvnode_connections{kind=\"clients\"}") >= 1.0);
    assert_eq!(metric(&page, "kvnode_connections{kind=\"http\"}"), 1.0);
    assert!(metric(&page, "kvnode_connections_accepted_total{kind=\"admin\"}") >= 1.0);
    assert!(metric(&page, "process_resident_memory_bytes") > 1e6);
    assert!(metric(&page, "kvnode_heap_bytes") > 1e5);
    assert!(metric(&page, "kvnode_buffer_bytes{kind=\"log_tail\"}") > 0.0);
    assert!(metric(&page, "process_open_fds") < metric(&page, "process_max_fds"));
    assert!(metric(&page, "process_start_time_seconds") > 1.6e9);
    node.terminate().expect_code(0);
}

/// Catches: a renamed metric, after which an alert never fires and a panel stays empty.
#[tokio::test(flavor = "multi_thread")]
async fn rules_and_dashboard_use_only_metrics_that_a_node_has() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = crate::value_disks::cluster_with_disks(dir.path()).start();
    cluster.client().put("key", "value").await.unwrap();
    let node = &cluster.nodes[&cluster.leader().await];
    kv_tests::s3::S3Client::new(&node.listen).ask("GET /").await.ok();
    for (file, text) in [("alerts.yaml", RULES), ("dashboard.json", DASHBOARD)] {
        let used = metrics(text);
        assert!(!used.is_empty(), "{file} uses no metrics");
        // The figures are some seconds old, and ratios are left out until there is something to divide.
        let unknown = async || &used - &metrics(&node.http_get("/metrics").1);
        wait().within(Duration::from_secs(20)).until(unknown, |names| names.is_empty()).await;
    }
    cluster.terminate();
}

/// Catches: a problem that pages nobody, or for which the runbook has no advice; a rule for one that no node reports.
#[test]
fn each_kind_of_problem_has_its_metric_alert_and_entry_in_the_runbook() {
    let in_metrics = BTreeSet::from_iter(kv_replica::metrics::PROBLEM_KINDS.iter().copied());
    let mut in_rules = BTreeSet::new();
    for alert in RULES.split("- alert: ").skip(1) {
        let name = alert.lines().next().unwrap();
        let entry = RUNBOOK.split("\n## ").find(|entry| entry.lines().next() == Some(name)).unwrap();
        let selectors = alert.split("kvnode_problem{kind=").skip(1).filter_map(|rest| rest.split('"').nth(1));
        for kind in selectors.flat_map(|kinds| kinds.split('|')) {
            assert!(entry.contains(&format!("`{kind}`")), "the runbook does not name {kind} under {name}");
            in_rules.insert(kind);
        }
    }
    assert_eq!(in_rules, in_metrics);
}

/// Catches: a new alert that the runbook does not describe.
#[test]
fn each_alert_links_to_its_heading_in_the_runbook() {
    let alerts: Vec<_> = RULES.split("- alert: ").skip(1).collect();
    assert_eq!(alerts.len(), RUNBOOK.matches("\n## Kvnode").count(), "alerts, and headings of the runbook");
    for alert in alerts {
        let name = alert.lines().next().unwrap();
        assert!(RUNBOOK.contains(&format!("\n## {name}\n")), "docs/runbook.md has no heading {name}");
        let link = format!("runbook_url: docs/runbook.md#{}\n", name.to_lowercase());
        assert!(alert.contains(&link), "{name} has no {link}");
    }
}

/// Sends a request to the monitoring port, and returns the whole answer. `head` ends with a header.
fn ask(node: &Node, head: &str) -> String {
    let mut socket = TcpStream::connect(&node.http).unwrap();
    socket.write_all(format!("{head}\r\nconnection: close\r\n\r\n").as_bytes()).unwrap();
    std::io::read_to_string(socket).unwrap()
}

/// Catches: a web site that points its name to a node, and reads its status; monitoring that needs a known name.
#[test]
fn only_browsers_need_a_known_name() {
    let dir = tempfile::tempdir().unwrap();
    let node = Launch::new(dir.path()).setting("web.hosts", "kv.example").start();
    let statuses = |host: &str, header: &str| {
        let status =
            |path| ask(&node, &format!("GET {path} HTTP/1.1\r\nhost: {host}\r\n{header}"))[9..12].to_owned();
        ["/", "/status.json", "/metrics", "/livez"].map(status)
    };
    for browser in
        ["user-agent: Mozilla/5.0 Gecko/20100101", "accept-language: *", "sec-fetch-site: same-origin"]
    {
        assert_eq!(statuses("other.example:7480", browser), ["421", "421", "421", "200"], "{browser}");
        for host in ["kv.example:7480", "localhost", "10.0.0.1:7480", "[::1]:7480"] {
            assert_eq!(statuses(host, browser), ["200"; 4], "{host}");
        }
    }
    for program in ["user-agent: Prometheus/3.0", "accept-language: *\r\nsec-fetch-mode: cors"] {
        assert_eq!(statuses("other.example:7480", program), ["200"; 4], "{program}");
    }
}

/// Catches: an answer that lets a missing key look like a mistake in its name, instead of one in the port.
#[test]
fn request_for_a_key_is_told_the_client_port() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let advice = format!("keys are on the client port, {} ", node.listen.rsplit_once(':').unwrap().1);
    for (head, status) in [
        ("GET /photos/cat.jpg HTTP/1.1\r\nhost: h", "404"),
        ("PUT /photos/cat.jpg HTTP/1.1\r\nhost: h\r\ncontent-length: 9\r\nexpect: 100-continue", "413"),
    ] {
        let answer = ask(&node, head);
        assert!(&answer[9..12] == status && answer.contains(&advice), "{answer}");
    }
}
