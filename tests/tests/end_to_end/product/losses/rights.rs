//! The rights in the store of a cell. After the backup, a user is removed, one loses its role, and a public bucket is blocked.

use kv_tests::ProcessResult;

use super::advice::Advice;
use super::scene::Scene;
use crate::product::doors::{Doors, text};
use crate::product::machines::addresses;
use crate::product::rules::{Rule, ensure, ensure_success};

/// Exit code of `kvadmin` for a question that has no answer.
const REFUSED: i32 = 5;
const PAGE: &str = "site/index.html";
const REVOCATIONS: [&str; 3] =
    ["user remove removed", "user set demoted --role read", "bucket set site --block-public"];

/// The users whose rights are revoked, with their tokens.
#[derive(Default)]
pub struct RevokedTokens {
    removed: String,
    demoted: String,
    /// Number of the revocations that the operator had to repeat.
    pub repeated: usize,
}

impl Scene {
    /// Closes the store. From now on, the doors have the key of an operator.
    pub fn grant_rights(&mut self) {
        self.world.site.add_operator();
        let site = &self.world.site;
        let add = |name: &str| text(&site.must(&format!("user add {name} --s3 --write site/"))["token"]);
        self.revoked = RevokedTokens { removed: add("removed"), demoted: add("demoted"), repeated: 0 };
        for line in ["bucket create site", "bucket set site --public *", &format!("put {PAGE} hello")] {
            site.must(line);
        }
        ensure!(Rule::Rights, self.revoked_rights() == [true; 3], "a right is missing");
    }

    pub fn revoke_rights(&self) {
        REVOCATIONS.iter().for_each(|line| drop(self.must(line)));
    }

    /// Returns for each of [`REVOCATIONS`] whether its right can be used.
    fn revoked_rights(&self) -> [bool; 3] {
        let members = addresses(self.members());
        let doors = self.world.site.doors();
        let writes =
            |name, token| doors.of_user(&members, name, token).s3("PUT /site/other", &[], "").is_ok();
        let visit = self.stranger().http(&format!("GET /{PAGE}"), &[], "");
        [writes("removed", &self.revoked.removed), writes("demoted", &self.revoked.demoted), visit.is_ok()]
    }

    pub fn stranger(&self) -> Doors {
        let members = addresses(self.members());
        Doors::new(&self.world.site.doors().runtime, &members, members.clone())
    }

    pub fn check_rights(&self) {
        let found = self.revoked_rights();
        ensure!(Rule::Rights, found == [false; 3], "these revoked rights work: {found:?}");
        let stranger = self.stranger();
        let read = stranger.call(stranger.client.exists("plain/"));
        ensure!(
            Rule::Rights,
            read.as_ref().is_err_and(|why| why.contains("access denied")),
            "a stranger gets {read:?}"
        );
    }

    /// Does what a command advises that has made a new directory. Rights may come back only if it has said so.
    pub fn review_rights(&mut self, printed: &Advice) {
        if printed.0.contains("is on hold") {
            self.check_rights();
            let confirm = printed.command("access confirm", &[]);
            let token = self.members()[0].dir.join("node-admin.token");
            let confirm = confirm.replace("DATA_DIR/node-admin.token", token.to_str().unwrap());
            let listed = self.expect(REFUSED, &confirm);
            self.revoke_again(&listed, ["user removed", "user demoted: write", "bucket site; public read"]);
            self.check_rights();
            self.must(&format!("{confirm} --yes"));
            self.run("user remove operator");
            self.world.site.add_operator();
        } else if printed.0.starts_with("restored backup") {
            self.revoke_again(
                &printed.line("note: "),
                ["removed since: demoted, operator, removed", "demoted", "public: plain, shop, site"],
            );
        }
        self.check_rights();
    }

    /// Repeats each revocation whose right the listing shows with this text.
    fn revoke_again(&mut self, listing: &Advice, shown_as: [&str; 3]) {
        let lines = REVOCATIONS.iter().zip(shown_as).filter(|(_, text)| listing.0.contains(text));
        let results: Vec<ProcessResult> = lines.map(|(line, _)| self.run(line)).collect();
        results.iter().for_each(ensure_success);
        self.revoked.repeated += results.len();
    }
}
