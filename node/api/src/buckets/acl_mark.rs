//! The ACL `public-read` of one version, as the last bytes of its [labels](super::ObjectLabels).
//!
//! ```text
//! a writer sends    Asked or Restored, with the seal of the bucket
//! the leader stores Granted, if the bucket allows that now. It removes each Granted that a writer sends
//! ```
//! So a program that copies stored attributes never publishes its copy, whatever its version is.

use super::ObjectLabels;
use crate::attributes::Attributes;

/// Start of a mark. It is no varint of 32 bits, so it cannot be taken for the time of a restore.
const START: [u8; 5] = [0xff; 5];
/// Length of a mark: start, kind and seal.
const MARK_BYTES: usize = START.len() + 1 + 8;

/// State of the ACL `public-read`, each with the [seal](super::BucketExtras::seal) of a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AclMark {
    /// The version has the ACL. No other state has an effect.
    Granted(u64),
    /// The write asks for it, and fails without it.
    Asked(u64),
    /// The version had it in a backup. If the bucket is another one, or allows it no longer, the version is private.
    Restored(u64),
}

impl AclMark {
    /// Returns the mark in encoded attributes. Decodes only those that end like one.
    #[must_use]
    pub fn of(attributes: &[u8]) -> Option<Self> {
        Self::split_off(attributes).1?;
        ObjectLabels::of(&Attributes::decode(attributes).ok()?).acl
    }

    /// Returns the mark with which a restore writes a version that has this one in its backup.
    #[must_use]
    pub fn for_restore(self) -> Option<Self> {
        if let Self::Granted(seal) = self { Some(Self::Restored(seal)) } else { None }
    }

    /// Returns the bytes before the mark, and the mark.
    pub(super) fn split_off(bytes: &[u8]) -> (&[u8], Option<Self>) {
        let split = bytes.split_last_chunk::<MARK_BYTES>().and_then(|(before, mark)| {
            let (kind, seal) = mark.strip_prefix(&START)?.split_first()?;
            let state = [Self::Granted, Self::Asked, Self::Restored].get(usize::from(*kind)).copied()?;
            Some((before, Some(state(u64::from_le_bytes(seal.try_into().ok()?)))))
        });
        split.unwrap_or((bytes, None))
    }

    pub(super) fn encode(self) -> Vec<u8> {
        let (kind, seal) = match self {
            Self::Granted(seal) => (0, seal),
            Self::Asked(seal) => (1, seal),
            Self::Restored(seal) => (2, seal),
        };
        [&START[..], &[kind], &seal.to_le_bytes()].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of `docs/dev/format/objects.md`. Catches: a mark that is read as the time of a restore.
    #[test]
    fn mark_follows_the_other_labels() {
        let mark = [0xff, 0xff, 0xff, 0xff, 0xff, 0, 7, 0, 0, 0, 0, 0, 0, 0];
        for (restored_at, before) in [(None, &[2, 0, 0, 0, 0][..]), (Some(9), &[2, 0, 0, 0, 0, 9])] {
            let labels =
                ObjectLabels { acl: Some(AclMark::Granted(7)), restored_at, ..ObjectLabels::default() };
            let attributes = labels.clone().store_in(Attributes::new());
            assert_eq!(attributes.digests()[..], [before, &mark].concat());
            assert_eq!(ObjectLabels::of(&attributes), labels);
            assert_eq!(postcard::from_bytes::<u32>(&attributes.digests()[5..]).ok(), restored_at);
        }
    }

    /// Catches: a checksum that is taken for a mark; labels within labels, which the removal of the tags uncovers.
    #[test]
    fn digests_that_end_like_a_mark_are_none() {
        let digests = [&[0][..], &AclMark::Granted(7).encode()].concat().into();
        let plain = ObjectLabels { digests, ..ObjectLabels::default() };
        let tagged = ObjectLabels { tags: [("k".into(), "v".into())].into(), ..plain.clone() };
        let marked = ObjectLabels { acl: Some(AclMark::Granted(7)), ..ObjectLabels::default() };
        let nested =
            ObjectLabels { digests: marked.store_in(Attributes::new()).digests().clone(), ..plain.clone() };
        for labels in [plain, tagged, nested] {
            assert_eq!(AclMark::of(&labels.store_in(Attributes::new()).encode()), None);
        }
    }
}
