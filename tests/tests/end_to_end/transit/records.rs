//! Records of a run, and the rules that they must obey.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use super::ways::Ending;

/// Length from which on an election excuses a failed HTTP request. A node waits 10 s for a leader.
const LONG_ELECTION: Duration = Duration::from_secs(5);

/// Kind of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Errand {
    Download,
    Upload,
    Delete,
    /// A put of 100 KB, whose time is measured.
    Probe,
}

/// One request.
#[derive(Debug)]
pub struct Transit {
    pub errand: Errand,
    pub key: u64,
    /// Node of an HTTP request; `None`: the Rust client, which may use any node.
    pub node: Option<u64>,
    pub time: Range<Instant>,
    pub ending: Ending,
}

/// Loss of a leader.
pub struct LeaderKill {
    pub node: u64,
    /// Time in which the process died.
    pub death: Range<Instant>,
    /// Time of the first write after it.
    pub elected: Instant,
}

/// All that has happened in a run.
#[derive(Default)]
pub struct TransitLog {
    pub transits: Vec<Transit>,
    pub kills: Vec<LeaderKill>,
}

fn overlap(one: &Range<Instant>, other: &Range<Instant>) -> bool {
    one.start <= other.end && other.start <= one.end
}

impl TransitLog {
    fn of(&self, errand: Errand) -> impl Iterator<Item = &Transit> {
        self.transits.iter().filter(move |transit| transit.errand == errand)
    }

    fn was_on_killed_node(&self, transit: &Transit) -> bool {
        let mut kills = self.kills.iter().filter(|kill| transit.node.is_none_or(|node| node == kill.node));
        kills.any(|kill| overlap(&kill.death, &transit.time))
    }

    fn met_election(&self, transit: &Transit, length_min: Duration) -> bool {
        let mut elections = self.kills.iter().map(|kill| kill.death.start..kill.elected);
        elections.any(|time| time.end - time.start >= length_min && overlap(&time, &transit.time))
    }

    /// Returns the requests that have failed without an excuse.
    pub fn unexcused(&self) -> impl Iterator<Item = &Transit> {
        self.transits.iter().filter(|transit| match transit.ending {
            Ending::Whole(_) | Ending::Missing | Ending::Abandoned => false,
            Ending::Cut(_) => !self.was_on_killed_node(transit),
            // The Rust client continues these on another node.
            Ending::Failed(_) if transit.node.is_none() => true,
            Ending::Failed(_) => {
                !self.was_on_killed_node(transit) && !self.met_election(transit, LONG_ELECTION)
            }
        })
    }

    /// Returns the number of whole downloads during which their key was overwritten or deleted.
    pub fn outlasted_writes(&self) -> usize {
        let is_whole = |transit: &&Transit| matches!(transit.ending, Ending::Whole(_));
        let mut writes = BTreeMap::<u64, Vec<Instant>>::new();
        // Records are in the order of their ends.
        for write in self.transits.iter().filter(is_whole).filter(|write| write.errand != Errand::Download) {
            writes.entry(write.key).or_default().push(write.time.end);
        }
        let has_outlasted = |download: &&Transit| {
            let ends = writes.get(&download.key).map_or(&[][..], Vec::as_slice);
            let next = ends.get(ends.partition_point(|end| *end <= download.time.start));
            next.is_some_and(|end| *end < download.time.end)
        };
        self.of(Errand::Download).filter(is_whole).filter(has_outlasted).count()
    }

    /// Returns the times of the probes outside of elections, the shortest first.
    pub fn probe_times(&self) -> Vec<Duration> {
        let probes = self.of(Errand::Probe).filter(|probe| !self.met_election(probe, Duration::ZERO));
        let mut times: Vec<_> = probes.map(|probe| probe.time.end - probe.time.start).collect();
        times.sort();
        times
    }

    /// Prints a line for each kind of request and each way.
    pub fn print(&self) {
        let mut rows = BTreeMap::<_, ([u64; 5], u64, Duration)>::new();
        for transit in &self.transits {
            let way = if transit.node.is_some() { "HTTP" } else { "Rust" };
            let (counts, bytes, longest) = rows.entry((transit.errand, way)).or_default();
            let column = match transit.ending {
                Ending::Whole(moved) => {
                    *bytes += moved;
                    *longest = (transit.time.end - transit.time.start).max(*longest);
                    0
                }
                Ending::Missing => 1,
                Ending::Abandoned => 2,
                Ending::Cut(_) => 3,
                Ending::Failed(_) => 4,
            };
            counts[column] += 1;
        }
        for ((errand, way), ([whole, missing, abandoned, cut, failed], bytes, longest)) in rows {
            println!(
                "{errand:?}, {way}: {whole} whole ({} MB, longest {longest:.1?}), {missing} without a key, \
                 {abandoned} abandoned, {cut} cut, {failed} failed",
                bytes / 1_000_000
            );
        }
        let elections: Vec<_> = self.kills.iter().map(|kill| kill.elected - kill.death.start).collect();
        println!("leader kills: {}, without a write for {elections:.1?}", elections.len());
    }
}
