//! Checks files without a manifest: each one against its own checksums.

use std::convert::Infallible;
use std::io::ErrorKind;

use kv_manifest::DirectoryIdentity;
use kv_manifest::names::{self, FileName};
use kv_vlog::{SalvageFile, Salvaged};

use super::{DirectoryCheck, Problem};
use crate::cold::stub::Stub;
use crate::error::StoreError;
use crate::table::TableReader;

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
        let file = SalvageFile::open(&*self.vfs, &self.dir.join(name))?;
        let problem = |offset, why| Problem { file: name.into(), offset: Some(offset), why };
        let report = &mut self.report;
        report.segments += 1;
        if let Err(why) = file.header() {
            report.add_problem(problem(0, why.into()));
        }
        // Only a segment of the log can end with an unfinished write, and only before it has its footer.
        let is_durable = file.has_footer() || file.is_value_segment();
        let separate_bytes_min = 0;
        let Ok(()) = file.salvage(file.bytes(), is_durable, separate_bytes_min, &mut |found| {
            match found {
                Salvaged::Entry(entry) => report.records += 1 + entry.payload.ops().len() as u64,
                Salvaged::Values(values) => report.records += 1 + values.len() as u64,
                Salvaged::Vote(_) | Salvaged::Truncate(_) => report.records += 1,
                Salvaged::Committed(_) => {}
                Salvaged::Damage { from, why, .. } => report.add_problem(problem(from, why)),
                Salvaged::Torn { from, why } => report.note(format!(
                    "{name}, offset {from}: what follows is unused, an unfinished write, or damage: {why}"
                )),
            }
            Ok::<(), Infallible>(())
        });
        Ok(())
    }
}
