//! Checks the variables of the environment. A misspelt or empty one must not turn encryption or pruning off.

use std::collections::BTreeSet;

use clap::Command;
use kv_api::environment::is_service_link;

const PREFIX: &str = "KVADMIN_";
const KEY_FILE: &str = "KVADMIN_KEY_FILE";

/// Checks that an option reads each variable with the prefix of this program.
///
/// # Errors
/// A variable is unknown, or the name of the key file is empty.
pub fn check(command: &Command) -> Result<(), String> {
    let mut known = BTreeSet::new();
    add_variables(command, &mut known);
    for (name, value) in std::env::vars_os() {
        let name = name.to_string_lossy();
        if name == KEY_FILE && value.is_empty() {
            return Err(format!("{KEY_FILE} is empty: name a key file, or unset the variable"));
        }
        if name.starts_with(PREFIX) && !known.contains(&*name) && !is_service_link(&name) {
            let known = Vec::from_iter(known).join(", ");
            return Err(format!(
                "the variable {name} is unknown: correct its name, or unset it\n\n  known: {known}"
            ));
        }
    }
    Ok(())
}

fn add_variables<'a>(command: &'a Command, variables: &mut BTreeSet<&'a str>) {
    variables.extend(command.get_arguments().filter_map(|argument| argument.get_env()?.to_str()));
    command.get_subcommands().for_each(|command| add_variables(command, variables));
}
