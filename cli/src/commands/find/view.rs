//! Output of `find`.

use std::collections::BTreeSet;

use kv_lsm::{PartPointers, StoreError};
use kv_manifest::names;
use kv_tools::offline::ReplayedDirectory;
use kv_vlog::StoredValue;
use serde::Serialize;
use serde_json::json;

use super::places::{RecordLocation, RecordLocator};
use super::{Value, Version, codec_name, locate};
use crate::cold_source::ColdSource;
use crate::exit::{Exit, Failure};
use crate::offline::{OfflineDirectory, failure};
use crate::output::{Align, Base64, Output, TextTable};
use crate::progress::message;
use crate::stored::attributes::StoredFacts;
use crate::stored::reserved::meaning;
use crate::views::count;
use crate::{keys, views};

#[derive(Serialize)]
struct PartRow {
    part: u64,
    /// Offset of its first byte in the value.
    from: u64,
    value_bytes: u64,
    /// Length of its record: header, key and stored bytes.
    bytes: u32,
    #[serde(flatten)]
    at: RecordLocation,
}

/// A version, and the locations of all its bytes.
pub(super) struct LocatedVersion<'a> {
    key: &'a [u8],
    version: &'a Version,
    /// Record of the value, or of the list of its parts.
    at: Option<RecordLocation>,
    /// Contents of that record, unless it is cold.
    stored: Option<StoredValue>,
    parts: Vec<PartRow>,
    /// Damage of that record, and of the parts.
    damage: BTreeSet<String>,
    /// True if an absent or unknown value disk may have some of the bytes.
    lacks_disk: bool,
}

impl<'a> LocatedVersion<'a> {
    pub(super) fn new(
        directory: &OfflineDirectory,
        key: &'a [u8],
        version: &'a Version,
    ) -> Result<Self, Failure> {
        let (at, read) = locate(directory, key, version)?.unzip();
        let read = read.unwrap_or(Ok(None));
        let mut damage = BTreeSet::from_iter(read.as_ref().err().map(Failure::to_string));
        let mut locator = RecordLocator::new(directory);
        let mut parts = Vec::new();
        for (part, found) in (1..).zip(version.parts.iter().flat_map(PartPointers::iter)) {
            let pointer = found.pointer;
            let at = locator.locate(pointer.segment, pointer.offset)?;
            parts.push(PartRow {
                part,
                from: found.range.start,
                value_bytes: pointer.value_bytes,
                bytes: pointer.length,
                at,
            });
        }
        for file in BTreeSet::from_iter(parts.iter().map(|part| &part.at.file)) {
            match directory.require_file(&directory.path.join(file)) {
                Err(missing) if missing.exit == Exit::Corruption => _ = damage.insert(missing.to_string()),
                checked => checked?,
            }
        }
        let mut lacks_disk = false;
        if let Some(disks) = directory.cold.disks() {
            let records = at.iter().chain(parts.iter().map(|part| &part.at));
            let on_no_disk = records.filter(|at| at.disk.is_none()).filter_map(|at| at.object.as_ref());
            for object in BTreeSet::from_iter(on_no_disk) {
                if let Some(absence) = disks.absence() {
                    message(&format!("no present disk has the object {object}: {absence}"));
                    lacks_disk = true;
                    continue;
                }
                let missing =
                    Failure::new(Exit::Corruption, format!("no value disk has the object {object}"));
                match directory.unless_outdated(missing) {
                    missing if missing.exit == Exit::Corruption => _ = damage.insert(missing.to_string()),
                    outdated => return Err(outdated),
                }
            }
        }
        Ok(Self { key, version, at, stored: read.unwrap_or_default(), parts, damage, lacks_disk })
    }

    /// Reads the parts of the value, and a value in a cold file. Skips those in object storage without `--cold`.
    pub(super) fn verify(
        &mut self,
        directory: &OfflineDirectory,
        replayed: &ReplayedDirectory<'_>,
        stored_key: &[u8],
    ) -> Result<(), Failure> {
        let places = if self.parts.is_empty() {
            Vec::from_iter(self.at.iter().filter(|at| at.object.is_some()))
        } else {
            self.parts.iter().map(|part| &part.at).collect()
        };
        if matches!(directory.cold, ColdSource::Unknown) && places.iter().any(|at| at.object.is_some()) {
            message("note: the bytes in cold files are not verified; --cold URL reads them");
        }
        let has_storage = matches!(directory.cold, ColdSource::Storage(_));
        let is_readable = |at: &RecordLocation| at.object.is_none() || at.disk.is_some() || has_storage;
        if !places.iter().any(|at| is_readable(at)) {
            return Ok(());
        }
        for (at, piece) in places.into_iter().zip(replayed.pieces(stored_key).map_err(failure)?) {
            let failed = match piece {
                Err(_) if !is_readable(at) => continue,
                // A missing object reads like a bad sector.
                Err(StoreError::Io(error)) if kv_vfs::is_bad_sector(&error) => {
                    Failure::new(Exit::Corruption, error.to_string())
                }
                Err(error) => failure(error),
                Ok(_) => continue,
            };
            // One look at the manifest tells whether a running node has dropped files.
            let failed = if self.damage.is_empty() { directory.unless_outdated(failed) } else { failed };
            if failed.exit != Exit::Corruption {
                return Err(failed);
            }
            self.damage.insert(failed.to_string());
        }
        Ok(())
    }

    pub(super) fn show(&self, out: &mut Output) -> Result<Exit, Failure> {
        self.print(out)?;
        for damage in &self.damage {
            message(&format!("damaged: {damage}"));
        }
        if !self.damage.is_empty() {
            return Ok(Exit::Corruption);
        }
        Ok(if self.lacks_disk { Exit::Error } else { Exit::Ok })
    }

    fn print(&self, out: &mut Output) -> Result<(), Failure> {
        if out.is_json() {
            return out.json(&self.json());
        }
        for (name, text) in self.lines() {
            out.line(&format!("{name:<8}  {text}"))?;
        }
        if self.parts.is_empty() {
            return Ok(());
        }
        out.line("")?;
        let numbers =
            ["PART", "FROM", "VALUE", "SEGMENT", "OFFSET", "BYTES"].map(|name| (name, Align::Right));
        let mut table = TextTable::new(&[&numbers[..], &[("FILE", Align::Left)]].concat());
        for PartRow { part, from, value_bytes, bytes, at } in &self.parts {
            let numbers = [*part, *from, *value_bytes, at.segment, at.offset.into(), (*bytes).into()];
            let file =
                at.object_path().map_or(at.file.clone(), |object| format!("{}, object {object}", at.file));
            table.row(out, numbers.iter().map(u64::to_string).chain([file]).collect())?;
        }
        table.end(out)
    }

    fn stored_bytes(&self) -> Option<u64> {
        let in_parts: u64 = self.parts.iter().map(|part| u64::from(part.bytes)).sum();
        self.stored.as_ref().map(|stored| stored.stored_bytes() as u64 + in_parts)
    }

    fn meaning(&self) -> Option<String> {
        meaning(self.key, if let Value::Short(value) = &self.version.value { Some(value) } else { None })
    }

    fn facts(&self) -> StoredFacts {
        StoredFacts::stored(&self.version.metadata).with_etag(self.version.revision())
    }

    fn json(&self) -> serde_json::Value {
        let Self { key, version, at, stored, parts, .. } = self;
        let at = at.as_ref();
        let mut json = json!({
            "key": Base64(key),
            "revision": version.revision(),
            "found_in": if version.table.is_some() { "table" } else { "log" },
            "table": version.table,
            "segment": at.map(|at| at.segment),
            "file": at.map(|at| at.file.clone()).or(version.table.map(names::table_name)),
            "object": at.map(|at| &at.object),
            "offset": at.map(|at| at.offset),
            "value_bytes": version.value_bytes,
            "stored_bytes": self.stored_bytes(),
            "parts": version.parts.as_ref().map(|_| parts.len()),
            "part_list": parts,
            "codec": stored.as_ref().map(|stored| codec_name(stored.codec)),
            "expires_at": version.expires.time(),
        });
        if let Some(fields) = json.as_object_mut() {
            fields.extend(at.and_then(|at| at.disk.clone()).map(|disk| ("disk".into(), disk.into())));
            fields.extend(self.facts().json());
            fields.extend(self.meaning().map(|text| ("meaning".into(), text.into())));
        }
        json
    }

    fn lines(&self) -> Vec<(&'static str, String)> {
        let Self { key, version, at, stored, parts, .. } = self;
        let found_in = match version.table {
            Some(id) => format!("table {id}, file {}", names::table_name(id)),
            None => "the log (not in a table yet)".to_owned(),
        };
        let value_in = match at {
            Some(at) if parts.is_empty() => at.to_string(),
            Some(at) => {
                let segments = BTreeSet::from_iter(parts.iter().map(|part| part.at.segment)).len() as u64;
                format!(
                    "{} in {}; their list: {at}",
                    count(parts.len() as u64, "part"),
                    count(segments, "segment")
                )
            }
            None if version.table.is_none()
                && version.metadata.stamp().is_some_and(|stamp| stamp.origin.is_some()) =>
            {
                "an earlier row of the key, from which the next flush copies it".to_owned()
            }
            None if version.table.is_none() => "no file: it is the sum of additions".to_owned(),
            None => "the table, next to the key".to_owned(),
        };
        let mut length = format!("{} bytes", version.value_bytes);
        length.extend(self.stored_bytes().map(|bytes| format!(", stored as {bytes}")));
        length.extend(
            stored
                .iter()
                .filter(|_| parts.is_empty())
                .map(|stored| format!(" ({})", codec_name(stored.codec))),
        );
        let mut lines = vec![
            ("key", keys::format(key)),
            ("revision", version.revision().to_string()),
            ("found in", found_in),
            ("value in", value_in),
            ("length", length),
            (
                "expires",
                version.expires.time().map_or_else(|| "never".into(), |time| views::seconds(time.into())),
            ),
        ];
        lines.extend(self.facts().lines());
        lines.extend(self.meaning().map(|text| ("meaning", text)));
        lines
    }
}
