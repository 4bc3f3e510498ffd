//! The status page in a real browser. Needs `chromium`; without it, the test says that it is skipped.

use kv_tests::{Cluster, NO_NODE, files, kvadmin, next_node, programs};

use super::{noise, status_when};
use crate::chromium::Browser;

/// Shows the page on each screen. Checks that a slider is reached and moved by keyboard, that there is no error, and that all
/// requests go to `url`.
fn inspect(browser: &mut Browser, name: &str, url: &str, text: &str, slider: &str) {
    browser.value_of("document.body.textContent = ''");
    browser.events.clear();
    browser.open(url);
    browser.wait_for(text);
    browser.check_screens(name);
    assert!((0..12).any(|_| {
        browser.press("Tab", 9);
        browser.value_of("document.activeElement.id") == slider
    }));
    let before = browser.value_of("document.activeElement.ariaValueText");
    browser.press("ArrowLeft", 37);
    assert_ne!(browser.value_of("document.activeElement.ariaValueText"), before);
    for event in &browser.events {
        let method = event["method"].as_str().unwrap_or_default();
        assert!(
            !["Runtime.exceptionThrown", "Runtime.consoleAPICalled", "Log.entryAdded"].contains(&method),
            "{event}"
        );
    }
    assert!(browser.requested().all(|asked| asked.starts_with(url) || asked.starts_with("data:")));
}

/// Catches: a page that scrolls sideways, needs a pointer, loads from elsewhere, fails on a missing figure, or looks
/// healthy while its node is dead; a legend without colours; a lost node without a next step.
#[tokio::test(flavor = "multi_thread")]
async fn page_and_report_can_be_read_on_any_screen() {
    let dir = tempfile::tempdir().unwrap();
    let Some(mut browser) = Browser::start(&dir.path().join("profile")) else { return };
    let cluster = Cluster::new(dir.path(), &programs().kvnode).setting("engine.keep_versions", 20);
    let mut cluster = cluster
        .setting("engine.segment_bytes_min", "1MiB")
        .setting("engine.segment_bytes_max", "4MiB")
        .start();
    let client = cluster.client();
    for number in 0..120 {
        client.put(format!("secret/{}", number % 50), noise(400_000 + number)).await.unwrap();
        client.get("secret/0").await.unwrap();
    }
    // The leader is chosen after the first samples, because an earlier election leaves no mark.
    for node in cluster.nodes.values() {
        status_when(node, |now| now.load.reads_per_s.len() > 2);
    }
    let leader = cluster.leader().await;
    let viewed = next_node(leader);
    cluster.nodes[&viewed].kvadmin(["flush"]).expect_code(0);
    let url = format!("http://{}/", cluster.nodes[&viewed].http);
    inspect(&mut browser, "healthy", &url, "Nothing is wrong.", "time");
    browser.wait_for("3 of 3 voters answer. The cluster keeps working if one fails.");
    browser.wait_for("50 keys · Browse the data");
    let link = browser.value_of("document.querySelector('#keys a').href");
    assert_eq!(link, format!("http://{}/?browse", cluster.nodes[&viewed].listen));
    let lines = "['#segments', '#marks'].map(id => getComputedStyle(document.querySelector(`${id} .open`)).borderBottom)";
    let lines = browser.value_of(lines);
    assert!(lines[0].is_string() && lines[0] == lines[1], "the legend lacks the colour: {lines}");
    cluster.kill(leader);
    browser.wait_for("Dashed lines: node");
    inspect(&mut browser, "lost", &url, "If one more fails, writes stop.", "time");
    browser.wait_for("start it, or check");
    browser.wait_for("its 50 keys");
    let (data, report) = (cluster.data_dir(viewed), dir.path().join("report.html"));
    let write_report = || {
        kvadmin(
            NO_NODE,
            [
                "report".as_ref(),
                "--data-dir".as_ref(),
                data.as_os_str(),
                "--out".as_ref(),
                report.as_os_str(),
            ],
        )
    };
    write_report().fails_with_code(1, &["is in use"]);
    cluster.terminate();
    browser.wait_for("The node does not answer");
    write_report().expect_code(0);
    assert!(!String::from_utf8(files::read(&report)).unwrap().contains("secret"));
    inspect(&mut browser, "report", &format!("file://{}", report.display()), "19 live", "state");
    browser.wait_for("values in use: ");
}

/// Catches: a green "Nothing is wrong" on the page of a stopped node.
#[test]
fn old_figures_look_old() {
    let dir = tempfile::tempdir().unwrap();
    let Some(mut browser) = Browser::start(&dir.path().join("profile")) else { return };
    let node = kv_tests::Node::start(&dir.path().join("data"));
    browser.open(&format!("http://{}/", node.http));
    browser.wait_for("Nothing is wrong.");
    node.kill();
    browser.value_of("refresh()");
    browser.wait_for("The node does not answer");
    assert_eq!(browser.value_of("document.body.innerText.includes('Nothing is wrong')"), false);
    assert_eq!(browser.value_of("getComputedStyle($('health')).filter"), "grayscale(1)");
    assert_eq!(browser.value_of("$('icon').href.includes('gray')"), true);
    browser.check_screens("stopped");
}
