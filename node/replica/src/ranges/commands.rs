//! Checks of the operator's commands, and their effect on the settings. All are pure functions.

use bytes::Bytes;
use kv_api::KvError;
use kv_api::ranges::{
    FIRST_GROUP, GROUPS_MAX, GroupId, KeySpan, MappedGroup, MovePhase, RangeCommand, SpanSet, StoreMap,
    StoreSettings, UnitRule, UnitRules, quoted,
};

use super::record::GroupRecord;
use super::status::StoreReports;
use super::wire::{ClusterDescription, GroupTerms};

/// Maximum length of a bound of a range, and of the prefix of a rule or pin.
pub(super) const CUT_BYTES_MAX: usize = 256;
/// Number of ranges from which no move may add one.
const RANGES_MAX: usize = 4096;
/// Maximum number of rules, and of pins.
const PREFIXES_MAX: usize = 256;
/// Lowest and default rate limit of a move, in bytes per second.
const RATES: (u64, u64) = (1 << 10, 64 << 20);

/// Returns an error with this text unless the condition holds.
macro_rules! require {
    ($holds:expr, $($text:tt)+) => {
        let holds: bool = $holds;
        if !holds {
            return Err(KvError::invalid(format!($($text)+)));
        }
    };
}
pub(super) use require;

/// Returns the first record of a store.
pub(super) fn first_record(store: u64, place: MappedGroup) -> GroupRecord {
    let groups = [(FIRST_GROUP, place)].into();
    let settings =
        StoreSettings { version: 1, groups, bytes_per_second_max: RATES.1, ..StoreSettings::default() };
    let mut record = GroupRecord {
        group: FIRST_GROUP,
        map: StoreMap { store, settings, ..StoreMap::default() },
        ..GroupRecord::default()
    };
    record.set_claim(0, KeySpan::default().into());
    record
}

pub(super) fn group_in(map: &StoreMap, id: GroupId) -> Result<&MappedGroup, KvError> {
    map.settings
        .groups
        .get(&id)
        .ok_or_else(|| KvError::invalid(format!("there is no group {id}: see `kvadmin group list`")))
}

/// Applies a command that changes only the settings to the record of the first group.
pub(super) fn change_settings(record: &mut GroupRecord, command: &RangeCommand) -> Result<(), KvError> {
    match command {
        RangeCommand::Allow(rule) => allow(record, rule)?,
        RangeCommand::AllowAll => allow_all(&mut record.map.settings.rules)?,
        RangeCommand::Forbid(prefix) => forbid(record, prefix)?,
        RangeCommand::Pin(prefix, group) => pin(&mut record.map, prefix, *group)?,
        RangeCommand::Drain(id, is_draining) => {
            let group = MappedGroup { is_draining: *is_draining, ..group_in(&record.map, *id)?.clone() };
            if *is_draining {
                check_dispensable(&record.map, *id)?;
            }
            record.map.settings.groups.insert(*id, group);
        }
        RangeCommand::Pause(is_paused) => record.map.settings.is_paused = *is_paused,
        RangeCommand::Limit(rate) => {
            require!(
                *rate >= RATES.0,
                "the limit must be at least 1KiB per second; `kvadmin range pause` stops the planner"
            );
            record.map.settings.bytes_per_second_max = *rate;
        }
        _ => return Err(KvError::Invalid("this node does not know the command".into())),
    }
    Ok(())
}

fn overlap(a: &[u8], b: &[u8]) -> bool {
    a.starts_with(b) || b.starts_with(a)
}

fn allow(record: &mut GroupRecord, rule: &UnitRule) -> Result<(), KvError> {
    let (prefix, rules) = (&rule.prefix, &record.map.settings.rules.0);
    require!(
        prefix.first().is_some_and(|first| *first != 0) && prefix.len() <= CUT_BYTES_MAX,
        "the prefix of a rule must have 1 to {CUT_BYTES_MAX} bytes, and must not begin with a zero byte"
    );
    let has_all = rules.contains(&UnitRule::ALL);
    require!(
        rule.is_enforced || !has_all,
        "`range allow --all` is in force, so each rule must be enforced: add --enforce"
    );
    let before = match rules.iter().find(|other| **other != UnitRule::ALL && overlap(&other.prefix, prefix)) {
        Some(other) if other == rule => return Ok(()),
        Some(other) => {
            let (new, old) = (quoted(prefix), quoted(&other.prefix));
            require!(
                other.prefix == prefix,
                "{new} overlaps the rule for {old}: choose another prefix, or change that rule"
            );
            Some(other.clone())
        }
        None => {
            require!(
                rules.len() < PREFIXES_MAX + usize::from(has_all),
                "a store may have {PREFIXES_MAX} rules: use a shorter prefix for several"
            );
            has_all.then_some(UnitRule::ALL)
        }
    };
    // Smaller units keep each cut valid, also those of moves that this group does not know yet.
    if before.is_some_and(|before| !rule.refines(&before)) {
        check_unused(record, &rule.span().into(), &quoted(prefix))?;
    }
    let rules = &mut record.map.settings.rules.0;
    rules.retain(|other| other.prefix != prefix);
    rules.insert(
        rules.partition_point(|other| *other != UnitRule::ALL && other.prefix < prefix),
        rule.clone(),
    );
    Ok(())
}

fn allow_all(UnitRules(rules): &mut UnitRules) -> Result<(), KvError> {
    // Clients know only the enforced rules, so its keys would fall under the new one.
    if let Some(tried) = rules.iter().find(|rule| !rule.is_enforced) {
        return Err(KvError::invalid(format!(
            "the rule for {} is not enforced: enforce or remove it first, see `kvadmin range list`",
            quoted(&tried.prefix)
        )));
    }
    rules.extend((!rules.contains(&UnitRule::ALL)).then_some(UnitRule::ALL));
    Ok(())
}

fn forbid(record: &mut GroupRecord, prefix: &[u8]) -> Result<(), KvError> {
    let rules = &record.map.settings.rules.0;
    match (prefix.is_empty(), rules.contains(&UnitRule::ALL)) {
        (true, true) => {
            let others: SpanSet =
                rules.iter().filter(|rule| **rule != UnitRule::ALL).map(UnitRule::span).collect();
            check_unused(record, &others.complement(), "all keys")?;
        }
        (false, false) => check_unused(record, &KeySpan::prefix(prefix).into(), &quoted(prefix))?,
        // There is no such rule, or its keys get the smallest units.
        (true, false) | (false, true) => {}
    }
    record.map.settings.rules.0.retain(|rule| rule.prefix != prefix);
    Ok(())
}

/// Returns an error if a cut or a pin depends on the rule for these keys.
fn check_unused(record: &GroupRecord, keys: &SpanSet, name: &str) -> Result<(), KvError> {
    let is_touched = |span: &KeySpan| keys.within(span).next().is_some();
    let is_moving = record.moving.as_ref().is_some_and(|(ticket, _)| is_touched(&ticket.planned.span));
    let is_pinned = record.map.settings.pins.iter().any(|(pinned, _)| is_touched(&KeySpan::prefix(pinned)));
    require!(
        keys.without(&record.claim.keys).is_empty() && !is_moving && !is_pinned,
        "the rule for {name} is in use: remove its pins, pause the planner, and move all its keys to group {FIRST_GROUP} \
         first. Until then, an enforced rule can only get smaller units"
    );
    Ok(())
}

/// Returns an error if a set of keys is too large for the record of a group.
pub(super) fn check_bounds(keys: &SpanSet) -> Result<(), KvError> {
    let mut bounds = keys.spans().iter().flat_map(|span| [&span.from].into_iter().chain(&span.to));
    require!(
        keys.spans().len() <= RANGES_MAX && bounds.all(|bound| bound.len() <= CUT_BYTES_MAX),
        "the lost keys would be in too many intervals, or have too long bounds: restore whole intervals"
    );
    Ok(())
}

fn pin(map: &mut StoreMap, prefix: &Bytes, group: Option<GroupId>) -> Result<(), KvError> {
    map.settings.pins.retain(|(pinned, _)| pinned != prefix);
    let Some(group) = group else { return Ok(()) };
    for (other, _) in &map.settings.pins {
        require!(
            !overlap(other, prefix),
            "{} overlaps the pin of {}: remove that one first",
            quoted(prefix),
            quoted(other)
        );
    }
    require!(
        map.settings.pins.len() < PREFIXES_MAX,
        "a store may have {PREFIXES_MAX} pins: use a shorter prefix for several"
    );
    check_move(map, &KeySpan::prefix(prefix), group)?;
    map.settings.pins.push((prefix.clone(), group));
    map.settings.pins.sort();
    Ok(())
}

/// Returns an error unless these keys may be in this group.
pub(super) fn check_move(map: &StoreMap, span: &KeySpan, target: GroupId) -> Result<(), KvError> {
    require!(
        !group_in(map, target)?.is_draining,
        "group {target} is draining: choose another one, or undo the drain"
    );
    require!(!span.is_empty(), "the range is empty: its end must be after its start");
    let rules = map.settings.rules.enforced();
    require!(
        rules.0.iter().map(UnitRule::span).collect::<SpanSet>().covers(span),
        "{span} is not within enforced rules: run `kvadmin range allow --all` or `range allow PREFIX --enforce` first"
    );
    for cut in [&span.from].into_iter().chain(&span.to) {
        require!(cut.len() <= CUT_BYTES_MAX, "the bounds of a range may have at most {CUT_BYTES_MAX} bytes");
        require!(
            rules.rule_of(cut).is_none_or(|rule| rule.allows_cut(cut)),
            "{} is within the unit {}, which moves only as a whole",
            quoted(cut),
            quoted(rules.unit_of(cut))
        );
    }
    for (prefix, group) in map.settings.pins.iter().filter(|(_, group)| *group != target) {
        require!(
            KeySpan::prefix(prefix).overlap(span).is_none(),
            "{} is pinned to group {group}: run `kvadmin range unpin` first",
            quoted(prefix)
        );
    }
    let placement = map.placement();
    require!(
        placement.len() < RANGES_MAX || placement.iter().any(|(whole, _)| whole == span),
        "the store has {RANGES_MAX} ranges, which is the maximum: move whole ranges to the groups of their neighbours"
    );
    Ok(())
}

/// Returns an error unless the cluster `new` can become this group. `terms`: those of the first group.
pub(super) fn check_new_group(
    store: &StoreReports,
    terms: &GroupTerms,
    id: GroupId,
    new: &ClusterDescription,
) -> Result<(), KvError> {
    require!((FIRST_GROUP + 1..=GROUPS_MAX).contains(&id), "the number of a new group is 2 to {GROUPS_MAX}");
    for (other, group) in &store.map().settings.groups {
        require!(!group.cluster.may_be(new.place.cluster), "this cluster is already group {other}");
        require!(
            !group.addresses.iter().any(|address| new.place.addresses.contains(address)),
            "group {other} has this address. If it has lost its data, run `kvadmin group attach {other}=HOST:PORT`"
        );
    }
    require!(group_in(store.map(), id).is_err(), "there is already a group {id}: choose another number");
    check_empty(new, store.map().store)?;
    require!(
        new.terms.limits == terms.limits,
        "all groups need the same limits for keys, values, batches and pages"
    );
    let mut cold_urls =
        store.answers().map(|(_, report)| &report.terms.cold_url).chain([&terms.cold_url]).flatten();
    require!(
        cold_urls.all(|url| Some(url) != new.terms.cold_url.as_ref()),
        "each group needs a cold.url of its own"
    );
    Ok(())
}

pub(super) fn check_empty(new: &ClusterDescription, store: u64) -> Result<(), KvError> {
    const ADVICE: &str = "a new group must start with empty data directories";
    require!(
        new.member_of.is_none_or(|(own, _)| own == store),
        "this cluster belongs to another store: {ADVICE}"
    );
    require!(!new.has_keys, "this cluster has data: {ADVICE}, and without s3.buckets");
    Ok(())
}

fn check_dispensable(map: &StoreMap, id: GroupId) -> Result<(), KvError> {
    require!(
        id != FIRST_GROUP,
        "the first group has the users, and all keys outside of rules: it cannot be drained or removed"
    );
    for (prefix, group) in &map.settings.pins {
        require!(*group != id, "{} is pinned to group {id}: run `kvadmin range unpin` first", quoted(prefix));
    }
    Ok(())
}

/// Returns an error unless the other groups have all keys, and none is about to go to this one. It need not answer.
pub(super) fn check_removal(store: &StoreReports, id: GroupId) -> Result<(), KvError> {
    check_dispensable(store.map(), id)?;
    let mut is_needed = store.map().placement().iter().any(|(_, owner)| *owner == id);
    for other in store.map().settings.groups.keys().filter(|other| **other != id) {
        is_needed |= store.of(*other)?.status.moving.as_ref().is_some_and(|moving| {
            [moving.planned.source, moving.planned.target].contains(&id)
                && !matches!(moving.phase, MovePhase::Aborted | MovePhase::Cleaning)
        });
    }
    require!(
        !is_needed,
        "group {id} still owns keys, or takes part in a move: run `kvadmin group drain {id}` first, or \
         `kvadmin group attach --lost {id}` if it is lost without a backup"
    );
    Ok(())
}
