//! The list of commands in `--help`, by subject.

use clap::Command;

use crate::output::wrap;

/// Width of all help texts.
pub const WIDTH: usize = 80;

const GROUPS: [(&str, &[&str]); 6] = [
    (
        "Key",
        &["put", "get", "delete", "scan", "add", "touch", "watch", "history", "uploads", "import", "export"],
    ),
    ("Cluster", &["top", "stats", "du", "cluster", "group", "range", "bench", "support-bundle"]),
    ("Maintenance", &["backup", "restore", "checkpoint", "flush", "compact", "verify", "scrub", "cold"]),
    ("Access", &["user", "bucket", "certs"]),
    ("Data directory", &["check", "report", "find", "manifest", "vlog", "sst", "repair", "recover"]),
    ("Shell", &["completions"]),
];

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
    command.help_template(format!("{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{list}{options}"))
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
