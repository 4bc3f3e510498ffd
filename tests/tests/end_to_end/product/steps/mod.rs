//! The kinds of steps. To add one:
//!
//! 1. Write its function. It acts through the doors or `kvadmin`, and ends with `Site::check_prediction` after it has changed
//!    the model, or with `Site::check_changes`. It returns `None` before it acts if the store offers nothing to act on.
//! 2. Add it to [`KINDS`].
//! 3. Name it in a story of `script.rs`, behind the steps that prepare it.

mod acls;
mod backups;
mod buckets;
mod damage;
mod disks;
mod feeds;
mod lifecycle;
mod locks;
mod members;
mod objects;
mod prune;
mod repair;
mod restore;
mod rights;
mod undo;

pub use self::backups::Backup;
pub use self::damage::flip_first;
pub use self::disks::wait_for_moves;
pub use self::feeds::{ModelledFeed, check_feed};
pub use self::undo::Moment;
use super::script::Step;
use super::world::World;

type StepFunction = fn(&mut World, &mut Step) -> Option<()>;

pub struct StepKind {
    pub name: &'static str,
    pub run: StepFunction,
}

const fn kind(name: &'static str, run: StepFunction) -> StepKind {
    StepKind { name, run }
}

pub static KINDS: &[StepKind] = &[
    kind("put", objects::put),
    kind("put-separated", objects::put_separated),
    kind("put-long", objects::put_long),
    kind("put-if", objects::put_if),
    kind("relabel", objects::relabel),
    kind("touch", objects::touch),
    kind("copy-version", objects::copy_version),
    kind("delete", objects::delete),
    kind("delete-folder", objects::delete_folder),
    kind("publish", acls::publish),
    kind("switch-acl", acls::switch),
    kind("put-locked", locks::put_locked),
    kind("lock", locks::lock),
    kind("remove-version", locks::remove_version),
    kind("remove-latest", locks::remove_latest),
    kind("purge", locks::purge),
    kind("restrict", rights::restrict),
    kind("misuse", rights::misuse),
    kind("enable", buckets::enable),
    kind("suspend", buckets::suspend),
    kind("quota", buckets::quota),
    kind("expire", lifecycle::expire),
    kind("expire-old", lifecycle::expire_old),
    kind("keep-newest", lifecycle::keep_newest),
    kind("prune", prune::prune),
    kind("prune-recent", prune::prune_recent),
    kind("moment", undo::moment),
    kind("undo", undo::undo),
    kind("backup", backups::backup),
    kind("backup-encrypted", backups::backup_encrypted),
    kind("prune-backups", backups::prune_backups),
    kind("restore-whole", backups::restore_whole),
    kind("restore-group", backups::restore_group),
    kind("restore", restore::restore),
    kind("restore-overwrite", restore::overwrite),
    kind("restore-current-only", restore::current_only),
    kind("restore-dry-run", restore::dry_run),
    kind("restore-stalled", restore::stalled),
    kind("restore-killed", restore::killed),
    kind("restore-elsewhere", restore::elsewhere),
    kind("restore-and-undo", restore::and_undo),
    kind("compact", damage::compact),
    kind("reclaim", damage::reclaim),
    kind("heal", damage::heal),
    kind("mend", damage::mend),
    kind("accept-loss", damage::accept_loss),
    kind("repair", repair::intact),
    kind("repair-value", repair::value),
    kind("repair-table", repair::table),
    kind("repair-settings", repair::settings),
    kind("repair-without-disk", repair::without_disk),
    kind("recover", repair::recover),
    kind("kill", members::kill),
    kind("join", members::join),
    kind("rebuild", members::rebuild),
    kind("move", members::move_range),
    kind("add-feed", feeds::add),
    kind("read-feed", feeds::read),
    kind("remove-feed", feeds::remove),
    kind("add-disk", disks::add),
    kind("retire-disk", disks::retire),
    kind("unmount-disk", disks::unmount),
    kind("lose-disk", disks::lose),
    kind("replace-disk", disks::replace),
];
