//! Scenario: ranges move between two or three groups, under the faults and with the clients of the other scenarios.
//!
//! The groups begin with very different log lengths and log times. The third group begins with one node. The seed also
//! selects a [`Flavour`]. [`groups`] has the clusters and their faults, [`commands`] the operator, [`clients`] and
//! [`constants`] the load with its checks, and [`owners`] the checks that look into the nodes. [`races`] follow the faults.

mod clients;
mod commands;
mod constants;
mod expiry;
mod groups;
mod owners;
mod races;

use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::clients::UnitClients;
use self::commands::RangeOperator;
use self::constants::Constants;
use self::groups::SimulatedGroups;
use self::races::MoveRaces;
use crate::net::{Echoes, Net};
use crate::pool::SlowPool;
use crate::rng::Rng;
use crate::runs::watchers::NO_FILES_OF_CHANGES;
use crate::settings::{OBJECTS, OF_SCENARIO};
use crate::trace::note;

/// Simulated time after which no round of faults begins. The processor time of a run grows with it.
const FAULTS_END: Duration = Duration::from_secs(8);
/// Prefix of the only rule.
const RULE: &str = "u/";
/// Units that have keys.
const UNITS: [&str; 5] = ["u/a/", "u/b/", "u/c/", "u/d/", "u/e/"];
/// With this limit, most uploads have several parts.
const SHORT_VALUES: (&str, &str) = ("KVNODE_LIMITS_VALUE_BYTES_MAX", "4KiB");

/// Special feature of a run. Several of them exclude each other, or would make each run slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flavour {
    Plain,
    /// Values have up to 300 KB, so that clients ask for the answer before they repeat a write.
    LongValues,
    /// The list of changes is so short that movers and watchers meet gaps.
    ShortChangeList,
    /// Log times jump by hours. No client relies on a time to live.
    ExpiringSessions,
    /// Disks also flip bits.
    BitRot,
    /// The values of one group move to an object store, whose uploads fail.
    Cold,
    /// Only the network between groups and to clients fails. So no watcher may be told of a gap.
    HealthyNodes,
    /// Blocking work waits for its thread, and its result comes late.
    SlowThreads,
}

impl Flavour {
    fn of(seed: u64) -> Self {
        match seed % 10 {
            3 => Self::SlowThreads,
            4 => Self::LongValues,
            5 => Self::ShortChangeList,
            6 => Self::ExpiringSessions,
            7 => Self::BitRot,
            8 => Self::Cold,
            2 => Self::HealthyNodes,
            _ => Self::Plain,
        }
    }

    fn value_bytes_max(self) -> usize {
        if matches!(self, Self::LongValues | Self::Cold) { 300_000 } else { 4_096 }
    }

    fn settings(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::LongValues => &[],
            Self::Cold => &crate::runs::cold::SETTINGS,
            Self::ShortChangeList => {
                &[SHORT_VALUES, ("KVNODE_ENGINE_CHANGE_LIST_BYTES", "1KiB"), NO_FILES_OF_CHANGES]
            }
            _ => &[SHORT_VALUES],
        }
    }
}

/// Runs the scenario.
pub async fn move_under_faults(seed: u64) {
    let (flavour, net) = (Flavour::of(seed), Net::new(Rng::new(seed, "net")));
    note!("the flavour is {flavour:?}");
    OF_SCENARIO.get_or_init(|| flavour.settings());
    if flavour == Flavour::Cold {
        OBJECTS.get_or_init(kv_vfs::MemObjects::new);
    }
    let mut groups = SimulatedGroups::start(seed, &net, flavour).await;
    let constants = Constants::write(seed, &net).await.expect("the constants");
    let operator = RangeOperator::form_store(seed, &net, groups.addresses()).await;
    let end = CancellationToken::new();
    let mut clients = UnitClients::begin(seed, &net, flavour, &end).await;
    let reading = tokio::spawn(constants.clone().read(groups.owners().clone(), end.clone()));
    let commanding = tokio::spawn(operator.clone().work(end.clone()));
    let began = Instant::now();
    net.set_echoes(Echoes::Random);
    SlowPool::delay_at_random((flavour == Flavour::SlowThreads).then(|| Rng::new(seed, "pool")));
    while began.elapsed() < FAULTS_END {
        groups.strike().await;
        operator.add_groups(groups.addresses()).await;
        groups.rest().await;
    }
    end.cancel();
    net.set_echoes(Echoes::Off);
    SlowPool::delay_at_random(None);
    commanding.await.expect("no panic");
    reading.await.expect("no panic");
    let (moves, aborts) = groups.owners().counts();
    if matches!(flavour, Flavour::Plain | Flavour::HealthyNodes | Flavour::ExpiringSessions) {
        MoveRaces::run(seed, &net, &groups, &operator).await;
    }
    operator.place_and_settle().await;
    clients.join().await;
    constants.check().await;
    let figures = clients.check().await;
    let snapshots = groups.check_and_stop().await;
    println!("flavour={flavour:?} moves={moves} aborts={aborts} snapshots={snapshots} {figures}");
}
