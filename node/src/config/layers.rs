//! Values from the three layers above the defaults: the TOML file, the environment, and the flags.
//!
//! Environment variables are called `KVNODE_` and the name of the setting in capitals, with `_` for the dot:
//! `KVNODE_ENGINE_COMPRESSION` sets `engine.compression`.

use std::ffi::OsString;
use std::io::{self, Read};
use std::ops::Range;
use std::path::{Path, PathBuf};

use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use kv_api::environment::is_service_link;
use toml::de::{DeTable, DeValue};

use super::settings::{PREFIX, Settings, Spec, all};
use super::source::{Assignment, ConfigError, Origin, hint};
use super::user_text::{self, unquoted};
use super::value::{Raw, SettingKind};

/// Maximum size of a configuration file, in bytes. Without it, a wrong path such as `/dev/zero` would be read
/// for ever.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A configuration file, read but not parsed.
#[derive(Clone, Debug)]
pub struct ConfigFile {
    name: String,
    text: String,
}

impl ConfigFile {
    /// Reads the file, without parsing it.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let name = path.display().to_string();
        match read_text(path) {
            Ok(text) => Ok(Self { name, text }),
            Err(why) => Err(ConfigError::Unreadable { file: name, why }),
        }
    }

    /// Returns the settings of the file, in no particular order.
    pub(super) fn assignments(&self) -> Result<Vec<Assignment>, ConfigError> {
        let root = DeTable::parse(&self.text).map_err(|e| {
            let (span, mut why) = (e.span().unwrap_or_default(), e.message().replace('\n', ", "));
            // The message of the parser does not explain common mistakes, such as curly quotes.
            if let Some(advice) = self.line(span.start).and_then(user_text::advice) {
                why = format!("{why}; {advice}");
            }
            ConfigError::Syntax { at: self.origin_at(span), why }
        })?;
        let mut assignments = Vec::new();
        for (key, value) in root.get_ref() {
            match value.get_ref() {
                DeValue::Table(table) if is_section(key.get_ref()) => {
                    for (name, value) in table {
                        let full = format!("{}.{}", key.get_ref(), name.get_ref());
                        assignments.push(self.assignment(&full, name.span(), value.get_ref())?);
                    }
                }
                value => assignments.push(self.assignment(key.get_ref(), key.span(), value)?),
            }
        }
        Ok(assignments)
    }

    fn assignment(
        &self,
        key: &str,
        span: Range<usize>,
        value: &DeValue<'_>,
    ) -> Result<Assignment, ConfigError> {
        let origin = self.origin_at(span);
        if let Some(spec) = all().find(|spec| spec.key == key) {
            return Ok(Assignment { spec, raw: raw(value), origin });
        }
        let (what, hint) = if is_section(key) {
            (format!("setting {key:?}: it is a section, to be written as [{key}]"), String::new())
        } else if value.is_table() && !key.contains('.') {
            // A key with a dot is inside a known section. So it is an unknown setting, even if it is a table.
            (format!("section {key:?}"), hint(key, sections()))
        } else {
            let similar = || hint(key, all().map(|spec| spec.key));
            (format!("setting {key:?}"), misplaced(key).unwrap_or_else(similar))
        };
        Err(ConfigError::Unknown { at: origin, what, hint })
    }

    /// Returns the line that contains this byte.
    fn line(&self, offset: usize) -> Option<&str> {
        let (before, after) = self.text.split_at_checked(offset)?;
        let start = before.rfind('\n').map_or(0, |at| at + 1);
        let end = after.find('\n').map_or(self.text.len(), |at| offset + at);
        self.text.get(start..end)
    }

    fn origin_at(&self, span: Range<usize>) -> Origin {
        let before = self.text.as_bytes().get(..span.start).unwrap_or_default();
        let line = 1 + before.iter().filter(|&&b| b == b'\n').count();
        Origin::File { file: self.name.clone(), line }
    }

    #[cfg(test)]
    pub(super) fn in_memory(name: &str, text: &str) -> Self {
        Self { name: name.into(), text: text.into() }
    }
}

#[expect(clippy::disallowed_methods, reason = "the configuration file is no data directory")]
pub(super) fn read_text(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path);
    let read = file.and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    read.map_err(|error| format!("{error}{}", kv_vfs::denial::advice_to_read(path)))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err("it is longer than 1 MiB".into());
    }
    match encoding_rs::UTF_8.decode(&bytes) {
        (text, _, false) if !text.contains('\0') => Ok(text.into_owned()),
        _ => Err("it is neither UTF-8, nor UTF-16 with a byte order mark: save it as UTF-8".into()),
    }
}

fn sections() -> impl Iterator<Item = &'static str> {
    all().map(|spec: &Spec| spec.section_and_name().0).filter(|section| !section.is_empty())
}

fn is_section(key: &str) -> bool {
    sections().any(|section| section == key)
}

/// Returns the hint for a setting with a right name below the heading of a wrong section. A line that is added at the
/// end of a file belongs to its last section.
fn misplaced(key: &str) -> Option<String> {
    let (section, name) = key.split_once('.').filter(|(section, _)| is_section(section))?;
    let right_section = match all().map(Spec::section_and_name).find(|(_, known)| *known == name) {
        Some((right_section, _)) => right_section,
        // A full name, such as `engine.compression`, is valid only outside of all sections.
        None if is_section(name) => "",
        None => return None,
    };
    let place = match right_section {
        "" => "above the first section".into(),
        _ => format!("below [{right_section}]"),
    };
    Some(format!("; the line is in the section [{section}]: move it {place}"))
}

fn raw(value: &DeValue<'_>) -> Raw {
    match value {
        DeValue::String(text) => Raw::Text(text.to_string()),
        DeValue::Boolean(on) => Raw::Bool(*on),
        DeValue::Integer(number) => match i64::from_str_radix(number.as_str(), number.radix()) {
            Ok(number) => Raw::Integer(number),
            Err(_) => Raw::Other(format!("the integer {number}, which is too large")),
        },
        DeValue::Array(items) => {
            let texts = items.iter().map(|item| item.get_ref().as_str().map(str::to_owned));
            texts.collect::<Option<_>>().map_or_else(|| Raw::Other("an array".into()), Raw::List)
        }
        DeValue::Float(number) => Raw::Other(format!("the number {}", number.as_str())),
        DeValue::Datetime(_) => Raw::Other("a date".into()),
        DeValue::Table(_) => Raw::Other("a table".into()),
    }
}

/// Returns the settings from the environment, sorted by the names of the variables.
pub(super) fn from_environment(
    env: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<Vec<Assignment>, ConfigError> {
    let known: Vec<(String, &'static Spec)> = all().map(|spec| (spec.variable(), spec)).collect();
    let mut ours: Vec<(String, OsString)> = env
        .into_iter()
        .map(|(name, value)| (name.to_string_lossy().into_owned(), value))
        .filter(|(name, _)| name.starts_with(PREFIX) && !is_service_link(name))
        .collect();
    ours.sort();
    ours.into_iter().map(|(name, value)| from_variable(&known, name, value)).collect()
}

fn from_variable(
    known: &[(String, &'static Spec)],
    name: String,
    value: OsString,
) -> Result<Assignment, ConfigError> {
    let Some((_, spec)) = known.iter().find(|(variable, _)| *variable == name) else {
        let hint = hint(&name, known.iter().map(|(variable, _)| variable.as_str()));
        return Err(ConfigError::Unknown { at: Origin::Environment(name), what: "setting".into(), hint });
    };
    let origin = Origin::Environment(name);
    match value.into_string() {
        // `user_text::directory` removes quotes around a directory later: they may be part of its name. In a
        // password, they always are.
        Ok(text) if matches!(spec.kind, SettingKind::Directory | SettingKind::Secret) => {
            Ok(Assignment { spec, raw: Raw::Word(text), origin })
        }
        Ok(text) => Ok(Assignment { spec, raw: Raw::Word(unquoted(&text).into()), origin }),
        Err(_) => Err(ConfigError::Value { at: origin, key: spec.key, why: "is not UTF-8".into() }),
    }
}

/// Task of the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    /// Run a node.
    Run,
    /// Validate the configuration.
    Check,
    /// Print the configuration.
    Print,
    /// Print the manual page.
    Manual,
}

/// A parsed command line.
#[derive(Clone, Debug)]
pub struct Args {
    /// Task.
    pub task: Task,
    /// Configuration file.
    pub config: Option<PathBuf>,
    /// True if the user says that the data directory was moved here by copying it. This is not a setting, because
    /// it is valid for one start only.
    pub moved: bool,
    /// Settings from flags: setting, flag and value.
    settings: Vec<(&'static Spec, &'static str, String)>,
}

impl Args {
    /// Parses a command line, which begins with the program's name.
    ///
    /// # Errors
    /// Invalid flags; also `--help` and `--version`. [`clap::Error::exit`] prints the text and ends the
    /// process with the right code.
    pub fn parse<T: Into<OsString> + Clone>(args: impl IntoIterator<Item = T>) -> Result<Self, clap::Error> {
        let matches = command().try_get_matches_from(args)?;
        let tasks =
            [("man-page", Task::Manual), ("check-config", Task::Check), ("print-config", Task::Print)];
        let task = tasks.into_iter().find(|(flag, _)| matches.get_flag(flag));
        let task = task.map_or(Task::Run, |(_, task)| task);
        let settings =
            flagged().filter_map(|(spec, flag)| Some((spec, flag, value_of_flag(&matches, spec)?))).collect();
        let moved = matches.get_flag("moved");
        Ok(Self { task, config: matches.get_one("config").cloned(), moved, settings })
    }

    pub(super) fn assignments(&self) -> impl Iterator<Item = Assignment> {
        let settings = self.settings.iter().cloned();
        settings.map(|(spec, flag, value)| Assignment {
            spec,
            raw: Raw::Word(value),
            origin: Origin::Flag(flag),
        })
    }
}

/// Returns the manual page, as input for `man`.
///
/// # Errors
/// None in practice: the page is written to memory.
pub fn manual() -> io::Result<String> {
    let mut page = Vec::new();
    clap_mangen::Man::new(command()).render(&mut page)?;
    Ok(String::from_utf8_lossy(&page).into_owned())
}

/// Returns the settings that have a flag, and the flags.
fn flagged() -> impl Iterator<Item = (&'static Spec, &'static str)> {
    all().filter_map(|spec| Some((spec, spec.flag?)))
}

/// Returns the value of a setting if the command line has its flag.
fn value_of_flag(matches: &ArgMatches, spec: &Spec) -> Option<String> {
    if spec.kind == SettingKind::Switch {
        return matches.get_flag(spec.key).then(|| "true".into());
    }
    matches.get_one::<String>(spec.key).cloned()
}

fn command() -> Command {
    let switch = |name: &'static str, help: &'static str| {
        Arg::new(name).long(name).help(help).action(ArgAction::SetTrue)
    };
    let config = Arg::new("config")
        .long("config")
        .value_name("FILE")
        .help("Settings file (TOML); the environment (KVNODE_*) and flags override it")
        .value_parser(value_parser!(PathBuf));
    Command::new("kvnode")
        .version(env!("KV_VERSION"))
        .max_term_width(80)
        .about("A node of the replicated key-value store for large values")
        .after_help(
            "All settings: kvnode --print-config. Exit codes: 0 stopped by a signal; 1 cannot start \
             or cannot write; 2 invalid flag or setting; 6 damaged data.",
        )
        .arg(config)
        .args(flagged().map(|(spec, flag)| arg_of_setting(spec, flag)))
        .arg(switch(
            "moved",
            "For this start only: accept a data directory that was moved here by copying it after a clean \
             stop",
        ))
        .arg(switch("check-config", "Validate the configuration, then exit").conflicts_with("print-config"))
        .arg(switch("print-config", "Print the effective settings and the source of each, then exit"))
        .arg(switch("man-page", "Print the manual page, then exit").hide(true))
}

fn arg_of_setting(spec: &'static Spec, flag: &'static str) -> Arg {
    let arg = Arg::new(spec.key).long(flag);
    if spec.kind == SettingKind::Switch {
        return arg.help(spec.effect()).action(ArgAction::SetTrue);
    }
    let help = match spec.show(&Settings::default()) {
        Some(default) => format!("{} [default: {}]", spec.effect(), default.trim_matches('"')),
        None => spec.effect().to_owned(),
    };
    let arg = arg.help(help).value_name(spec.kind.value_name());
    // An empty text is probably a shell variable that is not set. Without addresses, this node would start a
    // cluster of its own.
    if spec.key == "join" { arg.value_parser(NonEmptyStringValueParser::new()) } else { arg }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_links_are_ignored_and_no_setting_looks_like_one() {
        for name in [
            "KVNODE_SERVICE_HOST",
            "KVNODE_SERVICE_PORT",
            "KVNODE_SERVICE_PORT_HTTP",
            "KVNODE_PORT",
            "KVNODE_PORT_7400_TCP",
            "KVNODE_PORT_7400_TCP_ADDR",
        ] {
            assert!(is_service_link(name), "{name}");
        }
        for spec in all() {
            assert!(!is_service_link(&spec.variable()), "{}", spec.key);
        }
    }

    #[test]
    fn command_passes_the_checks_of_clap() {
        command().debug_assert();
    }

    #[test]
    fn empty_address_to_join_is_refused() {
        let error = Args::parse(["kvnode", "--join", ""]).unwrap_err();
        assert!(error.to_string().contains("--join"), "{error}");
    }

    /// Scripts rely on these flags.
    #[test]
    fn flags_stay_as_they_are() {
        let flags: Vec<_> =
            command().get_arguments().filter_map(|arg| Some(arg.get_long()?.to_owned())).collect();
        assert_eq!(
            flags,
            [
                "config",
                "data-dir",
                "listen",
                "advertise",
                "http",
                "node-id",
                "initial-cluster",
                "join",
                "learner",
                "insecure-plaintext",
                "secret-file",
                "tls-cert",
                "tls-key",
                "tls-ca",
                "moved",
                "check-config",
                "print-config",
                "man-page"
            ]
        );
    }

    #[test]
    fn tasks_exclude_each_other() {
        assert_eq!(Args::parse(["kvnode"]).unwrap().task, Task::Run);
        assert_eq!(Args::parse(["kvnode", "--check-config"]).unwrap().task, Task::Check);
        assert_eq!(Args::parse(["kvnode", "--print-config"]).unwrap().task, Task::Print);
        assert!(Args::parse(["kvnode", "--print-config", "--check-config"]).is_err());
    }
}
