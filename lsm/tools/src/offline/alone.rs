//! Checks files without a manifest: each one against its own checksums.

use std::io::ErrorKind;

use kv_lsm::StoreError;
use kv_lsm::raw::Stub;
use kv_lsm::table::TableReader;
use kv_manifest::DirectoryIdentity;
use kv_manifest::names::{self, FileName};
use kv_vlog::{Record, SegmentDamage, SegmentInspector, VlogError};

use super::{DirectoryCheck, Problem};

const UNKNOWN: &str = "files that no usable manifest names were checked alone. This cannot show whether such files are \
                       missing or obsolete, or whether a segment has lost its end";

impl DirectoryCheck<'_> {
    /// Checks the tables, segments and stubs whose names `is_wanted` accepts.
    pub(super) fn check_alone(&mut self, is_wanted: &dyn Fn(&str) -> bool) -> Result<(), StoreError> {
        let mut files = self.vfs.list(&self.dir)?;
        files.retain(|file| !file.is_dir && is_wanted(&file.name));
        self.progress.total_bytes += files.iter().map(|file| file.len).sum::<u64>();
        for file in files {
            let checked = match names::parse(&file.name) {
                Some(FileName::Table(_)) => self.check_table_alone(&file.name),
                Some(FileName::Segment(_)) => self.check_segment_alone(&file.name),
                Some(FileName::Stub(number)) => Stub::read(&*self.vfs, &self.dir, number)
                    .and_then(|stub| stub.read_body(&*self.vfs, &self.dir, number))
                    .map(drop),
                _ => Ok(()),
            };
            checked.or_else(|error| self.report_damage(&file.name, error))?;
            self.advance(file.len);
        }
        self.report.note(UNKNOWN);
        Ok(())
    }

    /// Checks the file `PLACE`, with whose damage no node starts.
    pub(super) fn check_directory_identity(&mut self) -> Result<(), StoreError> {
        let file = names::DIRECTORY_IDENTITY;
        let error = match DirectoryIdentity::read(&*self.vfs, &self.dir.join(file)) {
            Ok(_) => return Ok(()),
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                StoreError::Damaged("its contents make no sense: remove it".into())
            }
            Err(error) => error.into(),
        };
        self.report_damage(file, error)
    }

    fn check_table_alone(&mut self, name: &str) -> Result<(), StoreError> {
        self.report.tables += 1;
        Ok(TableReader::open_without_manifest(&self.vfs, &self.dir.join(name))?.verify()?)
    }

    fn check_segment_alone(&mut self, name: &str) -> Result<(), StoreError> {
        // An unreadable file is a problem in the report, and does not end the check.
        let of_file = |error| match error {
            VlogError::Io(error) => StoreError::Io(error),
            other => other.into(),
        };
        let mut inspector =
            SegmentInspector::open(&*self.vfs, &self.dir.join(name), None).map_err(of_file)?;
        self.report.segments += 1;
        while let Some(group) = inspector.next_group().map_err(of_file)? {
            for SegmentDamage { offset, why, .. } in group.damage {
                self.report.add_problem(Problem::new(name, Some(offset), why));
            }
            for (_, _, record) in &group.records {
                self.report.records += match record {
                    Record::Entry(_, ops) => 1 + ops.len() as u64,
                    Record::Values(values) => 1 + values.len() as u64,
                    Record::Vote(_) | Record::Truncate(_) => 1,
                    Record::Footer => 0,
                };
            }
        }
        Ok(())
    }
}
