//! Kills, transfers and moves. None of them may change what clients see.

use kv_client::MemberRole;
use kv_tests::ranges::is_idle;
use kv_tests::wait;

use super::damage::purge_log;
use super::feeds::start_consumer;
use crate::product::machines::Machine;
use crate::product::rules::ensure_parts_once;
use crate::product::script::Step;
use crate::product::site::Site;
use crate::product::world::World;
use crate::product::writer::meanwhile;

/// Kills a node, and starts it again.
pub fn kill(world: &mut World, step: &mut Step) -> Option<()> {
    let site = &mut world.site;
    let group = site.group_of(&step.key);
    let member = step.rng.below(site.machines.groups[group].len() as u64) as usize;
    site.journal.note(format!("node {} of group {}", site.machines.groups[group][member].id, group + 1));
    meanwhile(site, step, &step.busy_key(), |site| {
        site.machines.groups[group][member].kill();
        site.start_machines();
        site.wait_until_healthy();
    });
    site.check_everything();
    Some(())
}

/// Adds a node, which needs a transfer. Then removes the oldest member, so that later steps depend on the new copy.
pub fn join(world: &mut World, step: &mut Step) -> Option<()> {
    (!world.site.machines.is_sharded()).then_some(())?;
    purge_log(world, step);
    let site = &mut world.site;
    let dir = site.machines.new_path("node");
    let disks = site.machines.new_disks();
    let new = Machine::joining(&site.machines.groups[0], dir, disks);
    let id = new.id;
    let long_bytes = site.model.long_bytes("");
    site.journal.note(format!("node {id} joins"));
    meanwhile(site, step, &long_or_busy_key(site, step), |site| {
        site.machines.groups[0].push(new);
        site.start_machines();
        let admin = site.doors().client.admin();
        let votes = || {
            let written_bytes = site.written_bytes(site.machines.groups[0].last().unwrap());
            ensure_parts_once("the transfer", written_bytes, long_bytes);
            let members = site.doors().call(admin.members()).unwrap_or_default();
            members.iter().any(|member| member.id == id && member.role == MemberRole::Voter)
        };
        wait().block_until(votes, |votes| *votes);
    });
    ensure_parts_once("the transfer", site.written_bytes(site.machines.groups[0].last()?), long_bytes);
    site.wait_until_healthy();
    let removal = format!("cluster remove-node {}", site.machines.groups[0][0].id);
    let waits = site.kvadmin(&format!("{removal} --dry-run")).stderr.contains("may still need the changes");
    let consumer = waits.then(|| start_consumer(site)).flatten();
    site.must(&removal);
    drop(consumer);
    site.machines.groups[0].remove(0).kill();
    // The removal has left the changes of the feed on another node. A later loss of that node takes them.
    site.lost_directories += usize::from(site.machines.groups[0].len() > 1);
    site.start_machines();
    site.wait_until_healthy();
    site.check_everything();
    Some(())
}

/// Replaces the data of a follower by that of the leader.
pub fn rebuild(world: &mut World, step: &mut Step) -> Option<()> {
    let site = &mut world.site;
    (site.machines.groups[0].len() > 2).then_some(())?;
    let leader = site.doors().call(site.doors().client.admin().cluster_health()).unwrap().leader_id?;
    let follower = site.machines.groups[0].iter().position(|member| member.id != leader)?;
    // The entries that it still lacks must not count.
    let leaders_entries = site.status_of(site.machines.all().find(|member| member.id == leader)?).applied;
    let member = &site.machines.groups[0][follower];
    wait().block_until(|| site.status_of(member), |status| status.applied >= leaders_entries);
    let before = site.written_bytes(member);
    let line = format!("cluster rebuild-node {}", member.id);
    let long_bytes = site.model.long_bytes("");
    meanwhile(site, step, &long_or_busy_key(site, step), |site| site.must(&line));
    site.lost_directories += 1;
    ensure_parts_once(
        "the rebuild",
        site.written_bytes(&site.machines.groups[0][follower]) - before,
        long_bytes,
    );
    site.wait_until_healthy();
    site.check_everything();
    Some(())
}

/// Moves the step's folder or bucket to the group that lacks its key.
pub fn move_range(world: &mut World, step: &mut Step) -> Option<()> {
    let site = &mut world.site;
    site.machines.is_sharded().then_some(())?;
    let target = 1 - site.group_of(&step.key);
    let prefix = step.prefix();
    let before = site.written_bytes(&site.machines.groups[target][0]);
    let long_bytes = site.model.long_bytes(&prefix);
    let line = format!("range move --prefix {prefix} --to {}", target + 1);
    meanwhile(site, step, &long_or_busy_key(site, step), |site| site.must(&line));
    ensure_parts_once("the move", site.written_bytes(&site.machines.groups[target][0]) - before, long_bytes);
    let admin = site.doors().client.admin();
    let status = || site.doors().call(admin.store_status()).ok().flatten();
    wait().block_until(status, |status| status.as_ref().is_some_and(is_idle));
    site.check_everything();
    Some(())
}

/// Returns the key for the writer: that of the step, if the client can change the metadata of a long value there.
fn long_or_busy_key(site: &Site, step: &Step) -> String {
    let is_long = site.model.contents.of(&step.key).current().is_some_and(|version| version.is_long());
    if is_long { step.key.clone() } else { step.busy_key() }
}
