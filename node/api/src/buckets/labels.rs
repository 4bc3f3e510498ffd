//! Tags of objects. They are a layer around the digests in the attributes.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::AclMark;
use crate::attributes::{ATTRIBUTES_BYTES_MAX, Attributes};
use crate::kv::Revision;

/// Maximum number of tags of an object.
pub const OBJECT_TAGS_MAX: usize = 10;
/// Maximum numbers of characters of a tag.
const KEY_LETTERS_MAX: usize = 128;
const VALUE_LETTERS_MAX: usize = 256;
/// Difference between a write time and log time, in seconds, from which the write time may be wrong.
const SKEW_MAX: u32 = 60;
/// First byte of digests with labels. Those without them begin with a lower one.
const MARK: u8 = 2;

/// Values of tags, by their keys.
pub type Tags = BTreeMap<String, String>;

/// Tags of an object, and further facts that only bucket settings need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectLabels {
    /// The tags.
    pub tags: Tags,
    /// Revision from which the ETag of a native value comes, if new tags have given it another one since. Each restored
    /// version has it, too: it identifies a version that has got another id.
    pub etag_revision: Option<Revision>,
    /// Log time of the write, if the clock of its leader was far from it. The write time may then show a wrong age.
    /// For a restored version, that of the restore.
    pub log_time: Option<u32>,
    /// The digests within this layer.
    pub digests: Bytes,
    /// Time at which a restore has put the version in front of others. It is stored after the other fields.
    #[serde(skip)]
    pub restored_at: Option<u32>,
    /// Time at which the tags or the ACL of a kept version were last changed in place. The former ones are not kept. It is
    /// stored after `restored_at`, for which 0 then stands in.
    #[serde(skip)]
    pub relabeled_at: Option<u32>,
    /// The ACL `public-read`. It is stored last.
    #[serde(skip)]
    pub acl: Option<AclMark>,
}

/// Change of the labels of an existing version.
///
/// It travels as postcard, also in a hot call: its fields are fixed. Add new variants at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LabelEdit {
    /// Replaces its tags.
    Tags(Tags),
    /// Ends its ACL `public-read`.
    Private,
    /// Gives it that ACL.
    PublicRead,
}

impl LabelEdit {
    /// Returns the edit as a client sends it. A node can check this length before it decodes any tag.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        super::encode(self)
    }

    /// Decodes and checks the result of [`LabelEdit::encode`].
    ///
    /// # Errors
    /// [`KvError::Invalid`](crate::KvError::Invalid), which names the rule.
    pub fn decode(bytes: &[u8]) -> Result<Self, crate::KvError> {
        let edit = super::decode(bytes)?;
        if let Self::Tags(tags) = &edit {
            check_tags(tags, OBJECT_TAGS_MAX).map_err(|why| crate::KvError::Invalid(why.into()))?;
        }
        Ok(edit)
    }
}

impl ObjectLabels {
    /// Returns the labels in these attributes.
    #[must_use]
    pub fn of(attributes: &Attributes) -> Self {
        match attributes.digests().split_first() {
            Some((&MARK, layer)) => match postcard::take_from_bytes(layer) {
                Ok((labels, rest)) => {
                    let (times, acl) = AclMark::split_off(rest);
                    let (restored_at, later) = postcard::take_from_bytes::<u32>(times).unwrap_or_default();
                    let restored_at = Some(restored_at).filter(|time| *time > 0);
                    Self { restored_at, relabeled_at: postcard::from_bytes(later).ok(), acl, ..labels }
                }
                Err(_) => Self::default(),
            },
            _ => Self { digests: attributes.digests().clone(), ..Self::default() },
        }
    }

    /// Replaces the labels and the digests in these attributes.
    #[must_use]
    pub fn store_in(self, attributes: Attributes) -> Attributes {
        let has_times = self.log_time.or(self.restored_at).or(self.relabeled_at).is_some();
        let has_labels =
            !self.tags.is_empty() || self.etag_revision.is_some() || has_times || self.acl.is_some();
        // Without their layer, digests that look like labels would become those, with a mark that no leader has granted.
        if !has_labels && self.digests.first() != Some(&MARK) {
            return attributes.with_digests(self.digests);
        }
        let mut layer = Vec::from(super::encode(&(MARK, &self)));
        let times = [self.restored_at.or(self.relabeled_at.map(|_| 0)), self.relabeled_at];
        layer.extend(times.iter().flatten().flat_map(super::encode));
        layer.extend(self.acl.into_iter().flat_map(AclMark::encode));
        attributes.with_digests(layer.into())
    }

    /// Returns encoded attributes with changed labels; `None` if they are invalid, or would be too long.
    #[must_use]
    pub fn changed_in(encoded: &[u8], change: &dyn Fn(Self) -> Self) -> Option<Bytes> {
        let attributes = Attributes::decode(encoded).ok()?;
        let changed = change(Self::of(&attributes)).store_in(attributes).encode();
        (changed.len() <= ATTRIBUTES_BYTES_MAX).then_some(changed)
    }

    /// Returns the time from which a past moment shows a version with these encoded attributes.
    #[must_use]
    pub fn shown_since(encoded: &[u8], written_at: Option<u64>) -> Option<u64> {
        let restored_at = Attributes::decode(encoded).ok().and_then(|it| Self::of(&it).restored_at);
        written_at.max(restored_at.map(u64::from))
    }

    /// Returns true if the tags or the ACL in these encoded attributes were changed in place after the second `time`.
    #[must_use]
    pub fn is_relabeled_after(encoded: &[u8], time: u64) -> bool {
        Attributes::decode(encoded).is_ok_and(|it| Self::of(&it).relabeled_at.map(u64::from) > Some(time))
    }

    /// Returns encoded attributes that tell the log time of a write; `None` if they do so already, or would be too long.
    /// A write time that is near the log time stands for it.
    #[must_use]
    pub fn with_log_time(encoded: &[u8], written_at: u32, log_time: u32) -> Option<Bytes> {
        let attributes = Attributes::decode(encoded).ok()?;
        let labels = Self::of(&attributes);
        let log_time = (log_time.abs_diff(written_at) > SKEW_MAX).then_some(log_time);
        let changed =
            (labels.log_time != log_time).then(|| Self { log_time, ..labels }.store_in(attributes).encode());
        changed.filter(|encoded| encoded.len() <= ATTRIBUTES_BYTES_MAX)
    }

    /// Returns encoded attributes whose ETag comes from this revision; `None` if their ETag is fixed already, or they would
    /// be too long.
    #[must_use]
    pub fn with_etag_revision(encoded: &[u8], revision: Revision) -> Option<Bytes> {
        let attributes = Attributes::decode(encoded).ok()?;
        let labels =
            Some(Self::of(&attributes)).filter(|it| it.digests.is_empty() && it.etag_revision.is_none())?;
        let changed = Self { etag_revision: Some(revision), ..labels }.store_in(attributes).encode();
        (changed.len() <= ATTRIBUTES_BYTES_MAX).then_some(changed)
    }

    /// Returns the encoded attributes for a copy of the version `id`. They identify its content: by the digests of S3, or by
    /// the revision of its first write. Returns `None` if they cannot.
    #[must_use]
    pub fn attributes_of_copy(encoded: &[u8], id: u64) -> Option<Bytes> {
        let named = Self::with_etag_revision(encoded, id);
        let attributes = Attributes::decode(named.as_deref().unwrap_or(encoded)).ok()?;
        let labels = Self {
            log_time: None,
            restored_at: None,
            relabeled_at: None,
            acl: None,
            ..Self::of(&attributes)
        };
        (labels.etag_revision.is_some() || !labels.digests.is_empty())
            .then(|| labels.store_in(attributes).encode())
    }
}

/// Checks the limits of tags.
///
/// # Errors
/// The rule that they break.
pub fn check_tags(tags: &Tags, count_max: usize) -> Result<(), String> {
    if tags.len() > count_max {
        return Err(format!("there are {} tags; at most {count_max} are allowed", tags.len()));
    }
    // XML has no form for these.
    let is_refused = |letter: char| letter.is_control() || matches!(letter, '\u{fffe}' | '\u{ffff}');
    let fits = |text: &str, max| text.chars().count() <= max && !text.contains(is_refused);
    if !tags
        .iter()
        .all(|(key, value)| !key.is_empty() && fits(key, KEY_LETTERS_MAX) && fits(value, VALUE_LETTERS_MAX))
    {
        return Err(format!(
            "the key of a tag has 1 to {KEY_LETTERS_MAX} characters, and its value at most {VALUE_LETTERS_MAX}, \
             without control characters"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of `docs/dev/format/objects.md`. Catches: a layer around each object, which wastes space.
    #[test]
    fn only_an_object_with_labels_has_the_layer() {
        let plain = ObjectLabels { digests: vec![0, 7].into(), ..ObjectLabels::default() };
        let tagged = ObjectLabels { tags: [("k".into(), "v".into())].into(), ..plain.clone() };
        let restored = ObjectLabels { restored_at: Some(9), ..plain.clone() };
        let relabeled = ObjectLabels { relabeled_at: Some(8), ..plain.clone() };
        for (labels, bytes) in [
            (plain, &[0, 7][..]),
            (tagged, &[2, 1, 1, b'k', 1, b'v', 0, 0, 2, 0, 7]),
            (restored, &[2, 0, 0, 0, 2, 0, 7, 9]),
            (relabeled, &[2, 0, 0, 0, 2, 0, 7, 0, 8]),
        ] {
            let attributes = labels.clone().store_in(Attributes::new());
            assert_eq!((&attributes.digests()[..], ObjectLabels::of(&attributes)), (bytes, labels));
        }
    }

    /// Catches: another order of the variants, by which a released client makes an object public.
    #[test]
    fn edits_keep_their_bytes() {
        for (edit, bytes) in [
            (LabelEdit::Tags([("k".into(), "v".into())].into()), &b"\x00\x01\x01k\x01v"[..]),
            (LabelEdit::Private, &[1]),
            (LabelEdit::PublicRead, &[2]),
        ] {
            assert_eq!(edit.encode(), bytes);
            assert_eq!(LabelEdit::decode(bytes), Ok(edit));
        }
    }
}
