//! Transfers between two stores of one process, step by step as two nodes run them.

use std::sync::Arc;

use bytes::Bytes;
use kv_lsm::cold::waiting;
use kv_lsm::transfer::{
    FillRecord, IncomingTransfer, OutgoingTransfer, RoundLimits, RoundTotals, ValueChoice, ValueFill,
};
use kv_lsm::{LogTime, Position, StateImport, Store, StoreError};
use kv_vfs::Patience;

/// A round after its survey. Dropping it is like a lost connection.
#[derive(Debug)]
pub struct LocalRound {
    outgoing: Arc<OutgoingTransfer>,
    incoming: IncomingTransfer,
    fill: ValueFill,
    totals: RoundTotals,
    head: StateHead,
}

/// Parts of a state that are not in its versions.
#[derive(Debug)]
struct StateHead {
    at: Position,
    time: LogTime,
    membership: Option<(Position, Bytes)>,
    log_checksum: Option<u64>,
    sessions: Bytes,
}

/// A state that the receiver has staged completely.
#[derive(Debug)]
pub struct StagedState {
    import: StateImport,
    head: StateHead,
}

impl LocalRound {
    /// Runs the survey of the sender's current state.
    ///
    /// # Errors
    /// Those of the stores, as in all other methods.
    pub fn begin(from: &Store, to: &Arc<Store>, limits: RoundLimits) -> Result<Self, StoreError> {
        let export = from.export();
        let head = StateHead {
            at: export.at().expect("the sender has entries"),
            time: export.time(),
            membership: export.membership(),
            log_checksum: export.log_checksum(),
            sessions: export.sessions(),
        };
        let outgoing = Arc::new(OutgoingTransfer::new(export)?);
        let mut incoming = IncomingTransfer::begin(to, head.at)?;
        let (mut choice, mut next) = (ValueChoice::new(limits), Some(Bytes::new()));
        while let Some(from) = next {
            let page = outgoing.survey_page(from)?;
            choice.add(&outgoing, &page, &incoming.survey(&page.versions)?)?;
            next = page.next;
        }
        let totals = choice.totals();
        incoming.end_survey(totals)?;
        Ok(Self { fill: ValueFill::new(outgoing.clone(), choice), outgoing, incoming, totals, head })
    }

    /// Runs rounds until one has sent all values. Returns that one, and the length of the values of all.
    pub fn until_filled(
        from: &Store,
        to: &Arc<Store>,
        limits: RoundLimits,
    ) -> Result<(Self, u64), StoreError> {
        let mut sent_bytes = 0;
        loop {
            let mut round = Self::begin(from, to, limits)?;
            sent_bytes += round.send(u64::MAX)?;
            if round.totals.is_last_round() {
                return Ok((round, sent_bytes));
            }
            round.save()?;
        }
    }

    /// Returns the result of the survey.
    #[must_use]
    pub fn totals(&self) -> RoundTotals {
        self.totals
    }

    /// Sends values until they have at least so many bytes, or none is left. Returns their length.
    pub fn send(&mut self, bytes_min: u64) -> Result<u64, StoreError> {
        let mut sent_bytes = 0;
        while sent_bytes < bytes_min
            && let page = waiting(Patience::Background, || self.fill.next_page())?
            && !page.is_empty()
        {
            sent_bytes += page.iter().map(FillRecord::bytes).sum::<u64>();
            self.incoming.store_values(page)?;
        }
        Ok(sent_bytes)
    }

    /// Makes the sent values durable.
    pub fn save(&mut self) -> Result<(), StoreError> {
        self.incoming.save()
    }

    /// Lists all versions. Calls `meanwhile` before the receiver records its new tables.
    pub fn adopt(mut self, meanwhile: impl FnOnce()) -> Result<StagedState, StoreError> {
        self.incoming.begin_adoption()?;
        let mut after = None;
        while let list = self.outgoing.version_page(after.as_ref())?
            && let Some(last) = list.versions.last()
        {
            self.incoming.adopt(&list.versions)?;
            after = Some(last.key.clone());
        }
        meanwhile();
        let mut import = self.incoming.finish()?;
        import.set_sessions(&self.head.sessions)?;
        self.head.log_checksum.into_iter().for_each(|checksum| import.set_log_checksum(checksum));
        Ok(StagedState { import, head: self.head })
    }
}

impl StagedState {
    /// Replaces the state of the receiver.
    ///
    /// # Errors
    /// Those of the store.
    pub fn install(self, to: &Store) -> Result<(), StoreError> {
        let StateHead { at, time, membership, .. } = self.head;
        assert!(to.install(self.import, at, time, membership)?, "{at:?} was applied here already");
        Ok(())
    }
}

/// Runs a whole transfer. Returns the length of the sent values.
///
/// # Errors
/// Those of the stores.
pub fn transfer(from: &Store, to: &Arc<Store>, limits: RoundLimits) -> Result<u64, StoreError> {
    let (round, sent_bytes) = LocalRound::until_filled(from, to, limits)?;
    round.adopt(|| {})?.install(to)?;
    Ok(sent_bytes)
}
