//! Shows what new lifecycle rules would delete at once.

use bytes::Bytes;
use futures::TryStreamExt as _;
use kv_api::buckets::{DAY_SECONDS, ExpirySums, LifecycleRule, LifecycleTime, VersionAges, prefix_of};
use kv_api::overview::short_size;
use kv_api::versions::VersionSubset;
use kv_client::{BucketCalls, Client};

use super::prune::VersionSum;
use crate::exit::Failure;
use crate::progress::{ProgressLine, Style, Unit};
use crate::version_list::list_versions;

/// A bucket at the time of the command.
pub(super) struct RulePreview<'a> {
    pub client: &'a Client,
    pub bucket: &'a str,
    pub now: u64,
    pub style: Style,
}

impl RulePreview<'_> {
    /// Prints how much these rules delete now. Returns the number of such objects.
    pub(super) async fn show_objects(&self, rules: &[LifecycleRule]) -> Result<u64, Failure> {
        let progress = ProgressLine::start(self.style, "preview", Unit::Entries, None);
        let mut prefixes: Vec<&str> = rules.iter().map(|rule| &*rule.filter.prefix).collect();
        prefixes.sort_unstable();
        prefixes.dedup_by(|longer, shorter| longer.starts_with(*shorter));
        let mut all = ExpirySums::default();
        for prefix in prefixes {
            let prefix = Bytes::from(format!("{}/{prefix}", self.bucket));
            let mut position = Some(Bytes::new());
            while let Some(from) = position {
                let (sums, next) =
                    BucketCalls::new(self.client).expiry_sums(prefix.clone(), from, rules, self.now).await?;
                progress.advance(sums.read);
                all.selected += sums.selected;
                all.due += sums.due;
                all.due_bytes += sums.due_bytes;
                position = next;
            }
        }
        let ExpirySums { selected, due, due_bytes, .. } = all;
        progress.note(&format!(
            "objects that expire: {selected}; due now: {due}, with {}",
            short_size(due_bytes)
        ));
        Ok(due)
    }

    /// Prints how many old versions these rules remove now. Returns their number.
    pub(super) async fn show_versions(&self, rules: &[&LifecycleRule]) -> Result<u64, Failure> {
        let progress = ProgressLine::start(self.style, "preview", Unit::Entries, None);
        let now = LifecycleTime { wall: self.now, log: self.now, day_seconds: DAY_SECONDS };
        let mut listed =
            list_versions(self.client, prefix_of(self.bucket), VersionSubset::WithHistory, Some(&progress));
        let mut ages = VersionAges::default();
        let mut due = VersionSum::default();
        while let Some(version) = listed.try_next().await? {
            if let Some(aged) = ages.add(version)
                && !aged.version().facts.is_marker
                && aged.due_rule(rules.iter().copied(), now).is_some()
            {
                due.add(aged.version());
            }
        }
        progress.note(&format!("due now: {}", due.text()));
        Ok(due.versions)
    }
}
