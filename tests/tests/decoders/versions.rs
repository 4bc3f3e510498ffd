//! Encoded data of a version that nodes send each other inside their messages: metadata, and lists of parts.

use bytes::Bytes;
use kv_lsm::VersionMetadata;
use kv_vlog::{PartList, PartName, PartSource, UploadId};

use super::decoder::{Decoder, NO_HEAD, check};

/// Returns the decoders of metadata and lists.
pub fn decoders() -> Vec<Decoder> {
    let metadata = [(None, ""), (Some(0), ""), (None, "a"), (Some(u32::MAX), "attributes")];
    let metadata = metadata.map(|(at, text)| VersionMetadata::new(at, text.into()).encode().into());
    let list = |source, numbers: [u32; 3]| {
        let parts = numbers.map(|number| PartName { number, seq: 70_000, bytes: number / 2 }).into();
        Bytes::from(PartList { source, upload: UploadId([7; _]), parts }.encode())
    };
    let sources = [PartSource::Upload, PartSource::Version(300)].into_iter();
    let lists = sources.flat_map(|source| [list(source, [0, 1, 2]), list(source, [1, 300, u32::MAX - 1])]);
    vec![
        Decoder::new("metadata of versions", NO_HEAD, metadata.into(), |input| {
            check(input, |input| VersionMetadata::decode(input).ok(), VersionMetadata::encode)
        }),
        Decoder::new("lists of parts", NO_HEAD, lists.collect(), |input| {
            check(input, |input| PartList::decode(input).ok(), PartList::encode)
        }),
    ]
}
