//! Reads text as users and their tools write it: with quotes, blanks and `~`.

use std::path::{Path, PathBuf};

use kv_manifest::names;
use kv_vfs::{RealVfs, Vfs};

/// Quotation marks that word processors insert.
const CURLY_QUOTES: [char; 7] = ['“', '”', '„', '‘', '’', '«', '»'];

/// Returns the text without the blanks and the pair of quotes around it. `docker --env-file`, and files with
/// CRLF line ends, leave these in environment variables.
pub(super) fn unquoted(text: &str) -> &str {
    let text = text.trim();
    let within = |quote| text.strip_prefix(quote).and_then(|rest: &str| rest.strip_suffix(quote));
    within('"').or_else(|| within('\'')).unwrap_or(text)
}

/// Returns the directory that the user means. Removes quotes and blanks around the path, and replaces `~` and
/// `$HOME` by the home directory. If a directory with exactly the typed name holds a store, returns that
/// directory, and a warning.
///
/// # Errors
/// The path begins with `~` or `$HOME`, but the home directory is unknown; the path is empty; or it has curly
/// quotes around it.
pub(super) fn directory(
    typed: &Path,
    home: Option<&Path>,
    holds_store: impl Fn(&Path) -> bool,
) -> Result<(PathBuf, Option<String>), String> {
    let Some(text) = typed.to_str() else { return Ok((typed.into(), None)) };
    let text = unquoted(text);
    // Rest of the path after the home directory, if the path begins with it.
    let below_home = ["~", "$HOME", "${HOME}"]
        .iter()
        .find_map(|name| text.strip_prefix(name).filter(|rest| rest.is_empty() || rest.starts_with('/')));
    let meant = match below_home {
        Some(rest) => home.map(|home| Path::new(&format!("{}{rest}", home.display())).to_owned()),
        None => Some(PathBuf::from(text)),
    };
    // Only a shell can replace other variables, or `~` before the name of a user as in `~bob`.
    let is_variable = |part: &str| part.starts_with('$') && part.len() > 1;
    let needs_shell = below_home.is_none() && (text.split('/').any(is_variable) || text.starts_with('~'));
    let is_unambiguous = !text.contains(CURLY_QUOTES) && !needs_shell;
    if is_unambiguous && meant.as_deref() == Some(typed) {
        return Ok((typed.into(), None));
    }
    if holds_store(typed) {
        let warning = format!(
            "the data directory is {typed:?}, exactly as typed, because it holds a store. Write its absolute path \
             to avoid misunderstandings"
        );
        return Ok((typed.into(), Some(warning)));
    }
    if text.starts_with(CURLY_QUOTES) || text.ends_with(CURLY_QUOTES) {
        return Err(format!("{text:?} has a curly quote: write straight quotes, or none"));
    }
    if needs_shell {
        return Err(format!(
            "{text:?}: kvnode replaces only ~ and $HOME, at the beginning; write the path itself"
        ));
    }
    let meant = meant
        .ok_or_else(|| format!("{text:?} needs the environment variable HOME: write an absolute path"))?;
    if meant.as_os_str().is_empty() {
        return Err(format!("expected a path, found {typed:?}"));
    }
    Ok((meant, None))
}

/// Returns a warning for a path such as `disk{1...4}`, with which MinIO names several disks.
pub(super) fn several_disks(dir: &Path) -> Option<String> {
    let (inside, _) = dir.to_str()?.split_once('{')?.1.split_once('}')?;
    (inside.contains("..") || inside.contains(',')).then(|| {
        format!(
            "the data directory is one folder with the name {dir:?}: a node has a single data directory, so list further \
             disks in value_dirs (docs/disks.md)"
        )
    })
}

/// Returns true if a store was created in this directory.
pub(super) fn holds_store(dir: &Path) -> bool {
    RealVfs.exists(&dir.join(names::CURRENT)).unwrap_or(false)
}

/// Returns the probable mistake in a line that is not valid TOML.
pub(super) fn advice(line: &str) -> Option<String> {
    let column = |at: usize| line.get(..at).map_or(1, |before| before.chars().count() + 1);
    if let Some((at, blank)) = line.char_indices().find(|(_, c)| c.is_whitespace() && !c.is_ascii()) {
        let (code, column) = (u32::from(blank), column(at));
        return Some(format!("column {column} has a special blank (U+{code:04X}): replace it by a space"));
    }
    if let Some((at, quote)) = line.char_indices().find(|(_, c)| CURLY_QUOTES.contains(c)) {
        return Some(format!("column {} has a curly quote ({quote}): write a straight one", column(at)));
    }
    let line = line.trim();
    if line.starts_with("//") || line.starts_with(';') {
        return Some("a comment begins with #".into());
    }
    if let Some(end) = line.chars().last().filter(|end| [',', ';'].contains(end)) {
        return Some(format!("remove the {end} at the end of the line"));
    }
    let is_unquoted = |value: &str| !value.is_empty() && !value.contains(['"', '\'', '[', '{', '=']);
    if let Some((name, value)) = line.split_once('=').map(|(name, value)| (name.trim(), value.trim()))
        && let Some(text) = value.split(" #").next().map(str::trim).filter(|text| is_unquoted(text))
        && !["true", "false"].contains(&text)
        && text.parse::<i64>().is_err()
    {
        let is_secret =
            ["secret", "password", "webhook"].iter().any(|word| name.to_lowercase().contains(word));
        let text = if is_secret { "..." } else { text };
        return Some(format!("put the text in quotes: {name} = \"{text}\""));
    }
    let is_yaml = !line.contains('=') && line.contains(':');
    is_yaml.then(|| "write NAME = VALUE".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meant(typed: &str) -> Result<String, String> {
        let holds_store = |_: &Path| false;
        let (path, warning) = directory(Path::new(typed), Some(Path::new("/home/ann")), holds_store)?;
        assert_eq!(warning, None);
        Ok(path.to_str().unwrap().to_owned())
    }

    #[test]
    fn text_without_quotes_is_shown_with_them() {
        assert_eq!(
            advice("listen = 127.0.0.1:7400 # here").unwrap(),
            r#"put the text in quotes: listen = "127.0.0.1:7400""#
        );
        assert_eq!([advice("node_id = 2"), advice("listen = \"a"), advice("listen =")], [None, None, None]);
    }

    #[test]
    fn directory_is_the_one_that_the_user_means() {
        for (typed, expected) in [
            ("/srv/kv", "/srv/kv"),
            ("kvnode-data", "kvnode-data"),
            ("\"/srv/kv\"", "/srv/kv"),
            ("'/srv/kv'", "/srv/kv"),
            (" /srv/kv\r", "/srv/kv"),
            ("~", "/home/ann"),
            ("~/kv", "/home/ann/kv"),
            ("$HOME/kv", "/home/ann/kv"),
            ("${HOME}/kv", "/home/ann/kv"),
            ("/srv/a$b", "/srv/a$b"),
            ("/srv/a\"b", "/srv/a\"b"),
        ] {
            assert_eq!(meant(typed).as_deref(), Ok(expected), "{typed}");
        }
        assert!(meant("“/srv/kv”").unwrap_err().contains("curly quote"));
        for typed in ["~bob", "./$USER/kv", "/srv/${NAME}"] {
            assert!(meant(typed).unwrap_err().contains("write the path itself"), "{typed}");
        }
        assert!(meant("\"\"").unwrap_err().contains("expected a path"));
        assert!(directory(Path::new("~/kv"), None, |_| false).unwrap_err().contains("HOME"));
    }

    /// Catches: an upgrade after which a node starts with an empty store in another directory.
    #[test]
    fn directory_that_holds_a_store_is_opened_as_typed() {
        let holds_store = |_: &Path| true;
        for typed in ["\"/srv/kv\"", "~/kv", "/srv/kv ", "“/srv/kv”", "./$USER/kv"] {
            let (path, warning) = directory(Path::new(typed), Some(Path::new("/home")), holds_store).unwrap();
            assert_eq!(path, Path::new(typed));
            assert!(warning.unwrap().contains("holds a store"));
        }
    }

    #[test]
    fn advice_names_the_cause_and_its_column() {
        for (line, expected) in [
            ("node_id\u{a0}= 1", "column 8 has a special blank (U+00A0)"),
            ("a = “x”", "column 5 has a curly quote (“)"),
            ("// a comment", "begins with #"),
            ("a = 1,", "remove the ,"),
            ("a: 1", "write NAME = VALUE"),
        ] {
            assert!(advice(line).unwrap().contains(expected), "{line}");
        }
        assert_eq!(advice("a = [b"), None);
    }
}
