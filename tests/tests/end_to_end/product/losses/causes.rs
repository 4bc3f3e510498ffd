//! The losses. Unless it says otherwise, each one kills the first member, and leaves its start to the cure.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use kv_tests::{files, wait};

use super::scene::{OPEN_BUCKETS, Scene, Tier, empty};
use crate::product::content::Size;
use crate::product::steps::flip_first;

/// The key of [`last_write`].
pub const LAST_KEY: &str = "vault/last";
/// A key whose value is lost with each cold file or disk.
pub const LOST_KEY: &str = "plain/closed";
/// Name of the checkpoint, beside the data directories.
pub const CHECKPOINT: &str = "checkpoint";

/// Flips bits in each value that is not in a table.
pub fn values(scene: &mut Scene) {
    flip_values(scene, 0);
}

/// Flips bits in the table blocks with the objects of both buckets.
pub fn table_blocks(scene: &mut Scene) {
    scene.must(&scene.on(0, "compact"));
    scene.members_mut()[0].kill();
    for bucket in OPEN_BUCKETS {
        flip_copies(&[scene.members()[0].dir.clone()], ".sst", &value_of(scene, &format!("{bucket}/small")));
    }
}

/// Flips a bit in the newest table block with users and settings of buckets. An older table has what it has replaced.
pub fn revocations(scene: &mut Scene) {
    // Otherwise the repair would find them in the log.
    scene.must(&scene.on(0, "vlog gc run"));
    scene.members_mut()[0].kill();
    let dir = &scene.members()[0].dir;
    let mut tables = files::names(dir).into_iter().filter(|name| name.ends_with(".sst")).rev();
    assert!(tables.any(|name| flip_first(&dir.join(name), 0, b"demoted")));
}

/// Deletes the manifest.
pub fn manifest(scene: &mut Scene) {
    let node = &mut scene.members_mut()[0];
    node.kill();
    let names = files::names(&node.dir).into_iter().filter(|name| name.starts_with("MANIFEST"));
    names.for_each(|name| files::remove(&node.dir.join(name)));
}

/// Flips bits in an acknowledged write that is the last one before a crash.
pub fn last_write(scene: &mut Scene) {
    scene.put(LAST_KEY, Size::Separated);
    scene.wait_until_applied();
    scene.members_mut()[0].kill();
    flip_copies(&[scene.members()[0].dir.clone()], ".seg", &value_of(scene, LAST_KEY));
}

/// Empties the disks that have [`LOST_KEY`].
pub fn value_disk(scene: &mut Scene) {
    empty_disks(scene, 0);
}

/// Deletes the cold files that have [`LOST_KEY`].
pub fn cold_object(scene: &mut Scene) {
    delete_objects(scene, 0);
}

/// Empties the data directory, as a new disk does. The value disks stay.
pub fn data_disk(scene: &mut Scene) {
    let node = &mut scene.members_mut()[0];
    node.kill();
    empty(&node.dir);
}

/// Deletes the data directory and the value disks.
pub fn node(scene: &mut Scene) {
    let node = &mut scene.members_mut()[0];
    node.kill();
    node.disks.iter().chain([&node.dir]).for_each(|dir| files::remove_dir(dir));
}

/// Kills all members, and makes each lose the same values in the way of its tier.
pub fn values_everywhere(scene: &mut Scene) {
    scene.world.site.machines.kill_all();
    let lose = match scene.tier {
        Tier::Plain => flip_values,
        Tier::Disks => empty_disks,
        Tier::Cold => delete_objects,
    };
    (0..scene.members().len()).for_each(|member| lose(scene, member));
}

/// Flips bits in a file of the backup. The nodes keep running.
pub fn backup_file(scene: &mut Scene) {
    flip_copies(&[PathBuf::from(&scene.backups)], "", &value_of(scene, "vault/locked"));
}

/// Makes a checkpoint, moves all cold files to a new disk, and retires the old ones. Then loses all data directories.
pub fn checkpoint_disks(scene: &mut Scene) {
    let checkpoint = scene.world.site.machines.dir().join(CHECKPOINT);
    scene.must(&scene.on(0, &format!("checkpoint {}", checkpoint.display())));
    let old_disks = scene.members()[0].disks.clone();
    let new_disk = scene.world.site.machines.new_disk();
    scene.members_mut()[0].kill();
    scene.members_mut()[0].disks.push(new_disk);
    scene.world.site.start_machines();
    for disk in &old_disks {
        scene.must(&scene.on(0, &format!("disk retire {}", disk.display())));
    }
    let list = || scene.must(&scene.on(0, "-o json disk list")).0;
    wait().block_until(list, |list| list.matches("\"retired\"").count() == old_disks.len());
    scene.world.site.machines.kill_all();
    scene.members().iter().for_each(|node| files::remove_dir(&node.dir));
}

fn flip_values(scene: &mut Scene, member: usize) {
    scene.members_mut()[member].kill();
    // The stub of a cold file has a copy of its last block.
    let folders = [scene.cold_folders(member), vec![scene.members()[member].dir.clone()]].concat();
    for (key, version) in scene.world.site.model.contents.versions("") {
        if let Some(content) = version.content.as_ref().filter(|content| content.is_separated()) {
            flip_copies(&folders, "", &content.value(key));
        }
    }
}

fn empty_disks(scene: &mut Scene, member: usize) {
    // An object is in the folder of its node.
    kill_for_objects(scene, member).iter().for_each(|object| empty(object.ancestors().nth(2).unwrap()));
}

fn delete_objects(scene: &mut Scene, member: usize) {
    kill_for_objects(scene, member).iter().for_each(|object| files::remove(object));
}

/// Kills a member, and returns its cold files that have [`LOST_KEY`].
fn kill_for_objects(scene: &mut Scene, member: usize) -> Vec<PathBuf> {
    scene.members_mut()[member].kill();
    let copies = copies(&scene.cold_folders(member), "", &value_of(scene, LOST_KEY));
    let mut objects = Vec::from_iter(copies.into_iter().map(|(file, _)| file));
    objects.dedup();
    objects
}

fn value_of(scene: &Scene, key: &str) -> Bytes {
    scene.world.site.model.contents.of(key).current_content().unwrap().value(key)
}

fn flip_copies(folders: &[PathBuf], ending: &str, value: &[u8]) {
    copies(folders, ending, value).iter().for_each(|(file, offset)| files::flip_bit(file, *offset));
}

/// Returns files and offsets at which a value is, in the files with this ending. There is at least one.
fn copies(folders: &[PathBuf], ending: &str, value: &[u8]) -> Vec<(PathBuf, u64)> {
    // The header of a sector may interrupt one of these pieces.
    let pieces = [&value[..12], &value[value.len() - 12..]];
    let mut found = Vec::new();
    for folder in folders.iter().map(PathBuf::as_path).filter(|folder| Path::exists(folder)) {
        for (name, bytes) in files::tree(folder) {
            let bytes = bytes.filter(|_| name.to_string_lossy().ends_with(ending)).unwrap_or_default();
            for (offset, byte) in bytes.iter().enumerate() {
                if (*byte == pieces[0][0] || *byte == pieces[1][0])
                    && pieces.iter().any(|piece| bytes[offset..].starts_with(piece))
                {
                    found.push((folder.join(&name), offset as u64));
                }
            }
        }
    }
    assert!(!found.is_empty(), "the value is in no file of {folders:?}");
    found
}
