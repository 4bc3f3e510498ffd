//! Views that must show the present state, and keep the person's place.

use kv_client::manage::bucket_status;
use kv_client::{Batch, Scan};
use kv_tests::http::HttpClient;

use super::Visit;
use crate::browsers::GIF;

/// Catches: the preview of a replaced photo; a bucket that is called private while everyone reads it.
#[tokio::test(flavor = "multi_thread")]
async fn open_store_shows_the_present_photo_and_says_that_it_is_open() {
    let Some(mut visit) = Visit::begin_open() else { return };
    let client = visit.node.client();
    for width in [1, 2] {
        let mut photo = GIF.to_vec();
        photo[6] = width;
        client.put("shop/a.gif", photo).await.unwrap();
        visit.go_to("list=shop/");
        visit.choose("a.gif");
        visit.browser.wait_until(&format!("document.querySelector('img').naturalWidth === {width}"));
    }
    visit.go_to("settings=shop/");
    visit.see("This store is open");
    assert_eq!(visit.browser.value_of("document.body.innerText.includes('Nothing is public')"), false);
    visit.choose("Block public access");
    visit.choose("Block");
    visit.see("takes effect once the store is closed");
    visit.browser.check_screens("open-settings");
    visit.end();
}

/// Catches: "Nothing is public", or a file in the list, after a change whose answer was lost.
#[tokio::test(flavor = "multi_thread")]
async fn change_without_an_answer_may_have_happened() {
    let Some(mut visit) = Visit::begin(&["put shop/img/a 1"]) else { return };
    visit.sign_in(&visit.ann.clone());
    visit.choose("shop/");
    visit.choose("Settings");
    visit.choose("Make files public");
    visit.type_into("Folder", "img/");
    visit.lose_answers_to_changes();
    visit.choose("Make public");
    visit.browser.wait_for("it may have happened");
    visit.browser.check_screens("unconfirmed");
    visit.choose("Cancel");
    visit.see("Anyone can read files in img/");
    HttpClient::new(&visit.node.listen).ask("GET /shop/img/a").await.ok();

    visit.go_to("key=shop/img/a");
    visit.choose("Delete");
    visit.choose("Delete");
    visit.browser.wait_for("it may have happened");
    visit.choose("Cancel");
    visit.see("There is no such key.");
    visit.end();
}

/// Catches: a bucket that leaves the list with its last file; a search that ends before the first deleted file.
/// Also a deleted folder without a time or a check box, and a Back button that loses pages and position.
#[tokio::test(flavor = "multi_thread")]
async fn deleted_files_are_found_in_empty_and_in_large_buckets() {
    let prepare = [
        "put gone/docs/a A",
        "put gone/docs/deep/b B",
        "put shop/z Z",
        "bucket set gone --keep-versions 30d",
        "bucket set shop --keep-versions 30d",
    ];
    let Some(mut visit) = Visit::begin(&prepare) else { return };
    let client = visit.client();
    for key in ["gone/docs/a", "gone/docs/deep/b", "shop/z"] {
        client.delete(key).await.unwrap();
    }
    for thousand in 0..11 {
        let put = |batch: Batch, at| batch.put(format!("shop/{thousand:02}{at:03}"), "1");
        client.commit((0..1000).fold(Batch::new(), put)).await.unwrap();
    }
    assert_eq!(client.count(Scan::prefix("gone/")).await, Ok(0));
    visit.sign_in(&visit.admin.clone());
    visit
        .browser
        .wait_until("[...document.querySelectorAll('td a')].map(it => it.text).join() === 'gone/,shop/'");
    visit.choose("gone/");
    visit.choose("Deleted files");
    visit.browser.wait_for("2 deleted files");
    visit.browser.wait_until("/^20/.test(document.querySelector('tbody tr').cells[1].textContent)");
    visit.browser.check_screens("deleted-folder");
    visit.select("gone/docs/");
    visit.choose("Restore");
    visit.browser.wait_for("This restores at most 2");
    visit.choose("Restore");
    visit.wait_for_heading("gone/");
    assert_eq!(client.get("gone/docs/deep/b").await.unwrap().unwrap().bytes, "B");

    visit.hold_requests("/?versions&key=shop");
    visit.go_to("deleted=shop/");
    visit.browser.wait_for("Searching… 1,000 versions read");
    visit.browser.value_of("release()");
    visit.focus("Select shop/z");

    visit.go_to("list=shop/");
    visit.choose("Show more");
    visit.choose("00350");
    visit.wait_for_heading("00350");
    visit.browser.value_of("history.back()");
    visit.browser.wait_until("document.querySelectorAll('tbody tr').length === 400 && scrollY > 10000");
    visit.end();
}

/// Catches: a token that a second Enter or an Escape dismisses; a hidden right that is saved.
/// Also settings that are offered to an objects-only user without S3, and advice that names a flag.
#[tokio::test(flavor = "multi_thread")]
async fn user_gets_its_token_and_only_the_shown_rights() {
    let Some(mut visit) = Visit::begin(&["bucket create shop"]) else { return };
    visit.sign_in(&visit.admin.clone());
    visit.choose("Users");
    visit.choose("Add user");
    visit.pick("Versions and settings", "May also bypass");
    visit.pick("Role", "Read");
    visit.type_into("Buckets or folders", "shop/");
    visit.type_into("Name", "reader");
    visit.browser.press("Enter", 13);
    visit.shown_token();
    for (key, code) in [("Enter", 13), ("Escape", 27), ("Escape", 27)] {
        visit.browser.press(key, code);
    }
    assert_eq!(visit.browser.value_of("document.querySelector('dialog').open"), true);
    visit.choose("Close");
    visit.see("reader");
    assert!(visit.client().admin().listed_users().await.unwrap().iter().all(|user| !user.bypass_governance));

    visit.choose("Add user");
    visit.type_into("Name", "app");
    visit.type_into("Buckets or folders", "shop/");
    visit.pick("Versions and settings", "Objects-only");
    visit.tick("Allow S3 clients");
    visit.choose("Add");
    let token = visit.shown_token();
    visit.browser.wait_for("choose Change versions in the settings of the bucket");
    visit.choose("Close");
    visit.see("objects-only");
    visit.choose("Sign out");
    visit.sign_in(&token);
    visit.see("app · write");
    visit.go_to("settings=shop/");
    visit.see("You may look at these settings, but not change them.");
    visit.end();
}

/// Catches: a quota below the use, or a lock of 100 years, without a question; a rounding error in a form; a folder named `..`.
#[tokio::test(flavor = "multi_thread")]
async fn likely_slips_are_questioned_or_refused() {
    let Some(mut visit) = Visit::begin(&["bucket create shop", "bucket set shop --keep-versions 30d"]) else {
        return;
    };
    let client = visit.client();
    let settings = async || bucket_status(&client, "shop").await.unwrap().settings;
    client.put("shop/a", vec![0; 1 << 20]).await.unwrap();
    visit.sign_in(&visit.admin.clone());
    visit.browser.wait_for("1 MiB");
    visit.go_to("settings=shop/");
    visit.choose("Change quota");
    visit.type_into("Quota", "0.1");
    visit.pick("Unit", "MiB");
    visit.choose("Save");
    visit.browser.wait_for("the bucket already uses 1 MiB");
    assert_eq!(settings().await.quota_bytes, None);
    visit.choose("Confirm");
    visit.see("102 KiB");
    visit.choose("Change quota");
    visit.focus("Quota");
    assert_eq!(visit.browser.value_of("document.activeElement.value"), "0.1");
    visit.choose("Cancel");

    visit.choose("Turn on object lock");
    visit.pick("Lock of each new version", "Governance");
    visit.type_into("Days of this lock", "36500");
    visit.choose("Save");
    visit.browser.wait_for("locked for 36,500 days");
    visit.browser.check_screens("long-lock");
    visit.choose("Cancel");
    assert!(!settings().await.versioning.unwrap().has_locks);

    visit.choose("shop");
    visit.choose("New folder");
    visit.enter("..");
    assert_eq!(visit.browser.value_of("document.querySelector('dialog input').validity.valid"), false);
    visit.choose("Cancel");
    visit.drop_on_page(&[&visit.file("b", &[0; 1000])]);
    visit.browser.wait_for("choose Change quota in the settings of the bucket");
    visit.end();
}
