//! Finds the state at a point of the history.

use std::path::Path;

use kv_manifest::ManifestState;

use super::point::{HistoryPoint, present_second};
use crate::exit::{Exit, Failure};
use crate::progress::message;
use crate::timeline::{ChangeStamp, NEWEST_STATE, Timeline, extent_text};
use crate::{local, views};

/// The state after a change-set.
pub struct PastManifest {
    /// The state.
    pub state: ManifestState,
    /// The change-set.
    pub stamp: ChangeStamp,
    /// Name of the file that has it.
    pub file: String,
    /// The timeline, read to the end of that file.
    pub timeline: Timeline,
}

impl PastManifest {
    /// Returns the state at a point; without one, the newest state. Reads from the last whole state before the point.
    ///
    /// # Errors
    /// The history does not tell this state.
    pub fn at(path: &Path, point: Option<HistoryPoint>) -> Result<Self, Failure> {
        let mut timeline = Timeline::open(path, point.map_or(NEWEST_STATE, HistoryPoint::start))?;
        let next = timeline.find(|step| point.is_some_and(|point| point.is_before(step.stamp())));
        let why_missing = match (point, &next) {
            (Some(point), Some(next)) => point.why_missing_before(next),
            (Some(point), None) => why_after_end(path, point, &timeline)?,
            (None, _) => None,
        };
        if let Some(why) = why_missing {
            return Err(timeline.unanswered(&why));
        }
        let (Some(state), Some(stamp)) = (timeline.state().cloned(), timeline.reached()) else {
            let why = why_unknown(&timeline);
            return Err(timeline.unanswered(&why));
        };
        let file = timeline.file().to_owned();
        if next.is_some_and(|next| next.found.file == file) {
            // The exit code must not depend on the place of the damage in the file.
            timeline.find(|step| step.found.file != file);
        }
        Ok(Self { state, stamp, file, timeline })
    }
}

/// Returns the reason why the last state is not that of a point which no change-set follows.
fn why_after_end(path: &Path, point: HistoryPoint, timeline: &Timeline) -> Result<Option<String>, Failure> {
    let Some(last) = timeline.reached().filter(|last| point.is_after(*last)) else { return Ok(None) };
    let HistoryPoint::Second(second) = point else {
        return Ok(Some(format!("there is no {point}: {}", extent_text(path)?)));
    };
    let now = present_second();
    if second > now {
        let why = format!("{point} is in the future: it is {} now", views::seconds(now));
        return Err(Failure::new(Exit::Usage, why));
    }
    if local::is_file(path) || timeline.exit() != Exit::Ok {
        message(&format!(
            "note: nothing after {last} can be read here, so the state may have changed until {point}"
        ));
    }
    Ok(None)
}

/// Says why the timeline does not know the state that it has reached.
pub fn why_unknown(timeline: &Timeline) -> String {
    let Some(reached) = timeline.reached() else { return "no change-set can be read".into() };
    let mut why = format!("the state after change-set {} is unknown", reached.number);
    match timeline.gaps().last() {
        Some(gap) => why.push_str(&format!(": {gap}")),
        None => why.push_str(": an earlier change-set cannot be read"),
    }
    if let Some(known) = timeline.last_known() {
        why.push_str(&format!(". The last known state is that of change-set {}", known.number));
    }
    why + ". `kvadmin manifest history` lists the change-sets that can be read"
}
