//! Readable forms of what a data directory stores beside plain keys and values. None of them contains a secret.
//!
//! | module | decodes |
//! |---|---|
//! | [`attributes`] | content type, ETag, metadata and tags of a version |
//! | [`edits`] | edits of the manifest, and the tables and segments that they name |
//! | [`group`] | the group, its ranges and its lost keys; client sessions |
//! | [`kept`] | hidden keys of old versions, their stamps, orders and keep rules |
//! | [`reserved`] | keys of the system, and their values |
//! | [`uploads`] | the keys to which parts belong |
//! | [`values`] | sizes of the values that tables point to; contents for `--dump-value` |

pub mod attributes;
pub mod edits;
pub mod group;
pub mod kept;
pub mod reserved;
pub mod uploads;
pub mod values;

/// Text for bytes that are damaged, or of a newer version.
pub const UNKNOWN_FORMAT: &str = "unknown format";

/// Returns the names of the variants of a public enum in a source file.
#[cfg(test)]
pub fn variants_in(source: &str, name: &str) -> std::collections::BTreeSet<String> {
    let head = format!("pub enum {name} {{");
    let body = source.lines().skip_while(|line| *line != head).take_while(|line| *line != "}");
    let variants =
        body.filter_map(|line| line.strip_prefix("    ")).filter(|line| line.starts_with(char::is_uppercase));
    variants.map(|line| variant_of(&format_args!("{line}"))).collect()
}

/// Returns the name of the variant of a value.
#[cfg(test)]
pub fn variant_of(value: &impl std::fmt::Debug) -> String {
    format!("{value:?}").chars().take_while(char::is_ascii_alphanumeric).collect()
}
