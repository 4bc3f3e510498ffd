//! Buckets and users in the data browser. `buckets/manage.rs` of the simulated tests has the rights of their routes.

use kv_api::buckets::{BucketChange, LifecycleRule};
use kv_client::BucketCalls;
use kv_client::manage::bucket_status;
use kv_tests::http::HttpClient;
use kv_tests::s3::S3Client;
use serde_json::json;

use super::Visit;

impl Visit {
    /// Chooses the option of a list that begins with this text.
    #[track_caller]
    pub(super) fn pick(&mut self, label: &str, option: &str) {
        self.focus(label);
        self.browser.wait_until(&format!(
            "(it => ([...it.options].find(one => one.text.startsWith({})).selected = true) && it.dispatchEvent(new Event('input')))\
             (document.activeElement)",
            json!(option)
        ));
    }

    #[track_caller]
    pub(super) fn tick(&mut self, label: &str) {
        self.focus(label);
        self.browser.press(" ", 32);
    }

    /// Uses a button that names the subject of its row, by keyboard.
    #[track_caller]
    fn choose_labelled(&mut self, label: &str) {
        let found =
            format!("[...document.querySelectorAll('button')].find(it => it.ariaLabel === {})", json!(label));
        self.browser.wait_until(&format!("({found}.focus(), document.activeElement === {found})"));
        self.browser.press("Enter", 13);
    }

    /// Waits until no dialog is left, and the view has this text.
    #[track_caller]
    pub(super) fn see(&mut self, text: &str) {
        self.browser.wait_until("!document.querySelector('dialog, main[aria-busy]')");
        self.browser.wait_for(text);
    }

    /// Returns the token that a dialog shows.
    #[track_caller]
    pub(super) fn shown_token(&mut self) -> String {
        self.browser.wait_for("It is not shown again.");
        let token = self.browser.value_of("[...document.querySelectorAll('dialog input')].at(-1).value");
        token.as_str().unwrap().into()
    }
}

/// Catches: a field that does not reach its setting; a rule that deletes although the person has declined.
#[tokio::test(flavor = "multi_thread")]
async fn administrator_creates_a_bucket_and_changes_each_setting() {
    let Some(mut visit) = Visit::begin(&[]) else { return };
    let client = visit.client();
    let settings = async || bucket_status(&client, "vault").await.unwrap().settings;
    visit.sign_in(&visit.admin.clone());
    visit.choose("New bucket");
    visit.type_into("Name", "vault");
    visit.pick("Old versions", "Keep them forever");
    visit.tick("Object lock");
    visit.pick("Lock of each new version", "Governance");
    visit.type_into("Days of this lock", "2");
    visit.type_into("Longest lock", "90");
    visit.type_into("Quota", "1.5");
    visit.browser.check_screens("new-bucket");
    visit.choose("Create");
    visit.wait_for_heading("vault/");
    let created = settings().await;
    assert_eq!(created.versioning.unwrap().default_retention.unwrap().to_string(), "governance for 2 days");
    assert_eq!(
        (created.quota_bytes, created.retention_max.unwrap().to_string()),
        (Some(3 << 29), "90 days".into())
    );

    visit.choose("Settings");
    visit.choose("Change object lock");
    visit.pick("Lock of each new version", "None");
    visit.choose("Save");
    visit.browser.wait_until("!document.body.innerText.includes('Each new version is locked')");
    assert_eq!(settings().await.retention_max, created.retention_max);
    for value in ["first", "second", "third"] {
        client.put("vault/img/a", value).await.unwrap();
    }
    let stranger = HttpClient::new(&visit.node.listen);
    visit.choose("Make files public");
    visit.type_into("Folder", "img/");
    visit.browser.check_screens("make-public");
    visit.choose("Make public");
    visit.see("Anyone can read files in img/");
    assert_eq!(stranger.ask("GET /vault/img/a").await.ok().text(), "third");
    visit.choose("Change versions");
    visit.pick("Old versions", "Keep them for some days");
    visit.type_into("Days to keep", "7");
    visit.choose("Save");
    visit.see("Old versions expire after 7 days");

    // Another tool adds a disabled rule, which an expiry for its prefix would enable.
    let mut rules = settings().await.lifecycle;
    let pruning = LifecycleRule {
        noncurrent_days: Some(0),
        noncurrent_versions: Some(1),
        ..LifecycleRule::expiring("img/", 9)
    };
    rules.push(LifecycleRule { id: "<b>theirs".into(), is_enabled: false, ..pruning });
    BucketCalls::new(&client).change("vault", &BucketChange::Lifecycle(rules).into()).await.unwrap();
    let before = settings().await;
    let expire = |visit: &mut Visit, folder| {
        visit.choose("Let files expire");
        visit.type_into("Folder", folder);
        visit.choose("Save");
    };
    expire(&mut visit, "img/");
    visit.browser.wait_for("Someone else has changed the settings");
    visit.choose("Close");
    visit.see("(disabled)");
    expire(&mut visit, "img/");
    visit.browser.wait_for("1 old version with 5 B is due now, and will be removed permanently.");
    visit.browser.wait_for("<b>theirs");
    visit.browser.check_screens("preview");
    visit.choose("Cancel");
    visit.see("(disabled)");
    assert_eq!(settings().await, before);
    expire(&mut visit, "tmp");
    visit.see("Files in tmp/ expire after 30 days");
    expire(&mut visit, "vault/logs");
    visit.browser.wait_for("a prefix is within the bucket");
    visit.choose("Cancel");

    visit.choose("Change quota");
    visit.type_into("Quota", "2");
    visit.pick("Unit", "TiB");
    visit.choose("Save");
    visit.see("2 TiB");
    assert_eq!(settings().await.quota_bytes, Some(2 << 40));
    visit.choose("Block public access");
    visit.choose("Block");
    visit.see("Blocked: Anyone can read files in img/");
    assert_eq!(stranger.ask("GET /vault/img/a").await.status, 403);
    visit.choose("Remove the block");
    visit.choose("Remove");
    visit.choose("Make files public");
    visit.pick("Files", "Allow public files one by one");
    visit.choose("Make public");
    visit.see("Writers can make single files public");
    assert!(settings().await.honours_acls());
    visit.browser.check_screens("settings");
    visit.choose("End this");
    visit.choose("Confirm");
    visit.browser.wait_until("!document.body.innerText.includes('Writers can')");
    visit.choose("Make private");
    visit.browser.wait_for("This public access ends");
    visit.choose("Confirm");
    visit.see("Nothing is public");
    assert_ne!(stranger.ask("GET /vault/img/a").await.status, 200);
    visit.go_to("");
    visit
        .browser
        .wait_for("Quota of 2 TiB · Keeps old versions · Object lock · Old versions expire after 7 days");
    visit.browser.wait_until("document.querySelector('tbody tr').cells[2].textContent === '1 object'");
    visit.browser.check_screens("summary");
    visit.choose("New bucket");
    visit.enter("vault");
    visit.choose("Open it");
    visit.wait_for_heading("vault/");
    visit.end();
}

/// Catches: a shown secret that differs from the stored one; an administrator who is locked out by a new token.
/// Also a blank that becomes part of a prefix, a question that outlasts its view, and buttons that an objects-only user cannot use.
#[tokio::test(flavor = "multi_thread")]
async fn administrator_adds_changes_and_rotates_a_user() {
    let Some(mut visit) = Visit::begin(&["bucket create shop", "bucket create logs"]) else { return };
    visit.sign_in_with_key("ann", &visit.ann.clone());
    visit.wait_for_heading("Buckets");
    visit.go_to("settings=shop/");
    visit.see("Quotas need the token of an administrator");
    visit.browser.check_screens("settings-with-key");
    visit.choose("Users");
    visit.see("Users need the token of an administrator");
    visit.go_to("settings=shop/");
    visit.choose("Block public access");
    visit.browser.value_of("history.back()");
    visit.see("Users need the token of an administrator");
    visit.choose("Sign out");
    visit.sign_in(&visit.admin.clone());
    visit.choose("Add user");
    visit.type_into("Name", "bob");
    visit.type_into("Buckets or folders", " shop/ ");
    visit.browser.check_screens("add-user");
    visit.choose("Add");
    let first = visit.shown_token();
    visit.browser.check_screens("token");
    visit.choose("Close");
    visit.see("bob");
    let s3 = S3Client::new(&visit.node.listen);
    let put = async |secret: &str, key: &str| {
        s3.as_user("bob", secret).send(&format!("PUT /{key}"), &[], "1").await.status
    };
    assert_eq!([put(&first, "shop/a").await, put(&first, "logs/a").await], [200, 403]);

    visit.choose_labelled("Change: bob");
    visit.type_into("Buckets or folders", "logs/");
    visit.type_into("May also read", "shop/");
    visit.type_into("Expires in days", "30");
    visit.pick("Versions and settings", "Objects-only");
    visit.choose("Save");
    visit.browser.wait_for("the bucket logs keeps no versions");
    visit.choose("Close");
    visit.see("Reads and writes logs/ · reads shop/ · objects-only · until 20");
    s3.as_user("bob", &first).ask("GET /shop/a").await.ok();
    visit.browser.check_screens("users");
    visit.choose_labelled("New token: bob");
    visit.choose("Replace");
    let second = visit.shown_token();
    visit.choose("Close");
    assert_eq!(
        [put(&second, "logs/a").await, put(&second, "shop/a").await, put(&first, "logs/a").await],
        [200, 403, 403]
    );

    visit.see("bob");
    visit.choose_labelled("New token: root");
    visit.choose("Replace");
    visit.admin = visit.shown_token();
    visit.choose("Close");
    visit.see("root (you)");
    visit.choose_labelled("Remove: root");
    visit.choose("Remove");
    visit.browser.wait_for("root is the last administrator");
    visit.choose("Cancel");
    visit.see("bob");
    visit.choose("Sign out");
    visit.sign_in(&second);
    visit.see("bob");
    visit.go_to("settings=logs/");
    visit.see("You may look at these settings, but not change them.");
    visit.choose("Sign out");
    visit.sign_in(&visit.admin.clone());
    visit.choose("Users");
    visit.choose_labelled("Remove: bob");
    // The second half of a double click answers no question.
    let confirm = "document.querySelector('dialog .danger')";
    let click =
        format!("{confirm}.dispatchEvent(new MouseEvent('click', {{ detail: 2, cancelable: true }}))");
    assert_eq!(visit.browser.value_of(&format!("{click}, {confirm}.disabled")), false);
    visit.choose("Remove");
    visit.browser.wait_until("!document.body.innerText.includes('bob')");
    let users = visit.client().admin().users().await.unwrap();
    assert_eq!(Vec::from_iter(users.iter().map(|user| &user.name)), ["ann", "root"]);
    visit.end();
}

/// Catches: a first user who locks the person out of the page.
#[tokio::test(flavor = "multi_thread")]
async fn open_store_gets_an_administrator_first() {
    let Some(mut visit) = Visit::begin_open() else { return };
    visit.choose("Users");
    visit.choose("Add administrator");
    visit.type_into("Name", "root");
    visit.browser.check_screens("first-user");
    visit.choose("Add");
    visit.admin = visit.shown_token();
    visit.choose("Close");
    visit.see("root (you)");
    visit.choose("Add user");
    visit.node.kvadmin_without_token(["ls"]).fails_with_code(5, &["requires a token"]);
    visit.client().admin().flush().await.unwrap();
    visit.end();
}
