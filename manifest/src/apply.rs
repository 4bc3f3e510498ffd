//! Applies change-sets to the state and checks their rules.
//!
//! Edits are applied in place, and the previous values are recorded. Some rules can only be checked after the
//! last edit: overlaps, references and shared files. They are checked for the tables, segments and files that
//! the change-set touched. If a rule is broken, the previous values are restored.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::edit::{
    ChangeSet, ColdClaim, ColdObjectState, Edit, Identity, LogChecksum, LogPosition, SealedInfo, TableMeta,
    TimeStep, TransferMark,
};
use crate::key_spaces::KeySpaces;
use crate::state::{InvalidEdit, ManifestState, SegmentKind, SegmentMeta};

impl ManifestState {
    /// Applies a whole change-set, or refuses it without changing the state.
    ///
    /// # Errors
    /// [`InvalidEdit`]: the first rule that the change-set breaks.
    pub fn apply(&mut self, set: &ChangeSet) -> Result<(), InvalidEdit> {
        ChangeSetApplier::run(self, set).map(drop)
    }
}

/// Working data while a change-set is applied.
pub(crate) struct ChangeSetApplier<'a> {
    state: &'a mut ManifestState,
    undo: Undo,
    /// True if the state was empty: this is the first change-set of a manifest file, and may contain a whole
    /// state. Only such a change-set may open several segments in one file: the owner of the file, and the
    /// segments that were remapped to it.
    is_first: bool,
    /// Value of `next_file` after the change-set. Computed before the edits are applied, so that an edit may
    /// use a file number that a later `NextFile` edit allocates.
    next_file: u64,
    /// Tables that the change-set touched.
    touched_tables: BTreeSet<u64>,
    /// Segments that the change-set touched.
    touched_segments: BTreeSet<u64>,
    /// File numbers that a table or segment began to use.
    used: BTreeSet<u64>,
    /// File numbers that a table or segment stopped using.
    released: BTreeSet<u64>,
    /// Files that became cold.
    made_cold: BTreeSet<u64>,
}

impl<'a> ChangeSetApplier<'a> {
    /// Applies the change-set and returns the data to undo it. After an error the state is unchanged.
    pub(crate) fn run(state: &'a mut ManifestState, set: &ChangeSet) -> Result<Undo, InvalidEdit> {
        let is_first = state.number == 0;
        let expected = state.number.saturating_add(1);
        // The first change-set of a rewritten manifest has the number of the last one that it replaces, so
        // any number except 0 is valid there.
        let is_valid_number = if is_first { set.number != 0 } else { set.number == expected };
        if !is_valid_number {
            return Err(InvalidEdit::Number { expected, got: set.number });
        }
        if is_first && !matches!(set.edits.first(), Some(Edit::Identity(_))) {
            return Err(InvalidEdit::NoIdentity);
        }
        let next_files = set.edits.iter().filter_map(|edit| match edit {
            Edit::NextFile(number) => Some(*number),
            _ => None,
        });
        let mut applier = ChangeSetApplier {
            undo: Undo::of(state),
            is_first,
            next_file: next_files.fold(state.next_file, u64::max),
            state,
            touched_tables: BTreeSet::new(),
            touched_segments: BTreeSet::new(),
            used: BTreeSet::new(),
            released: BTreeSet::new(),
            made_cold: BTreeSet::new(),
        };
        match applier.apply_edits(set) {
            Ok(()) => {
                applier.state.number = set.number;
                Ok(applier.undo)
            }
            Err(why) => {
                let ChangeSetApplier { undo, state, .. } = applier;
                undo.run(state);
                Err(why)
            }
        }
    }

    fn apply_edits(&mut self, set: &ChangeSet) -> Result<(), InvalidEdit> {
        for (index, edit) in set.edits.iter().enumerate() {
            match edit {
                Edit::Identity(identity) if self.is_first && index == 0 => {
                    self.state.identity = identity.clone();
                }
                Edit::Identity(_) => return Err(InvalidEdit::SecondIdentity),
                Edit::AddTable(table) => self.add_table(table)?,
                Edit::RemoveTable { id } => self.remove_table(*id)?,
                Edit::MoveTable { id, level } => self.move_table(*id, *level)?,
                Edit::OpenSegment { segment, file, generation, epoch } => {
                    self.open_segment(*segment, *file, *generation, *epoch)?;
                }
                Edit::SealSegment { segment, info } => self.seal_segment(*segment, info)?,
                Edit::RemapSegment { segment, file } => self.remap_segment(*segment, *file)?,
                Edit::AddValueSegment { .. } => self.add_value_segment(edit)?,
                Edit::DropSegment { segment } => self.drop_segment(*segment)?,
                Edit::Flushed { position, membership } => {
                    position_not_below("the flushed position", self.state.flushed, *position)?;
                    self.state.flushed = Some(*position);
                    self.state.membership.clone_from(membership);
                }
                Edit::ReplayFrom { segment } => {
                    not_below("the replay segment", self.state.replay_from.unwrap_or(0), *segment)?;
                    self.state.replay_from = Some(*segment);
                }
                Edit::PurgeFloor(position) => {
                    position_not_below("the purge floor", self.state.purge_floor, *position)?;
                    self.state.purge_floor = Some(*position);
                }
                // `run` has computed the highest value. A number below the current one is allowed and has no
                // effect.
                Edit::NextFile(_) => self.state.next_file = self.next_file,
                Edit::Epoch(epoch) => {
                    not_below("the epoch", self.state.epoch.saturating_add(1), *epoch)?;
                    self.state.epoch = *epoch;
                }
                Edit::LogTime(step) => self.add_time(*step)?,
                Edit::LogChecksum(log) => self.state.log_checksum = Some(*log),
                Edit::Sessions(sessions) => self.state.sessions = Arc::new(sessions.clone()),
                Edit::KeySpace { number, name } => Arc::make_mut(&mut self.state.key_spaces)
                    .apply(*number, name.as_deref())
                    .map_err(|why| InvalidEdit::KeySpace { number: *number, why })?,
                Edit::ColdObject { object, state } => self.set_object(*object, *state)?,
                Edit::ColdClaim(claim) => self.state.cold.claim = *claim,
                Edit::Transfer(mark) => self.state.transfer = *mark,
                Edit::HistoryFloor(floor) => {
                    if let (Some(from), Some(to)) = (self.state.history_floor, *floor) {
                        not_below("the history floor", from, to)?;
                    }
                    self.state.history_floor = *floor;
                }
            }
        }
        self.remove_unneeded_times();
        self.remove_outdated_checksum();
        self.check_touched()
    }

    fn set_object(&mut self, object: u128, to: ColdObjectState) -> Result<(), InvalidEdit> {
        let cold = &self.state.cold;
        cold.check(object, to, self.is_first).map_err(|why| InvalidEdit::ColdObject { object, why })?;
        self.undo.entries.push(Before::Object(object, self.state.set_object(object, to)));
        if let ColdObjectState::InUse { file } = to {
            self.made_cold.insert(file);
        }
        Ok(())
    }

    /// Checks that a file with an object belongs to a sealed segment.
    fn check_cold_file(&self, file: u64) -> Result<(), InvalidEdit> {
        match self.state.cold.object_of(file) {
            Some(object) if self.state.owner_of(file).is_none_or(|owner| owner.sealed.is_none()) => {
                Err(InvalidEdit::ColdObject {
                    object,
                    why: "it is in use, but no sealed segment owns its file",
                })
            }
            _ => Ok(()),
        }
    }

    fn add_time(&mut self, step: TimeStep) -> Result<(), InvalidEdit> {
        if let Some(last) = self.state.times.last() {
            not_below("the log time", u64::from(last.time) + 1, u64::from(step.time))?;
            not_below("the entry of a log time", last.index.saturating_add(1), step.index)?;
        }
        Arc::make_mut(&mut self.state.times).push(step);
        Ok(())
    }

    /// Removes the steps of the log time that no readable state needs. Of the steps at or before the oldest
    /// readable entry, only the last one is needed. Example: with steps at the entries 1, 5 and 9, and 6 as
    /// the oldest readable entry, the step at 1 is removed.
    fn remove_unneeded_times(&mut self) {
        let Some(flushed) = self.state.flushed else { return };
        // `history_floor` is the index of an entry, not a revision.
        let oldest = self.state.history_floor.map_or(flushed.index, |floor| floor.min(flushed.index));
        let up_to_oldest = self.state.times.partition_point(|step| step.index <= oldest);
        if up_to_oldest > 1 {
            Arc::make_mut(&mut self.state.times).drain(..up_to_oldest - 1);
        }
    }

    /// Removes the checksum of the log if it does not cover exactly the entries that are in tables.
    fn remove_outdated_checksum(&mut self) {
        let flushed = self.state.flushed.map(|flushed| flushed.index);
        self.state.log_checksum.take_if(|log| Some(log.index) != flushed);
    }

    fn add_table(&mut self, table: &TableMeta) -> Result<(), InvalidEdit> {
        if self.state.tables.contains_key(&table.id) {
            return Err(InvalidEdit::KnownTable { id: table.id });
        }
        plausible_table(table).map_err(|why| InvalidEdit::Table { id: table.id, why })?;
        let may_be_shared = false;
        self.use_file(table.id, may_be_shared)?;
        self.set_table(table.id, Some(table.clone()));
        Ok(())
    }

    fn remove_table(&mut self, id: u64) -> Result<(), InvalidEdit> {
        if !self.state.tables.contains_key(&id) {
            return Err(InvalidEdit::UnknownTable { id });
        }
        self.set_table(id, None);
        self.released.insert(id);
        Ok(())
    }

    fn move_table(&mut self, id: u64, level: u8) -> Result<(), InvalidEdit> {
        let mut table = self.state.tables.get(&id).cloned().ok_or(InvalidEdit::UnknownTable { id })?;
        table.level = level;
        self.set_table(id, Some(table));
        Ok(())
    }

    fn open_segment(
        &mut self,
        segment: u64,
        file: u64,
        generation: u32,
        epoch: u64,
    ) -> Result<(), InvalidEdit> {
        self.new_segment(SegmentMeta { segment, file, generation, epoch, ..SegmentMeta::default() })
    }

    /// Applies an [`Edit::AddValueSegment`]. Other edits have no effect.
    fn add_value_segment(&mut self, edit: &Edit) -> Result<(), InvalidEdit> {
        let Edit::AddValueSegment { segment, file, generation, epoch, end, values, value_bytes } = *edit
        else {
            return Ok(());
        };
        let summary = SealedInfo { end, values, value_bytes, ..SealedInfo::default() };
        let (kind, sealed) = (SegmentKind::Values, Some(summary));
        self.new_segment(SegmentMeta { segment, kind, file, generation, epoch, sealed, remapped: false })
    }

    fn new_segment(&mut self, new: SegmentMeta) -> Result<(), InvalidEdit> {
        if self.state.segments.contains_key(&new.segment) {
            return Err(InvalidEdit::KnownSegment { segment: new.segment });
        }
        // The first change-set has the whole state: it adds all segments of a shared file one by one.
        let may_be_shared = self.is_first;
        self.use_file(new.file, may_be_shared)?;
        self.set_segment(new.segment, Some(new));
        Ok(())
    }

    fn seal_segment(&mut self, segment: u64, info: &SealedInfo) -> Result<(), InvalidEdit> {
        let mut sealed = self.segment(segment)?;
        if sealed.sealed.is_some() {
            return Err(InvalidEdit::SealedSegment { segment });
        }
        plausible_sealed(info).map_err(|why| InvalidEdit::Segment { segment, why })?;
        sealed.sealed = Some(info.clone());
        self.set_segment(segment, Some(sealed));
        Ok(())
    }

    fn remap_segment(&mut self, segment: u64, file: u64) -> Result<(), InvalidEdit> {
        let mut remapped = self.sealed_segment(segment)?;
        // In the first change-set, which has the whole state, `OpenSegment` has named the new file already.
        let is_there_already = self.is_first && file == remapped.file;
        if !is_there_already {
            let may_be_shared = true;
            self.use_file(file, may_be_shared)?;
            self.released.insert(remapped.file);
        }
        remapped.file = file;
        remapped.remapped = true;
        self.set_segment(segment, Some(remapped));
        Ok(())
    }

    fn drop_segment(&mut self, segment: u64) -> Result<(), InvalidEdit> {
        let dropped = self.sealed_segment(segment)?;
        self.released.insert(dropped.file);
        self.set_segment(segment, None);
        Ok(())
    }

    fn segment(&self, segment: u64) -> Result<SegmentMeta, InvalidEdit> {
        self.state.segments.get(&segment).cloned().ok_or(InvalidEdit::UnknownSegment { segment })
    }

    fn sealed_segment(&self, segment: u64) -> Result<SegmentMeta, InvalidEdit> {
        let state = self.segment(segment)?;
        if state.sealed.is_none() {
            return Err(InvalidEdit::OpenSegment { segment });
        }
        Ok(state)
    }

    /// Marks a file number as used. The number must be allocated and unused. A number that this change-set
    /// released is refused, too, because its old file is deleted only later. If `may_be_shared` is true,
    /// other segments may use the file if they began to use it in this change-set.
    fn use_file(&mut self, file: u64, may_be_shared: bool) -> Result<(), InvalidEdit> {
        if file >= self.next_file {
            return Err(InvalidEdit::FileNotTaken { file, next_file: self.next_file });
        }
        let is_shared = may_be_shared && self.used.contains(&file);
        if self.released.contains(&file) || (self.state.index.users(file) > 0 && !is_shared) {
            return Err(InvalidEdit::FileInUse { file });
        }
        self.used.insert(file);
        Ok(())
    }

    fn set_table(&mut self, id: u64, table: Option<TableMeta>) {
        let before = self.state.set_table(id, table);
        self.undo.entries.push(Before::Table(id, before.map(Box::new)));
        self.touched_tables.insert(id);
    }

    fn set_segment(&mut self, id: u64, segment: Option<SegmentMeta>) {
        let before = self.state.set_segment(id, segment);
        self.undo.entries.push(Before::Segment(id, before.map(Box::new)));
        self.touched_segments.insert(id);
    }

    /// Checks the rules that may be broken between two edits, but not after the last one.
    fn check_touched(&self) -> Result<(), InvalidEdit> {
        self.touched_tables
            .iter()
            .filter_map(|id| self.state.tables.get(id))
            .try_for_each(|t| self.check_table(t))?;
        self.touched_segments.iter().try_for_each(|segment| self.check_segment(*segment))?;
        // Only a file that a segment began or stopped using can have a wrong owner.
        self.used.union(&self.released).try_for_each(|file| self.check_file_owner(*file))?;
        self.made_cold.union(&self.released).try_for_each(|file| self.check_cold_file(*file))?;
        self.check_replay_segment()?;
        let floor = self.state.purge_floor.map_or(0, |position| position.index);
        let flushed = self.state.flushed.map_or(0, |position| position.index);
        if floor > flushed {
            return Err(InvalidEdit::PurgeAboveFlushed { floor, flushed });
        }
        Ok(())
    }

    fn check_replay_segment(&self) -> Result<(), InvalidEdit> {
        let Some(segment) = self.state.replay_from else { return Ok(()) };
        match self.state.segments.get(&segment) {
            Some(found) if found.kind == SegmentKind::Values => Err(InvalidEdit::ReplayOfValues { segment }),
            Some(found) if found.remapped => Err(InvalidEdit::ReplayOfRemapped { segment, file: found.file }),
            Some(_) => Ok(()),
            None => Err(InvalidEdit::UnknownSegment { segment }),
        }
    }

    /// Checks that the table overlaps no other table of its level, except at level 0, and that it points only
    /// to known segments.
    fn check_table(&self, table: &TableMeta) -> Result<(), InvalidEdit> {
        let level = table.level;
        let overlap = |left: u64, right: u64| InvalidEdit::Overlap { level, left, right };
        let (before, after) = self.state.index.neighbours(table);
        if let Some(before) = before.and_then(|id| self.state.tables.get(&id))
            && before.largest >= table.smallest
        {
            return Err(overlap(before.id, table.id));
        }
        if let Some(after) = after.and_then(|id| self.state.tables.get(&id))
            && table.largest >= after.smallest
        {
            return Err(overlap(table.id, after.id));
        }
        match table.refs.iter().find(|r| !self.state.segments.contains_key(&r.segment)) {
            Some(unknown) => Err(InvalidEdit::PointsNowhere { table: table.id, segment: unknown.segment }),
            None => Ok(()),
        }
    }

    /// Checks that at most one segment owns the file, and that remapped segments are only in the file of a
    /// value segment.
    fn check_file_owner(&self, file: u64) -> Result<(), InvalidEdit> {
        let mut owners = self.state.segments_in(file).filter(|segment| !segment.remapped);
        let owner = owners.next();
        if owners.next().is_some() {
            return Err(InvalidEdit::FileInUse { file });
        }
        match self.state.segments_in(file).find(|segment| segment.remapped) {
            Some(moved) if owner.is_none_or(|owner| owner.kind != SegmentKind::Values) => {
                Err(InvalidEdit::NoOwner { segment: moved.segment, file })
            }
            _ => Ok(()),
        }
    }

    /// Checks a touched segment. If it was dropped, no table may point to it. Otherwise, its epoch must not
    /// be above that of the state.
    fn check_segment(&self, id: u64) -> Result<(), InvalidEdit> {
        let Some(segment) = self.state.segments.get(&id) else {
            return match self.state.index.tables_pointing_to(id) {
                0 => Ok(()),
                tables => Err(InvalidEdit::PointedTo { segment: id, tables }),
            };
        };
        if segment.epoch > self.state.epoch {
            let (epoch, last) = (segment.epoch, self.state.epoch);
            return Err(InvalidEdit::EpochAhead { segment: id, epoch, last });
        }
        Ok(())
    }
}

fn plausible_table(table: &TableMeta) -> Result<(), &'static str> {
    let ascending = table.refs.is_sorted_by(|a, b| a.segment < b.segment);
    let rules = [
        (table.smallest <= table.largest, "its smallest key is above its largest"),
        (table.seq_min <= table.seq_max, "its lowest seq is above its highest"),
        (table.tombstones <= table.entries, "it has more tombstones than entries"),
        (ascending, "its references do not ascend by segment"),
    ];
    check_rules(&rules)
}

fn plausible_sealed(info: &SealedInfo) -> Result<(), &'static str> {
    let indexes = match (info.first_index, info.last_index) {
        (Some(first), Some(last)) => first <= last,
        (None, None) => true,
        _ => false,
    };
    let rules = [
        (indexes, "its first index is above its last, or one of the two is missing"),
        (info.terms.is_sorted_by(|a, b| a.term < b.term), "its terms do not ascend"),
    ];
    check_rules(&rules)
}

/// Returns the error of the first rule that does not hold. A rule is a condition and its error.
fn check_rules(rules: &[(bool, &'static str)]) -> Result<(), &'static str> {
    rules.iter().find(|(holds, _)| !holds).map_or(Ok(()), |(_, why)| Err(*why))
}

/// Checks that the new position `to` is not below `from`, in index and term.
fn position_not_below(
    what: &'static str,
    from: Option<LogPosition>,
    to: LogPosition,
) -> Result<(), InvalidEdit> {
    let from = from.unwrap_or_default();
    not_below(what, from.index, to.index)?;
    not_below(what, from.term, to.term)
}

/// Checks that the new number `to` is not below `from`.
fn not_below(what: &'static str, from: u64, to: u64) -> Result<(), InvalidEdit> {
    if to < from { Err(InvalidEdit::Backwards { what, from, to }) } else { Ok(()) }
}

/// State from before a change-set, as far as the change-set may have changed it. Undoes a change-set that broke a
/// rule, could not be written, or was applied only to check it.
#[derive(Debug)]
pub(crate) struct Undo {
    /// Previous values of the changed tables and segments, in the order of the changes.
    pub(crate) entries: Vec<Before>,
    identity: Identity,
    flushed: Option<LogPosition>,
    membership: Vec<u8>,
    replay_from: Option<u64>,
    purge_floor: Option<LogPosition>,
    next_file: u64,
    epoch: u64,
    times: Arc<Vec<TimeStep>>,
    key_spaces: Arc<KeySpaces>,
    history_floor: Option<u64>,
    log_checksum: Option<LogChecksum>,
    sessions: Arc<Vec<u8>>,
    claim: ColdClaim,
    transfer: Option<TransferMark>,
    number: u64,
}

/// Id and previous value of a table, segment or object; `None` if it did not exist.
#[derive(Debug)]
pub(crate) enum Before {
    Table(u64, Option<Box<TableMeta>>),
    Segment(u64, Option<Box<SegmentMeta>>),
    Object(u128, ColdObjectState),
}

impl Undo {
    pub(crate) fn of(state: &ManifestState) -> Self {
        Self {
            entries: Vec::new(),
            identity: state.identity.clone(),
            flushed: state.flushed,
            membership: state.membership.clone(),
            replay_from: state.replay_from,
            purge_floor: state.purge_floor,
            next_file: state.next_file,
            epoch: state.epoch,
            times: state.times.clone(),
            key_spaces: state.key_spaces.clone(),
            history_floor: state.history_floor,
            log_checksum: state.log_checksum,
            sessions: state.sessions.clone(),
            claim: state.cold.claim,
            transfer: state.transfer,
            number: state.number,
        }
    }

    /// Restores the state from before the change-set.
    pub(crate) fn run(self, state: &mut ManifestState) {
        for entry in self.entries.into_iter().rev() {
            match entry {
                Before::Table(id, previous) => drop(state.set_table(id, previous.map(|boxed| *boxed))),
                Before::Segment(id, previous) => drop(state.set_segment(id, previous.map(|boxed| *boxed))),
                Before::Object(object, previous) => _ = state.set_object(object, previous),
            }
        }
        state.identity = self.identity;
        state.flushed = self.flushed;
        state.membership = self.membership;
        state.replay_from = self.replay_from;
        state.purge_floor = self.purge_floor;
        state.next_file = self.next_file;
        state.epoch = self.epoch;
        state.times = self.times;
        state.key_spaces = self.key_spaces;
        state.history_floor = self.history_floor;
        state.log_checksum = self.log_checksum;
        state.sessions = self.sessions;
        state.cold.claim = self.claim;
        state.transfer = self.transfer;
        state.number = self.number;
    }
}
