//! Old versions, deleted files, and folders at a past time.

use std::time::{SystemTime, UNIX_EPOCH};

use kv_tests::wait;

use super::Visit;

/// Catches: a folder that cannot be reached once all its files are deleted; a download of the wrong version.
#[tokio::test(flavor = "multi_thread")]
async fn person_finds_downloads_and_restores_a_deleted_file() {
    let prepare = [
        "put shop/kept 1",
        "bucket set shop --keep-versions 30d",
        "put shop/docs/a.txt first-draft --content-type text/plain",
        "put shop/docs/a.txt second",
        "delete shop/docs/a.txt",
    ];
    let Some(mut visit) = Visit::begin(&prepare) else { return };
    visit.sign_in(&visit.ann.clone());
    visit.browser.wait_for("Keeps old versions");
    for text in ["shop/", "Deleted files", "docs/"] {
        visit.choose(text);
    }
    visit.browser.wait_for("a.txt");
    visit.browser.check_screens("deleted");
    visit.choose("a.txt");
    visit.browser.wait_for("This key is deleted.");
    visit.choose("Download");
    assert_eq!(visit.saved("a.txt"), b"first-draft");
    visit.choose("Restore");
    visit.browser.wait_for("becomes the current value");
    visit.choose("Restore");
    visit.browser.wait_for("first-draft");
    visit.browser.wait_for("text/plain");
    visit.browser.check_screens("versions");
    visit.go_to("#deleted=shop/docs/");
    visit.browser.wait_for("No deleted file");
    visit.end();
}

/// Catches: a download or a restore of today's value; a restore that deletes a later file.
/// Also a restore that copies an unchanged file, trusts a checksum, or leaves out a folder whose files are all deleted.
#[tokio::test(flavor = "multi_thread")]
async fn person_looks_at_a_past_time_and_restores_from_there() {
    let prepare = [
        "put shop/same.txt same",
        "put shop/price.txt before-versions",
        "bucket set shop --keep-versions 30d",
        "put shop/docs/a.txt A",
        "put shop/docs/deep/b.txt B",
        "put shop/gone.txt G",
    ];
    let Some(mut visit) = Visit::begin(&prepare) else { return };
    let client = visit.client();
    let value = async |key: &str| client.get(key).await.unwrap().map(|value| value.bytes).unwrap_or_default();
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let then = now();
    wait().block_until(now, |now| *now > then);
    for key in ["shop/price.txt", "shop/docs/later.txt"] {
        client.put(key, "today").await.unwrap();
    }
    for key in ["shop/docs/a.txt", "shop/docs/deep/b.txt", "shop/gone.txt"] {
        client.delete(key).await.unwrap();
    }
    let same = client.get("shop/same.txt").await.unwrap().unwrap().revision;
    visit.sign_in_with_key("ann", &visit.ann.clone());
    visit.choose("shop/");
    visit.choose("Go back in time");
    visit.browser.wait_for("keeps versions only since");
    visit.focus("Time");
    let local = format!("new Date({then}000).toLocaleString('sv').replace(' ', 'T')");
    visit.browser.value_of(&format!("document.activeElement.value = {local}"));
    visit.choose("Show");
    visit.browser.wait_for("changed or deleted since");
    visit.browser.check_screens("past");
    visit.choose("price.txt");
    visit.browser.wait_for("before-versions");
    visit.browser.check_screens("past-file");
    visit.choose("shop");
    visit.select("shop/price.txt");
    visit.choose("Download");
    assert_eq!(visit.saved("price.txt"), b"before-versions");
    visit.select("shop/same.txt");
    visit.choose("Restore");
    visit.browser.wait_for("This restores at most 1 changed or deleted file, with 15 B.");
    visit.browser.check_screens("restore");
    assert_eq!(value("shop/price.txt").await, "today");
    visit.choose("Restore");
    visit.wait_for_heading("shop/");
    assert_eq!(value("shop/price.txt").await, "before-versions");
    assert_eq!(client.get("shop/same.txt").await.unwrap().unwrap().revision, same);
    let copy = client.get("shop/price.txt").await.unwrap().unwrap().revision;
    visit.go_to(&format!("past={then}/shop/price.txt"));
    visit.choose("Restore");
    visit.browser.wait_for("This restores");
    visit.choose("Restore");
    visit.wait_for_heading("shop/");
    assert!(client.get("shop/price.txt").await.unwrap().unwrap().revision > copy);

    visit.go_to(&format!("past={then}/shop/"));
    visit.browser.wait_for("Restore this folder");
    visit.choose("docs/");
    visit.browser.wait_for("deep/");
    visit.choose("Restore this folder");
    visit.browser.wait_for("This restores at most 2 changed or deleted files");
    visit.choose("Restore");
    visit.wait_for_heading("docs/");
    for (key, expected) in
        [("docs/a.txt", "A"), ("docs/deep/b.txt", "B"), ("docs/later.txt", "today"), ("gone.txt", "")]
    {
        assert_eq!(value(&format!("shop/{key}")).await, expected);
    }

    visit.go_to("deleted=shop/");
    visit.select("shop/gone.txt");
    visit.choose("Restore");
    visit.browser.wait_for("the last value");
    visit.choose("Restore");
    visit.wait_for_heading("shop/");
    assert_eq!(value("shop/gone.txt").await, "G");
    visit.end();
}
