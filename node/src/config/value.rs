//! Types and ranges of settings, and the conversion of raw values.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use kv_api::units::{parse_size, show_size};
use kv_objects::StorageUrl;

use super::address::{Address, Addresses, Cluster, WebHosts, WebOrigins};
use super::user_text::unquoted;

/// Type and range of a setting. Ranges are inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingKind {
    /// A path of a directory.
    Directory,
    /// A path of a file.
    File,
    /// `HOST:PORT`.
    Address,
    /// `HOST:PORT,...`.
    Addresses,
    /// `ID=HOST:PORT,...`.
    Members,
    /// `HOST,...`.
    Hosts,
    /// `https://HOST,...`.
    Origins,
    /// A URL of object storage, or a path of a directory.
    Storage,
    /// On or off.
    Switch,
    /// A [`LogLevel`](super::LogLevel).
    Level,
    /// A number without a unit.
    Count {
        /// Minimum.
        min: u64,
        /// Maximum.
        max: u64,
    },
    /// A number of bytes, with or without a unit.
    Bytes {
        /// Minimum.
        min: u64,
        /// Maximum.
        max: u64,
    },
    /// A number of milliseconds.
    Millis {
        /// Minimum.
        min: u64,
        /// Maximum.
        max: u64,
    },
    /// A name.
    Name,
    /// `NAME,...`.
    Names,
    /// A text that is never shown.
    Secret,
}

impl SettingKind {
    pub(super) const fn count(min: u64, max: u64) -> Self {
        Self::Count { min, max }
    }

    pub(super) const fn bytes(min: u64, max: u64) -> Self {
        Self::Bytes { min, max }
    }

    pub(super) const fn millis(min: u64, max: u64) -> Self {
        Self::Millis { min, max }
    }

    /// Describes a valid value, for the message about an invalid one.
    pub(super) fn expected(self) -> &'static str {
        match self {
            SettingKind::Directory | SettingKind::File => "a path",
            SettingKind::Storage => "a URL such as \"s3://bucket/path\", or a path",
            SettingKind::Switch => "true or false",
            SettingKind::Level => "one of off, error, warn, info, debug, trace",
            SettingKind::Count { .. } => "a whole number",
            SettingKind::Bytes { .. } => "a number of bytes such as 65536 or \"64MiB\"",
            SettingKind::Millis { .. } => "a whole number of milliseconds, or a time such as \"5s\"",
            _ => self.value_name(),
        }
    }

    /// Returns the placeholder for the value in `--help`.
    pub(super) fn value_name(self) -> &'static str {
        match self {
            SettingKind::Directory => "DIR",
            SettingKind::File => "FILE",
            SettingKind::Address => "HOST:PORT",
            SettingKind::Addresses => "HOST:PORT,...",
            SettingKind::Members => "ID=HOST:PORT,...",
            SettingKind::Hosts => "HOST,...",
            SettingKind::Origins => "https://HOST,...",
            SettingKind::Storage => "URL",
            SettingKind::Switch => "true|false",
            SettingKind::Level => "LEVEL",
            SettingKind::Count { .. } => "N",
            SettingKind::Bytes { .. } => "BYTES",
            SettingKind::Millis { .. } => "MS",
            SettingKind::Name => "NAME",
            SettingKind::Names => "NAME,...",
            SettingKind::Secret => "PASSWORD",
        }
    }

    pub(super) fn range(self) -> Option<(u64, u64)> {
        match self {
            SettingKind::Count { min, max }
            | SettingKind::Bytes { min, max }
            | SettingKind::Millis { min, max } => Some((min, max)),
            _ => None,
        }
    }

    /// Returns true if the value is a list: then a TOML array of its items is accepted, too.
    fn is_list(self) -> bool {
        matches!(self, Self::Addresses | Self::Members | Self::Hosts | Self::Origins | Self::Names)
    }

    /// Formats a number of this kind for messages.
    pub(super) fn show_number(self, number: u64) -> String {
        if matches!(self, SettingKind::Bytes { .. }) { show_size(number) } else { number.to_string() }
    }
}

/// Raw value from the file, the environment or a flag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Raw {
    /// Text from the environment or a flag. It may stand for a value of any type.
    Word(String),
    /// A TOML string.
    Text(String),
    /// A TOML integer.
    Integer(i64),
    /// A TOML boolean.
    Bool(bool),
    /// A TOML array of strings.
    List(Vec<String>),
    /// Any other TOML value, described in words for the error message. No setting accepts it.
    Other(String),
}

impl fmt::Display for Raw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Raw::Word(text) => write!(f, "{text:?}"),
            Raw::Text(text) => write!(f, "the string {text:?}"),
            Raw::Integer(number) => write!(f, "the integer {number}"),
            Raw::Bool(on) => write!(f, "the boolean {on}"),
            Raw::List(_) => f.write_str("an array"),
            Raw::Other(words) => f.write_str(words),
        }
    }
}

/// Type that a setting can have.
pub(super) trait SettingValue {
    /// Sets the value, or returns an error message that says what was expected.
    fn set(&mut self, kind: SettingKind, raw: Raw) -> Result<(), String>;
    /// Returns the value as TOML that [`SettingValue::set`] accepts; `None`: not set.
    fn show(&self, kind: SettingKind) -> Option<String>;
    /// Returns an error if the value is out of the range of its kind.
    fn check(&self, _kind: SettingKind) -> Result<(), String> {
        Ok(())
    }
    /// Returns true if the value is set, although [`SettingValue::show`] withholds it.
    fn has_secret(&self) -> bool {
        false
    }
    /// Returns the placeholder for the value in `docs/config.md`.
    fn value_name(&self, kind: SettingKind) -> &'static str {
        kind.value_name()
    }
}

fn unexpected(expected: &str, found: &Raw) -> String {
    format!("expected {expected}, found {found}")
}

fn text(expected: &str, raw: Raw) -> Result<String, String> {
    match raw {
        Raw::Word(text) | Raw::Text(text) => Ok(text),
        other => Err(unexpected(expected, &other)),
    }
}

/// Returns the text as a TOML string, with quotes.
pub(super) fn quoted(text: impl Into<String>) -> String {
    toml::Value::String(text.into()).to_string()
}

/// Parses a time with its unit. Refuses `M`, which means months: it is probably a mistake.
fn parse_millis(text: &str) -> Option<u64> {
    let time = humantime::parse_duration(text).ok().filter(|_| !text.contains('M'))?;
    u64::try_from(time.as_millis()).ok()
}

impl SettingValue for u64 {
    fn set(&mut self, kind: SettingKind, raw: Raw) -> Result<(), String> {
        let number = match (kind, &raw) {
            (SettingKind::Bytes { .. }, Raw::Word(text) | Raw::Text(text)) => parse_size(text)?,
            (SettingKind::Millis { .. }, Raw::Word(text) | Raw::Text(text))
                if text.ends_with(char::is_alphabetic) =>
            {
                parse_millis(text).ok_or_else(|| unexpected(kind.expected(), &raw))?
            }
            (_, Raw::Word(text) | Raw::Text(text))
                if text.bytes().all(|b| b.is_ascii_digit()) && !text.is_empty() =>
            {
                text.parse().map_err(|_| format!("{text:?} is too large"))?
            }
            (_, &Raw::Integer(number)) if number >= 0 => number.unsigned_abs(),
            _ => return Err(unexpected(kind.expected(), &raw)),
        };
        number.check(kind)?;
        *self = number;
        Ok(())
    }

    fn show(&self, kind: SettingKind) -> Option<String> {
        Some(match kind {
            SettingKind::Bytes { .. } if show_size(*self) != self.to_string() => quoted(show_size(*self)),
            _ => self.to_string(),
        })
    }

    fn check(&self, kind: SettingKind) -> Result<(), String> {
        let Some((min, max)) = kind.range() else { return Ok(()) };
        if (min..=max).contains(self) {
            return Ok(());
        }
        let [value, least, most] = [*self, min, max].map(|number| kind.show_number(number));
        let unit = match kind {
            SettingKind::Millis { .. } if *self > max => {
                format!(
                    " milliseconds, so at most {}",
                    humantime::format_duration(Duration::from_millis(max))
                )
            }
            SettingKind::Millis { .. } => " milliseconds".into(),
            _ => String::new(),
        };
        Err(format!("{value} is out of range: {least} to {most}{unit}"))
    }
}

impl SettingValue for u32 {
    fn set(&mut self, kind: SettingKind, raw: Raw) -> Result<(), String> {
        let mut wide = 0_u64;
        wide.set(kind, raw)?;
        *self = u32::try_from(wide).map_err(|_| format!("{wide} is out of range: up to {}", u32::MAX))?;
        Ok(())
    }

    fn show(&self, kind: SettingKind) -> Option<String> {
        u64::from(*self).show(kind)
    }

    fn check(&self, kind: SettingKind) -> Result<(), String> {
        u64::from(*self).check(kind)
    }
}

impl SettingValue for bool {
    fn set(&mut self, kind: SettingKind, raw: Raw) -> Result<(), String> {
        *self = match &raw {
            Raw::Bool(on) => *on,
            Raw::Word(word) | Raw::Text(word) if word == "true" || word == "1" => true,
            Raw::Word(word) | Raw::Text(word) if word == "false" || word == "0" => false,
            _ => return Err(unexpected(kind.expected(), &raw)),
        };
        Ok(())
    }

    fn show(&self, _kind: SettingKind) -> Option<String> {
        Some(self.to_string())
    }
}

impl SettingValue for PathBuf {
    fn set(&mut self, kind: SettingKind, raw: Raw) -> Result<(), String> {
        let text = text(kind.expected(), raw)?;
        if text.is_empty() || text.contains('\0') {
            return Err(unexpected(kind.expected(), &Raw::Word(text)));
        }
        *self = text.into();
        Ok(())
    }

    fn show(&self, _kind: SettingKind) -> Option<String> {
        Some(quoted(self.to_string_lossy()))
    }
}

/// An empty text means `None`, as for the other optional settings.
impl SettingValue for Option<PathBuf> {
    fn set(&mut self, kind: SettingKind, raw: Raw) -> Result<(), String> {
        let text = text(kind.expected(), raw)?;
        if text.contains('\0') {
            return Err(unexpected(kind.expected(), &Raw::Word(text)));
        }
        *self = (!text.is_empty()).then(|| text.into());
        Ok(())
    }

    fn show(&self, _kind: SettingKind) -> Option<String> {
        self.as_ref().map(|path| quoted(path.to_string_lossy()))
    }
}

/// A TOML array, or a text with commas between the paths.
impl SettingValue for Vec<PathBuf> {
    fn set(&mut self, _kind: SettingKind, raw: Raw) -> Result<(), String> {
        let paths = match raw {
            Raw::List(paths) => paths,
            other => {
                let list = text("a list of paths", other)?;
                let paths = unquoted(&list).split(',').map(str::trim);
                paths.filter(|path| !path.is_empty()).map(str::to_owned).collect()
            }
        };
        // The node records these paths, so `/mnt/d1/` must stay the same disk as `/mnt/d1`.
        *self = paths.iter().map(|path| Path::new(path).components().collect()).collect();
        Ok(())
    }

    fn show(&self, _kind: SettingKind) -> Option<String> {
        let paths: Vec<String> = self.iter().map(|path| quoted(path.to_string_lossy())).collect();
        (!paths.is_empty()).then(|| format!("[{}]", paths.join(", ")))
    }
}

impl SettingValue for Address {
    fn set(&mut self, kind: SettingKind, raw: Raw) -> Result<(), String> {
        let text = text(kind.expected(), raw)?;
        *self = text.parse().map_err(|e: super::address::AddressError| e.to_string())?;
        Ok(())
    }

    fn show(&self, _kind: SettingKind) -> Option<String> {
        Some(quoted(self.to_string()))
    }
}

/// An empty text means `None`. So a flag can undo a value from the file.
impl<T: Textual> SettingValue for Option<T> {
    fn set(&mut self, kind: SettingKind, raw: Raw) -> Result<(), String> {
        let text = match raw {
            Raw::List(list) if kind.is_list() => list.join(","),
            other => text(kind.expected(), other)?,
        };
        *self = if text.is_empty() { None } else { Some(text.parse().map_err(|e: T::Err| e.to_string())?) };
        Ok(())
    }

    fn show(&self, _kind: SettingKind) -> Option<String> {
        self.as_ref().map(|value| quoted(value.to_string()))
    }
}

/// Type of an optional setting that is written as a text, such as an address.
pub(super) trait Textual: FromStr<Err: fmt::Display> + fmt::Display {}

impl Textual for Address {}
impl Textual for StorageUrl {}
impl Textual for Addresses {}
impl Textual for WebHosts {}
impl Textual for WebOrigins {}
impl Textual for Cluster {}

/// Log level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogLevel {
    /// Nothing.
    Off,
    /// Errors.
    Error,
    /// Also warnings.
    Warn,
    /// Also rare events.
    Info,
    /// Also frequent events.
    Debug,
    /// Everything.
    Trace,
}

impl LogLevel {
    const ALL: [LogLevel; 6] = [Self::Off, Self::Error, Self::Warn, Self::Info, Self::Debug, Self::Trace];

    /// Returns the name, which is also the `tracing` filter for this level.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "debug",
            Self::Trace => "trace",
        }
    }
}

impl SettingValue for LogLevel {
    fn set(&mut self, kind: SettingKind, raw: Raw) -> Result<(), String> {
        let text = text(kind.expected(), raw)?;
        let name = text.trim().to_ascii_lowercase();
        let name = if name == "warning" { "warn" } else { &name };
        let level = Self::ALL.into_iter().find(|level| level.name() == name);
        *self = level.ok_or_else(|| unexpected(kind.expected(), &Raw::Word(text)))?;
        Ok(())
    }

    fn show(&self, _kind: SettingKind) -> Option<String> {
        Some(quoted(self.name()))
    }
}
