//! Settings of kvnode, in its configuration file and in the environment.

use std::collections::BTreeSet;
use std::process::Command;

use kv_tests::{ProcessResult, programs};

use super::nothing_is_missing;

/// Setting as `kvnode --print-config` prints it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Setting {
    key: String,
    /// `None` if the setting is not set and has no default.
    value: Option<String>,
    /// Source of the value, such as an environment variable.
    origin: String,
}

/// Runs `kvnode --print-config` with these environment variables.
fn print_config(environment: &[(String, String)]) -> Vec<Setting> {
    let mut command = Command::new(&programs().kvnode);
    command.arg("--print-config").env_clear().envs(environment.iter().map(|(name, value)| (name, value)));
    let text = ProcessResult::from(command.output().unwrap()).expect_code(0);
    let (mut section, mut settings) = (String::new(), Vec::new());
    // The first line is the heading.
    for line in text.lines().skip(1).filter(|line| !line.is_empty()) {
        if let Some(name) = line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
            section = format!("{name}.");
            continue;
        }
        // Other lines explain the setting after them.
        let Some((setting, origin)) = line.rsplit_once("  # ") else { continue };
        let (name, value) = match setting.split_once(" = ") {
            // The default of `require_tokens` is behind a `#`.
            Some((name, value)) => (name.trim_start_matches('#'), Some(value.trim_matches('"').to_owned())),
            None => (setting.strip_prefix("# ").unwrap().strip_suffix(" is not set").unwrap(), None),
        };
        settings.push(Setting { key: format!("{section}{name}"), value, origin: origin.to_owned() });
    }
    settings
}

/// Catches: a setting that operators use, but that kvnode no longer knows; a default value that kvnode
/// refuses, or that has changed.
#[test]
fn settings_and_their_variables_stay() {
    let settings = print_config(&[]);
    let keys: BTreeSet<String> = settings.iter().map(|setting| setting.key.clone()).collect();
    nothing_is_missing("settings.txt", include_str!("settings.txt"), &keys);
    let default = |setting: &Setting| Some(format!("{} = {}", setting.key, setting.value.as_ref()?));
    let defaults = settings.iter().filter_map(default).collect();
    nothing_is_missing("defaults.txt", include_str!("defaults.txt"), &defaults);

    // Sets each recorded setting to its default value again, but through its environment variable.
    let variable_of = |key: &str| format!("KVNODE_{}", key.replace('.', "_").to_ascii_uppercase());
    let environment: Vec<(String, String)> = include_str!("settings.txt")
        .lines()
        // These have no default, and an empty text is refused.
        .filter(|key| !key.starts_with("tls.") && !key.ends_with("_key") && !key.ends_with("key_file"))
        .filter_map(|key| settings.iter().find(|setting| setting.key == key))
        .map(|setting| (variable_of(&setting.key), setting.value.clone().unwrap_or_default()))
        .collect();
    let from_environment = print_config(&environment);
    for setting in &settings {
        let variable = variable_of(&setting.key);
        let expected = Setting { origin: format!("environment {variable}"), ..setting.clone() };
        let is_set = environment.iter().any(|(name, _)| *name == variable);
        assert!(
            !is_set || from_environment.contains(&expected),
            "{expected:?} is not in {from_environment:?}"
        );
    }
}
