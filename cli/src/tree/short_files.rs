//! Stores the short files of a page: one comparison, and batches for those that their keys lack.

use std::collections::BTreeSet;

use kv_api::ranges::UnitRules;
use kv_client::Limits;

use super::upload::{Stored, TreeFile, Uploader};
use crate::exit::Failure;
use crate::local::{self, Source};
use crate::paged::batches::{BatchRules, ShortPut};
use crate::paged::states::{KeyState, KeyStates};
use crate::paged::{SHORT_BYTES_MAX, if_answered};

/// Stores pages of files.
pub struct ShortFiles<'a> {
    uploader: &'a Uploader,
    batches: BatchRules,
}

impl<'a> ShortFiles<'a> {
    /// Makes no call.
    pub fn new(uploader: &'a Uploader, limits: Limits) -> Self {
        // The puts have no conditions, so the client divides each batch among the groups.
        Self { uploader, batches: BatchRules::new(limits, UnitRules::default()) }
    }

    /// Passes the result of each file that is done to `count`. Returns the files that need [`Uploader::store`].
    ///
    /// # Errors
    /// No node answers.
    pub async fn store(
        &self,
        files: Vec<TreeFile>,
        count: &dyn Fn(Stored),
    ) -> Result<Vec<TreeFile>, Failure> {
        let uploader = self.uploader;
        let keys = BTreeSet::from_iter(files.iter().map(|file| file.key.clone()));
        let states = if_answered(KeyStates::read(&uploader.client, &keys).await)?;
        let mut states = states.unwrap_or_else(|| KeyStates::unknown(&keys));
        let paths = Vec::from_iter(files.iter().map(|file| uploader.root.join(&file.path)));
        let read =
            move || Ok(Vec::from_iter(paths.iter().map(|path| Source::read_short(path, SHORT_BYTES_MAX))));
        let contents = local::blocking(read).await?;

        let mut left = Vec::new();
        let mut puts = Vec::new();
        let mut unchanged_bytes = 0;
        for (file, content) in files.into_iter().zip(contents) {
            let content = content.filter(|(value, _)| self.batches.accepts(&file.key, value));
            let ((value, modified), present) = match (content, states.take(&file.key)) {
                (Some(content), KeyState::Missing) => (content, None),
                (Some(content), KeyState::Short(stored, value)) => (content, Some((stored, value))),
                (_, state) => {
                    left.push(TreeFile { is_new: matches!(state, KeyState::Missing), ..file });
                    continue;
                }
            };
            let bytes = value.len() as u64;
            let attributes = uploader.attributes(&file.path, modified);
            if let Some((stored, stored_value)) = &present
                && *stored_value == value
                && uploader.properties.holds(stored, &attributes).await
            {
                unchanged_bytes += bytes;
                count(uploader.unchanged(bytes));
                continue;
            }
            let stored = uploader.written(bytes, present.as_ref().map(|(stored, _)| stored));
            let put = ShortPut {
                key: file.key.clone(),
                value,
                attributes: attributes.encode(),
                ttl: None,
                expect: None,
            };
            puts.push((put, (file, stored)));
        }
        uploader.progress.advance(unchanged_bytes);

        for (batch, files) in self.batches.divide(puts) {
            if if_answered(uploader.client.commit_each(batch).await)?.is_some() {
                uploader.progress.advance(files.iter().map(|(_, stored)| stored.bytes).sum());
                files.into_iter().for_each(|(_, stored)| count(stored));
            } else {
                // Some groups may have written their share, so no key counts as new.
                left.extend(files.into_iter().map(|(file, _)| TreeFile { is_new: false, ..file }));
            }
        }
        Ok(left)
    }
}
