//! Source of a value, and errors in a configuration. Each message says where the error is, and what to do.

use std::collections::BTreeMap;
use std::fmt;

use kv_api::units::missing_unit;

use super::settings::{Settings, Spec};
use super::value::{Raw, SettingKind};

/// Source of a setting's value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Origin {
    /// Built-in default.
    #[default]
    Default,
    /// A line of the configuration file.
    File {
        /// Path of the file, as given to `--config`.
        file: String,
        /// Line number, from 1.
        line: usize,
    },
    /// An environment variable.
    Environment(String),
    /// A flag, without its dashes.
    Flag(&'static str),
}

impl Origin {
    /// Returns the source without a line number: `file kvnode.toml`, `flag --http`.
    #[must_use]
    pub fn label(&self) -> String {
        match self {
            Origin::File { file, .. } => format!("file {file}"),
            other => other.to_string(),
        }
    }
}

/// Includes the line number, for error messages: `kvnode.toml:3`, `environment KVNODE_HTTP`, `flag --http`,
/// `default`.
impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Default => f.write_str("default"),
            Origin::File { file, line } => write!(f, "{file}:{line}"),
            Origin::Environment(name) => write!(f, "environment {name}"),
            Origin::Flag(name) => write!(f, "flag --{name}"),
        }
    }
}

/// Sources of all settings.
#[derive(Clone, Debug, Default)]
pub struct Origins {
    /// Source by key. A setting that is not in this map has its default.
    by_key: BTreeMap<&'static str, Origin>,
}

impl Origins {
    /// Returns the source of the setting `key`.
    #[must_use]
    pub fn of(&self, key: &str) -> &Origin {
        self.by_key.get(key).unwrap_or(&Origin::Default)
    }
}

/// Raw value of a setting, with its source.
#[derive(Debug)]
pub(super) struct Assignment {
    pub spec: &'static Spec,
    pub raw: Raw,
    pub origin: Origin,
}

/// Settings that an empty text does not unset: `${UNSET}` in a template must not open a store, or turn encryption off.
const PROTECTIONS: [&str; 10] = [
    "s3.access_key",
    "s3.secret_key",
    "s3.secret_key_file",
    "secret_file",
    "tls.cert",
    "tls.key",
    "tls.ca",
    "tls.public_cert",
    "tls.public_key",
    "cold.key_file",
];

impl Assignment {
    /// Returns a warning if a size seems to lack its unit. Thresholds and the lengths of keys are rightly small.
    pub fn missing_unit(&self) -> Option<String> {
        let key = self.spec.key;
        let is_large = matches!(self.spec.kind, SettingKind::Bytes { max, .. } if max > 1 << 20);
        let warning = match &self.raw {
            _ if !is_large || key.ends_with("_bytes_min") => None,
            Raw::Word(text) | Raw::Text(text) => missing_unit(text),
            Raw::Integer(number) => missing_unit(&number.to_string()),
            _ => None,
        };
        warning.map(|warning| format!("{key}: {warning}"))
    }

    /// Converts the raw value and stores it in `settings`. Records its source in `origins`.
    pub fn apply(self, settings: &mut Settings, origins: &mut Origins) -> Result<(), ConfigError> {
        let Self { spec, raw, origin } = self;
        if matches!(&raw, Raw::Word(text) | Raw::Text(text) if text.is_empty())
            && PROTECTIONS.contains(&spec.key)
        {
            let why = "is empty: give it a value, or remove it to do without this protection".into();
            return Err(ConfigError::Value { at: origin, key: spec.key, why });
        }
        match (spec.field_mut)(settings).set(spec.kind, raw) {
            Ok(()) => origins.by_key.insert(spec.key, origin),
            Err(why) => return Err(ConfigError::Value { at: origin, key: spec.key, why }),
        };
        Ok(())
    }
}

/// Error in the configuration. The caller prints it and exits.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file could not be read.
    #[error("cannot read the configuration file {file}: {why}")]
    Unreadable {
        /// Path of the file, as given to `--config`.
        file: String,
        /// Reason.
        why: String,
    },
    /// The file is not TOML.
    #[error("{at}: {why}")]
    Syntax {
        /// File and line.
        at: Origin,
        /// Message of the parser.
        why: String,
    },
    /// Unknown setting.
    #[error("{at}: unknown {what}{hint}")]
    Unknown {
        /// Source of the setting.
        at: Origin,
        /// The unknown thing, such as `setting "listn"`. Only `setting` if `at` has the name.
        what: String,
        /// `; did you mean ...?`, or where to look.
        hint: String,
    },
    /// A value that the setting cannot have.
    #[error("{at}: {key}: {why}")]
    Value {
        /// Source of the setting.
        at: Origin,
        /// The setting.
        key: &'static str,
        /// Expected and actual value.
        why: String,
    },
    /// A value that does not fit the value of another setting.
    #[error("{key} ({at}): {why}")]
    Invalid {
        /// The setting.
        key: &'static str,
        /// Source of the setting.
        at: Origin,
        /// The rule and the remedies.
        why: String,
    },
}

/// Returns the hint for an unknown `name`: the most similar known name, if any is similar.
///
/// Known names are also compared without their section: `memtable_flush_bytes` at the top level of the file
/// leads to `engine.memtable_flush_bytes`.
pub(super) fn hint<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let distance = |known: &str| {
        let without_section = known.rsplit('.').next().unwrap_or(known);
        // + 1: of two equally similar names, the one that is similar with its section is nearer.
        strsim::damerau_levenshtein(name, known).min(strsim::damerau_levenshtein(name, without_section) + 1)
    };
    // Allow one wrong character in four, and always two.
    let distance_max = 2.max(name.chars().count() / 4);
    let nearest = known.into_iter().map(|known| (distance(known), known)).min();
    match nearest {
        Some((distance, known)) if distance <= distance_max => {
            format!("; did you mean {known}?")
        }
        _ => "; `kvnode --print-config` lists all settings".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hint_is_the_nearest_name_or_none() {
        let known = ["listen", "http", "engine.compression", "engine.memtable_flush_bytes"];
        assert_eq!(hint("lsiten", known), "; did you mean listen?");
        assert_eq!(hint("memtable_flush_byte", known), "; did you mean engine.memtable_flush_bytes?");
        assert_eq!(hint("engine.compresion", known), "; did you mean engine.compression?");
        assert_eq!(hint("colour", known), "; `kvnode --print-config` lists all settings");
    }
}
