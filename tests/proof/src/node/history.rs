//! Model of the versions of one object, written from `docs/dev/format/versions.md`: a list, and the keys under which it is stored.

use bytes::Bytes;
use kv_lsm::VersionMetadata;
use kv_lsm::keeping::{
    KeepOrder, KeepRule, NULL_VERSION, RetainUntil, RetentionMode, VersionLock, VersionStamp, kept_key,
    object_of,
};
use kv_vlog::{Expiry, LogTime, Op};

use super::replica::Contents;

type Row = (u64, Bytes, Expiry, VersionMetadata);

/// Circumstances of one change.
#[derive(Clone, Copy)]
pub struct ChangeMoment {
    pub seq: u64,
    pub shift: u64,
    pub time: LogTime,
    pub written_at: u32,
}

struct ModelVersion {
    stamp: VersionStamp,
    row: Row,
    /// Its key before the change; `None` if the change has made or amended it.
    stored_as: Option<Bytes>,
}

/// All versions of an object, oldest first.
pub struct ObjectHistory {
    object: Bytes,
    versions: Vec<ModelVersion>,
}

impl ObjectHistory {
    /// Takes the versions out of the contents.
    pub fn take(contents: &mut Contents, object: &Bytes) -> Self {
        let rows = contents.extract_if(.., |key, _| key == object || object_of(key).as_ref() == Some(object));
        let version = |(key, row): (Bytes, Row)| {
            let null = VersionStamp {
                id: row.3.revision().unwrap_or(row.0),
                is_null: true,
                ..VersionStamp::default()
            };
            ModelVersion { stamp: row.3.stamp().copied().unwrap_or(null), row, stored_as: Some(key) }
        };
        let mut versions: Vec<_> = rows.map(version).collect();
        versions.sort_by_key(|version| version.stamp.id);
        Self { object: object.clone(), versions }
    }

    pub fn stamps(&self) -> impl DoubleEndedIterator<Item = VersionStamp> {
        self.versions.iter().map(|version| version.stamp)
    }

    /// Makes a change; `None` if it is refused. `written`: the value that a put or an addition stores.
    pub fn change(
        &mut self,
        rule: KeepRule,
        op: &Op,
        order: Option<KeepOrder>,
        written: Option<Row>,
        at: ChangeMoment,
    ) -> Option<()> {
        allow(!rule.is_closed || order.as_ref().is_some_and(KeepOrder::is_removal))?;
        let now = u64::from(at.written_at.min(at.time + 3_600));
        match (op, order) {
            (Op::EditVersion { id, .. }, Some(KeepOrder::Discard)) => self.discard(*id, at),
            (Op::EditVersion { id, .. }, order) => self.edit(*id, order?, now),
            (_, Some(KeepOrder::Restore(stamp))) => {
                self.restore(stamp, written?, at);
                Some(())
            }
            (_, Some(KeepOrder::Insert { stamp, written_at })) => {
                self.insert(stamp, written?, written_at, at);
                Some(())
            }
            (_, Some(KeepOrder::Mend(id))) => self.mend(id, written?),
            (_, Some(KeepOrder::Lock(lock))) => self.write(rule, written, lock, now, at),
            _ => self.write(rule, written, VersionLock::default(), now, at),
        }
    }

    fn position(&self, id: u64) -> Option<usize> {
        self.stamps().position(|stamp| if id == NULL_VERSION { stamp.is_null } else { stamp.id == id })
    }

    fn write(
        &mut self,
        rule: KeepRule,
        written: Option<Row>,
        mut lock: VersionLock,
        now: u64,
        at: ChangeMoment,
    ) -> Option<()> {
        if rule.is_suspended {
            self.edit(NULL_VERSION, KeepOrder::Remove { bypasses_governance: false }, now)?;
        }
        let is_marker = written.is_none();
        let (_, value, expires, metadata) =
            written.unwrap_or((0, Bytes::new(), Expiry::NEVER, VersionMetadata::default()));
        allow(expires == Expiry::NEVER)?;
        let default = rule.default_retention.filter(|_| !is_marker);
        let default =
            default.map(|(mode, seconds)| RetainUntil { mode, until: now.max(at.time.into()) + seconds });
        lock.retention = lock.retention.or(default);
        let stamp = VersionStamp {
            id: at.seq + at.shift,
            is_null: rule.is_suspended,
            is_marker,
            lock,
            ..VersionStamp::default()
        };
        let row = (at.seq, value, expires, VersionMetadata::new(Some(at.written_at), metadata.attributes()));
        self.versions.push(ModelVersion { stamp, row, stored_as: None });
        Some(())
    }

    fn restore(&mut self, mut stamp: VersionStamp, row: Row, at: ChangeMoment) {
        if self.position(stamp.id).is_none() {
            stamp.id = stamp.id.min(at.seq + at.shift);
            stamp.is_null &= self.position(NULL_VERSION).is_none();
            stamp.origin = (!stamp.is_marker).then_some(at.seq);
            self.versions.push(ModelVersion { stamp, row, stored_as: None });
            self.versions.sort_by_key(|version| version.stamp.id);
        }
    }

    fn insert(&mut self, stamp: VersionStamp, mut row: Row, written_at: Option<u32>, at: ChangeMoment) {
        let newest = self.stamps().next_back();
        let would_revive = newest.is_none_or(|newest| newest.is_marker && newest.id < stamp.id)
            && !stamp.is_marker
            && stamp.id < at.seq + at.shift;
        row.3 = VersionMetadata::new(written_at, row.3.attributes());
        self.restore(VersionStamp { replaced_at: None, ..stamp }, row, at);
        if let Some(replaced_at) = stamp.replaced_at.filter(|_| would_revive) {
            self.add_marker(stamp.id + 1, replaced_at.max(written_at.unwrap_or(0)), at);
        }
    }

    fn mend(&mut self, id: u64, (seq, value, ..): Row) -> Option<()> {
        let at = self.position(id)?;
        let ModelVersion { stamp, row, stored_as } = &mut self.versions[at];
        allow(!stamp.is_marker && row.1.len() == value.len())?;
        (row.0, row.1) = (seq, value);
        stamp.origin = stamp.replaced_at.map(|_| seq);
        *stored_as = None;
        Some(())
    }

    fn discard(&mut self, id: u64, at: ChangeMoment) -> Option<()> {
        let Some(position) = self.position(id) else { return Some(()) };
        allow(!self.versions.remove(position).stamp.is_marker)?;
        if position > 0 && position == self.versions.len() {
            self.add_marker(at.seq + at.shift, at.written_at, at);
        }
        Some(())
    }

    fn add_marker(&mut self, id: u64, written_at: u32, at: ChangeMoment) {
        let stamp = VersionStamp { id, is_marker: true, ..VersionStamp::default() };
        let row = (at.seq, Bytes::new(), Expiry::NEVER, VersionMetadata::new(Some(written_at), Bytes::new()));
        self.versions.push(ModelVersion { stamp, row, stored_as: None });
    }

    fn edit(&mut self, id: u64, order: KeepOrder, now: u64) -> Option<()> {
        let Some(at) = self.position(id) else {
            return allow(order.is_removal());
        };
        let is_newest = at + 1 == self.versions.len();
        let ModelVersion { stamp, row, stored_as } = &mut self.versions[at];
        let lock = stamp.lock;
        let running = lock.retention.filter(|retention| now < retention.until);
        let yields = |bypasses| {
            running.is_none_or(|retention| bypasses && retention.mode == RetentionMode::Governance)
        };
        match order {
            KeepOrder::Remove { bypasses_governance } | KeepOrder::Withdraw { bypasses_governance } => {
                allow(yields(bypasses_governance) && !lock.has_legal_hold)?;
                self.versions.remove(at);
                return Some(());
            }
            KeepOrder::Expire => {
                if running.is_none() && !lock.has_legal_hold && (!is_newest || stamp.is_marker && at == 0) {
                    self.versions.remove(at);
                }
                return Some(());
            }
            KeepOrder::SetRetention { retention, bypasses_governance } => {
                let is_longer = running
                    .zip(retention)
                    .is_some_and(|(old, new)| old.mode == new.mode && old.until <= new.until);
                allow(is_longer || yields(bypasses_governance))?;
                stamp.lock.retention = retention;
            }
            KeepOrder::SetLegalHold(is_on) => stamp.lock.has_legal_hold = is_on,
            KeepOrder::SetAttributes(attributes) => {
                row.3 = VersionMetadata::new(row.3.written_at(), attributes)
            }
            _ => return None,
        }
        *stored_as = None;
        allow(!stamp.is_marker)
    }

    /// Puts the versions back. Each one that is new, amended or under another key becomes a row of this change.
    pub fn store(self, contents: &mut Contents, at: ChangeMoment) {
        for (newer, ModelVersion { mut stamp, mut row, stored_as }) in
            self.versions.into_iter().rev().enumerate()
        {
            let is_current = newer == 0 && !stamp.is_marker;
            let hidden = kept_key(&self.object, if stamp.is_null { NULL_VERSION } else { stamp.id });
            let key = if is_current { self.object.clone() } else { hidden };
            if stored_as.as_ref() != Some(&key) {
                stamp.replaced_at = (!is_current).then(|| stamp.replaced_at.unwrap_or(at.time));
                stamp.origin = stamp.origin.or((row.0 != at.seq).then_some(row.0));
                row.0 = at.seq;
                row.3 =
                    row.3.with_revision(if at.shift == 0 { 0 } else { at.seq + at.shift }).with_stamp(stamp);
            }
            contents.insert(key, row);
        }
    }
}

fn allow(is_allowed: bool) -> Option<()> {
    is_allowed.then_some(())
}
