//! The list of commands in `--help`, by subject.

use clap::Command;

use crate::output::wrap;

/// Width of all help texts.
pub const WIDTH: usize = 80;

/// The names of all commands, by subject.
pub(super) const GROUPS: [(&str, &[&str]); 6] = [
    (
        "Key",
        &[
            "put", "get", "stat", "share", "delete", "scan", "add", "touch", "watch", "feed", "history",
            "undo", "uploads", "import", "export",
        ],
    ),
    ("Cluster", &["top", "stats", "du", "cluster", "group", "range", "bench", "support-bundle"]),
    (
        "Maintenance",
        &[
            "backup",
            "restore",
            "checkpoint",
            "flush",
            "compact",
            "reclaim",
            "verify",
            "scrub",
            "cold",
            "disk",
        ],
    ),
    ("S3 and access", &["user", "access", "bucket", "certs", "key"]),
    ("Data directory", &["check", "report", "find", "manifest", "vlog", "sst", "repair", "recover"]),
    ("Shell", &["completions"]),
];

/// Commands that are easy to confuse, by their question.
const GUIDES: &str = "\
What checks what:
  cluster health   the members, groups and disks of a running store
  verify           the checksums of all files of a running node
  scrub run        the same, and repairs them from other nodes
  cluster compare  that all members have the same keys and values
  check            each file, pointer and value of a stopped node
  backup verify    that a backup is complete and intact

What restores what:
  undo                  deleted or overwritten keys, from their versions
  restore --prefix      some keys of a backup, into the running store
  restore --data-dir    a whole backup, as a new cluster
  cluster replace-node  one lost node, from the other members
  recover               a cluster that has lost its majority, from one node
  repair                the intact data of a damaged directory, without a backup

";

/// Returns the command with a help that has these groups.
pub fn with_groups(command: Command) -> Command {
    let mut list = String::new();
    for (title, names) in GROUPS {
        list.push_str(&format!("{title} commands:\n"));
        for found in names.iter().filter_map(|name| command.find_subcommand(name)) {
            let names: Vec<&str> =
                [found.get_name()].into_iter().chain(found.get_visible_aliases()).collect();
            let line = format!("  {:<16}{}", names.join(", "), found.get_about().unwrap_or_default());
            list.extend(wrap(&line, WIDTH, 16).into_iter().map(|line| line + "\n"));
        }
        list.push('\n');
    }
    let options = "Options of every command:\n{options}";
    command.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{list}{GUIDES}{options}"
    ))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn each_command_is_in_one_group() {
        let command = crate::args::Cli::command();
        let visible = command.get_subcommands().filter(|command| !command.is_hide_set());
        let mut visible: Vec<&str> = visible.map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }
}
