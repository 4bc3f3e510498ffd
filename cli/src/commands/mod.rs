//! The commands, one file each. This file also has `completions` and `man-pages`.

mod access;
mod backup;
mod backup_damage;
mod backup_job;
mod bench;
mod browse;
mod buckets;
mod certs;
mod check;
mod cluster;
mod cold;
mod deleted;
mod disks;
mod export;
mod feeds;
mod find;
mod get;
mod histogram;
mod import;
mod inspect;
mod inventory;
mod key;
mod key_versions;
mod manifest;
mod node;
mod put;
mod ranges;
mod reclaim;
mod recover;
mod repair;
mod report;
mod restore;
mod restore_keys;
mod restore_loss;
mod scan;
mod scrub;
mod share;
mod sst;
mod stat;
mod stats;
mod top;
mod undo;
mod uploads;
mod users;
mod verify;
mod version_sizes;
mod vlog;
mod vlog_gc;
mod watch;

use clap::CommandFactory as _;
use futures::future::LocalBoxFuture;

use crate::args::{self, Cli, Cluster, Command};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::stopped::StoppedNode;

/// Runs a command.
///
/// # Errors
/// The command has no result. Problems that the result reports, such as damage, are no error: for them, the
/// function returns another [`Exit`] than [`Exit::Ok`].
#[inline(never)]
pub fn run(cli: Cli) -> LocalBoxFuture<'static, Result<Exit, Failure>> {
    Box::pin(async move {
        let out = Output::new(cli.global.output);
        let mut context = Context { global: cli.global, out, node: None, stopped: None };
        let mut result = dispatch(cli.command, &mut context).await;
        if let Some(stopped) = &context.stopped {
            result = stopped.conclude(result);
        }
        match &result {
            Ok(_) => context.out.finish()?,
            Err(failure) => context.out.failure(failure)?,
        }
        result
    })
}

/// Returns true if a command concerns only the cluster in `--endpoints`, or does so with `--group`.
fn is_for_one_group(command: &Command) -> bool {
    match command {
        Command::Compact(args) => !args.unfinished_uploads,
        Command::Du(args) => !args.histogram,
        Command::Uploads(args) => args.abort_damaged,
        Command::Backup(args::Backup::Create { .. } | args::Backup::Run(_) | args::Backup::Forget { .. })
        | Command::Checkpoint(_)
        | Command::Cluster(_)
        | Command::Cold(_)
        | Command::Disk(args::DiskAction::List { .. })
        | Command::Flush(_)
        | Command::Reclaim(_)
        | Command::Scrub(_)
        | Command::Stats { .. }
        | Command::Status
        | Command::SupportBundle(_)
        | Command::Top(_)
        | Command::User(args::User::List)
        | Command::Verify(_)
        | Command::Vlog(_) => true,
        _ => false,
    }
}

/// Opens the data directory that a command on keys reads in place of a node, if it names one.
fn open_stopped(command: &Command, global: &args::Global) -> Result<Option<StoppedNode>, Failure> {
    let (args::StoppedDir { data_dir, cold }, out) = match command {
        Command::Get(args) => (&args.stopped, args.out.as_deref().filter(|path| !get::is_stdout(path))),
        Command::Scan(args::Scan { stopped, .. })
        | Command::Du(args::Du { stopped, .. })
        | Command::Export(args::Export { stopped, .. }) => (stopped, None),
        _ => return Ok(None),
    };
    let Some(dir) = data_dir else { return Ok(None) };
    if global.group.is_some() {
        return Err(Failure::new(Exit::Usage, "a data directory has only one group: leave out --group"));
    }
    out.map(crate::offline::require_outside).transpose()?;
    StoppedNode::open(dir, cold).map(Some)
}

async fn dispatch(command: Command, context: &mut Context) -> Result<Exit, Failure> {
    // Backups have the secret keys of S3 users.
    if matches!(command, Command::Backup(_)) {
        kv_objects::keep_new_files_private();
    }
    context.stopped = open_stopped(&command, &context.global)?;
    if let Some(group) =
        context.global.group.filter(|_| !matches!(command, Command::Restore(_) | Command::Certs(_)))
    {
        // Otherwise `delete --all --group 2` would delete the keys of all groups.
        if !is_for_one_group(&command) {
            return Err(Failure::new(
                Exit::Usage,
                "this command cannot be limited to one group: leave out --group",
            ));
        }
        crate::groups::enter(group, context).await?;
    }
    match command {
        Command::Put(args) => boxed(put::run(args, context)).await,
        Command::Get(args) => boxed(get::run(args, context)).await,
        Command::Stat(args) => boxed(stat::run(args, context)).await,
        Command::Share(args) => boxed(share::run(args, context)).await,
        Command::Delete(args) => boxed(put::delete(args, context)).await,
        Command::Add(args) => boxed(put::add(&args, context)).await,
        Command::Touch(args) => boxed(put::touch(&args, context)).await,
        Command::Scan(args) if args.deleted => boxed(deleted::run(&args, context)).await,
        Command::Scan(args) if args.long || args.folders => boxed(browse::run(&args, context)).await,
        Command::Scan(args) => boxed(scan::run(args, context)).await,
        Command::History(args) => boxed(inventory::history(&args, context)).await,
        Command::Undo(args) => boxed(undo::run(args, context)).await,
        Command::Du(args) if args.histogram => boxed(histogram::run(&args, context)).await,
        Command::Du(args) => boxed(inventory::du(&args, context)).await,
        Command::Top(args) => boxed(top::run(&args, context)).await,
        Command::Report(args) => report::run(&args, context),
        Command::Watch(args) => boxed(watch::run(args, context)).await,
        Command::Feed(action) => boxed(feeds::run(action, context)).await,
        Command::Uploads(args) => boxed(uploads::run(&args, context)).await,
        Command::Import(args) => boxed(import::run(args, context)).await,
        Command::Export(args) => boxed(export::run(args, context)).await,
        Command::Bench(args) => boxed(bench::run(args, context)).await,
        Command::Cluster(args) => boxed(cluster::run(&args, context)).await,
        Command::Group(action) => boxed(ranges::group(action, context)).await,
        Command::Range(action) => boxed(ranges::range(action, context)).await,
        Command::User(command) => boxed(users::run(command, context)).await,
        Command::Access(action) => boxed(access::run(action, context)).await,
        Command::Bucket(command) => boxed(buckets::run(command, context)).await,
        Command::Status => boxed(cluster::run(&Cluster::Status, context)).await,
        Command::Stats { figures, nodes } => boxed(stats::run(&figures, nodes, context)).await,
        Command::SupportBundle(args) => boxed(node::support_bundle(&args, context)).await,
        Command::Completions(args) => completions(&args, context),
        Command::Certs(command) => certs::run(&command, context),
        Command::Key(action) => key::run(&action, context),
        Command::ManPages(args) => man_pages(&args),
        Command::Flush(nodes) => boxed(node::on_nodes(nodes, context, node::flush)).await,
        Command::Compact(args) => boxed(node::compact(args, context)).await,
        Command::Reclaim(nodes) => boxed(node::on_nodes(nodes, context, reclaim::run)).await,
        Command::Checkpoint(args) => boxed(node::checkpoint(&args, context)).await,
        Command::Backup(args) => boxed(backup::run(args, context)).await,
        Command::Restore(args) if args.data_dir.is_none() => boxed(restore_keys::run(args, context)).await,
        Command::Restore(args) => boxed(restore::run(args, context)).await,
        Command::Verify(args) => boxed(verify::run(args, context)).await,
        Command::Cold(command) => boxed(cold::run(command, context)).await,
        Command::Disk(command) => boxed(disks::run(command, context)).await,
        Command::Scrub(command) => boxed(scrub::run(&command, context)).await,
        Command::Manifest(args) => manifest::run(&args, context),
        Command::Vlog(args) => boxed(vlog::run(&args, context)).await,
        Command::Sst(args) => sst::run(&args, context),
        Command::Find(args) => find::run(&args, context),
        Command::Check(args) => check::run(&args, context),
        Command::Repair(args) => repair::run(&args, context),
        Command::Recover(command) => recover::run(&command, context),
    }
}

/// Hides the type of a command's future, so that its code is compiled once, and not as a part of [`dispatch`].
#[inline(never)]
fn boxed<'a>(
    command: impl Future<Output = Result<Exit, Failure>> + 'a,
) -> LocalBoxFuture<'a, Result<Exit, Failure>> {
    Box::pin(command)
}

/// Prints the completion script of a shell.
fn completions(args: &args::Completions, context: &mut Context) -> Result<Exit, Failure> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut args::Cli::command(), "kvadmin", &mut script);
    context.out.bytes(&script)?;
    Ok(Exit::Ok)
}

/// Writes the manual pages of all commands, for installation packages such as those of Debian.
fn man_pages(args: &args::ManPages) -> Result<Exit, Failure> {
    let written = clap_mangen::generate_to(args::Cli::command(), &args.directory);
    written.map_err(|error| Failure::from(error).of(args.directory.display()))?;
    Ok(Exit::Ok)
}
