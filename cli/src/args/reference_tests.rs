//! Generates `docs/commands.md` from the definition of the commands.

use clap::{Command, CommandFactory as _};

use super::Cli;
use super::help::GROUPS;

const INTRODUCTION: &str = "\
# Commands of `kvadmin`

```sh
kvadmin backup prune --help
```

The help of each command explains its options and its rare cases. [`kvadmin`](kvadmin.md) has first examples, the options of
all commands, and the exit codes.
";

const NOTE_FOR_MAINTAINERS: &str = "\n<!-- Generated from cli/src/args: see CONTRIBUTING.md. -->\n";

fn reference() -> String {
    let mut root = Cli::command();
    // Gives each command the names of its parents, for its usage.
    root.build();
    let mut page = INTRODUCTION.to_owned();
    for (title, names) in GROUPS {
        page += &format!("\n## {title} commands\n\n");
        for name in names {
            list_commands(root.find_subcommand_mut(name).unwrap(), &mut page);
        }
    }
    page + NOTE_FOR_MAINTAINERS
}

/// Appends a line for a command, or for each of its subcommands.
fn list_commands(command: &mut Command, page: &mut String) {
    if command.has_subcommands() {
        let listed = command.get_subcommands_mut().filter(|it| !it.is_hide_set() && it.get_name() != "help");
        return listed.for_each(|subcommand| list_commands(subcommand, page));
    }
    let usage = command.render_usage().to_string().replace(" [OPTIONS]", "");
    let first_form = usage.lines().next().unwrap().trim_start_matches("Usage: kvadmin ");
    let aliases: String = command.get_visible_aliases().map(|alias| format!(", `{alias}`")).collect();
    *page += &format!("- `{first_form}`{aliases}: {}.\n", command.get_about().unwrap());
}

/// Catches: a command that the manual lacks, or describes in an outdated way.
#[test]
#[expect(clippy::disallowed_methods, reason = "documentation is no data directory")]
fn committed_reference_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/commands.md");
    if std::env::var_os("KV_BLESS").is_some() {
        std::fs::write(path, reference()).unwrap();
    }
    let renew = "KV_BLESS=1 cargo test -p kvadmin reference";
    assert!(
        std::fs::read_to_string(path).unwrap() == reference(),
        "docs/commands.md is out of date: run {renew}"
    );
}
