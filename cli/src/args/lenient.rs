//! Guesses what the user means by an invalid command line, and says so in the error.

use std::ffi::{OsStr, OsString};
use std::num::{IntErrorKind, ParseIntError};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, CommandFactory as _, FromArgMatches as _};

use super::{Cli, Command, Global, Put, endpoint, help};
use crate::output::Format;
use crate::variables;

impl Cli {
    /// Parses a command line. `put` does not store a misspelt option, or a request for help, as the value.
    ///
    /// # Errors
    /// The command line or a variable is invalid, or the line asks for help.
    pub fn parse_strictly(line: impl IntoIterator<Item = OsString>) -> Result<Self, clap::Error> {
        let line: Vec<OsString> = line.into_iter().collect();
        // After `--`, a value may look like an option.
        let has_double_hyphen = line.iter().any(|argument| argument == "--");
        let command = Self::command();
        let checked_variables = variables::check(&command);
        let mut cli = match help::with_groups(command)
            .try_get_matches_from(&line)
            .and_then(|matches| Self::from_arg_matches(&matches))
        {
            Err(error) if error.kind() == ErrorKind::DisplayHelp && is_offline(&subject_of_help(&line)) => {
                // These commands contact no node, so their help leaves out the options for connections.
                let hide = |argument: Arg| argument.hide(true);
                let mut options = vec!["endpoints", "timeout", "tls_ca", "tls_cert", "tls_key", "token_file"];
                if subject_of_help(&line) != ["restore"] {
                    options.push("group");
                }
                return Err(parse_again(&line, &options, hide).unwrap_or(error));
            }
            // Clap would show these options as required if their environment variables are set.
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::MissingRequiredArgument | ErrorKind::ArgumentConflict
                ) =>
            {
                let without_variable = |argument: Arg| argument.env(None);
                let options = ["endpoints", "tls_ca", "tls_cert", "tls_key", "token_file"];
                return Err(parse_again(&line, &options, without_variable).unwrap_or(error));
            }
            Err(error) if error.kind() == ErrorKind::InvalidValue && names_file_with_o(&line, &error) => {
                let why = "-o is the output format, table or json\n\n  tip: to write the value to a file, use --out FILE";
                return Err(Self::command().error(ErrorKind::InvalidValue, why));
            }
            Err(error) if error.kind() == ErrorKind::DisplayHelp && is_put_of_key(&line) => {
                let why = "nothing was stored: -h asks for help, see `kvadmin put --help`";
                return Err(Self::command().error(ErrorKind::UnknownArgument, why));
            }
            Err(error) if error.kind() == ErrorKind::DisplayHelp && names_host_with_h(&line) => {
                let why = "-h asks for help\n\n  tip: to name a node, use --endpoints HOST:PORT";
                return Err(Self::command().error(ErrorKind::UnknownArgument, why));
            }
            parsed => parsed.map_err(|error| with_slip_named(&line, error))?,
        };
        checked_variables.map_err(|why| Self::command().error(ErrorKind::InvalidValue, why))?;
        if cli.global.json {
            cli.global.output = Format::Json;
        }
        let Global { tls_ca, tls_cert, tls_key, .. } = &cli.global;
        if tls_cert.is_some() != tls_key.is_some() || (tls_cert.is_some() && tls_ca.is_none()) {
            let why = "--tls-cert and --tls-key belong together, and need --tls-ca";
            return Err(Self::command().error(ErrorKind::MissingRequiredArgument, why));
        }
        if let Command::Put(Put { value: Some(value), .. }) = &cli.command
            && !has_double_hyphen
            && looks_like_option(value)
        {
            let value = value.to_string_lossy();
            let why = format!(
                "unexpected argument '{value}'\n\nTo store it as the value, write two hyphens before the key: \
                 kvadmin put -- KEY {value}"
            );
            return Err(Self::command().error(ErrorKind::UnknownArgument, why));
        }
        Ok(cli)
    }
}

/// Returns the name of the command as the user has typed it: clap does not tell it from its aliases.
fn typed_command(line: &[OsString]) -> Option<String> {
    let options = Cli::command().get_arguments().cloned().collect::<Vec<_>>();
    let command = clap::Command::new("kvadmin").args(options).allow_external_subcommands(true);
    command.try_get_matches_from(line).ok()?.subcommand_name().map(str::to_owned)
}

/// Commands that users expect, and what does their job.
const EXPECTED: [(&str, &str); 18] = [
    ("health", "cluster health"),
    ("version", "--version"),
    ("members", "cluster status"),
    ("nodes", "cluster status"),
    ("users", "user list"),
    ("gc", "vlog gc"),
    ("df", "stats"),
    ("count", "scan --count"),
    ("backup restore", "restore"),
    ("backup delete", "backup prune"),
    ("backup check", "backup verify"),
    ("cluster list", "cluster status"),
    ("cluster members", "cluster status"),
    ("cluster recover", "recover"),
    ("user create", "user add"),
    ("user delete", "user remove"),
    ("manifest verify", "manifest check"),
    ("vlog check", "vlog verify"),
];

/// Replaces errors whose text does not help.
fn with_slip_named(line: &[OsString], error: clap::Error) -> clap::Error {
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let (argument, value) = (context(ContextKind::InvalidArg), context(ContextKind::InvalidValue));
    let cause = std::error::Error::source(&error).and_then(|cause| cause.downcast_ref::<ParseIntError>());
    let unknown = context(ContextKind::InvalidSubcommand);
    let is_typed = |typed: &str| match (typed.split_once(' '), typed_command(line)) {
        (Some((group, name)), Some(first)) => {
            name == unknown && first == group && line.windows(2).any(|pair| pair == [group, name])
        }
        (None, Some(first)) => typed == unknown && first == unknown,
        (_, None) => false,
    };
    let expected = EXPECTED.iter().find(|(typed, _)| is_typed(typed));
    let why = match (cause.map(ParseIntError::kind), expected) {
        (Some(_), _) if argument.starts_with('<') && endpoint(&value).is_ok() => {
            format!("the number of the node is missing before '{value}'")
        }
        (Some(IntErrorKind::PosOverflow), _) => format!("'{value}' is too large for '{argument}'"),
        (Some(_), _) => format!("'{value}' is not a number for '{argument}': write digits only"),
        (None, Some((typed, command))) => {
            format!("there is no command '{typed}'\n\n  tip: run kvadmin {command}")
        }
        (None, None) => return error,
    };
    Cli::command().error(error.kind(), why)
}

/// Commands that never contact a node.
const OFFLINE: [&str; 15] = [
    "backup list",
    "backup prune",
    "backup verify",
    "certs",
    "check",
    "completions",
    "find",
    "key",
    "manifest",
    "recover",
    "repair",
    "report",
    "restore",
    "sst",
    "vlog inspect",
];

/// Returns true for a command in [`OFFLINE`], and for its subcommands.
fn is_offline(command: &[String]) -> bool {
    OFFLINE.iter().any(|offline| {
        let words = offline.split(' ');
        words.clone().eq(command.iter().take(words.count()))
    })
}

/// Returns the command whose help the line asks for, such as `["backup", "list"]`.
fn subject_of_help(line: &[OsString]) -> Vec<String> {
    // Without its help flag, the parser stops at `--help` as at any unknown option, and keeps the commands before it.
    let parser = Cli::command().disable_help_flag(true).ignore_errors(true);
    let Ok(matches) = parser.try_get_matches_from(line.iter().filter(|argument| *argument != "help")) else {
        return Vec::new();
    };
    let commands = std::iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand());
    commands.map(|(name, _)| name.to_owned()).collect()
}

/// Applies `change` to the definitions of the global arguments `names`, and parses the line again. Returns the
/// new error.
fn parse_again(line: &[OsString], names: &[&str], change: fn(Arg) -> Arg) -> Option<clap::Error> {
    // Clap copies global arguments from the top-level command to its subcommands when it parses. So the change
    // applies to all commands.
    let command = names.iter().fold(Cli::command(), |command, name| command.mut_arg(name, change));
    command.try_get_matches_from(line).err()
}

/// Returns true if `-h` precedes an address: the tools of other databases name the host in this way.
fn names_host_with_h(line: &[OsString]) -> bool {
    let is_host = |text: &str| {
        text == "localhost"
            || text.parse::<std::net::IpAddr>().is_ok()
            || (text.contains(':') && endpoint(text).is_ok())
    };
    line.windows(2)
        .any(|pair| matches!(pair, [option, host] if option == "-h" && host.to_str().is_some_and(is_host)))
}

/// Returns true if the line asks for JSON. Also works for an invalid line.
pub fn asks_for_json(line: &[OsString]) -> bool {
    let is_option = |option: &OsString| option == "-o" || option == "--output";
    let in_two_arguments =
        line.windows(2).any(|pair| matches!(pair, [option, form] if is_option(option) && form == "json"));
    in_two_arguments
        || line.iter().any(|argument| {
            ["--json", "-ojson", "-o=json", "--output=json"].iter().any(|json| argument == json)
        })
}

/// Returns true if a `get` has an invalid `-o`: the user probably means a file, as in many other programs.
fn names_file_with_o(line: &[OsString], error: &clap::Error) -> bool {
    let is_of_output = matches!(error.get(ContextKind::InvalidArg), Some(ContextValue::String(option)) if option.starts_with("--output"));
    is_of_output && line.iter().any(|argument| argument == "get")
}

/// Returns true if the line is a `put` with at least one argument that is not an option. In `put KEY -h`, the
/// user may have meant `-h` as the value.
fn is_put_of_key(line: &[OsString]) -> bool {
    let arguments = line.iter().skip_while(|argument| *argument != "put" && *argument != "set").skip(1);
    arguments.filter(|argument| !argument.as_encoded_bytes().starts_with(b"-")).count() > 0
}

/// Returns true for the short options, and for text of the form `--name`, `--name=value` or `-name=value`.
fn looks_like_option(value: &OsStr) -> bool {
    let Some(text) = value.to_str() else { return false };
    let double_hyphen_name =
        text.strip_prefix("--").and_then(|rest| rest.split('=').next()).unwrap_or_default();
    let is_name = |c: char| c.is_ascii_lowercase() || c == '-';
    let single_hyphen_name =
        text.strip_prefix('-').and_then(|rest| rest.split_once('=')).map_or("", |(name, _)| name);
    ["-h", "-V", "-o", "-ojson", "-otable"].contains(&text)
        || (!single_hyphen_name.is_empty() && single_hyphen_name.chars().all(|c| c.is_ascii_lowercase()))
        || (double_hyphen_name.starts_with(|c: char| c.is_ascii_lowercase())
            && double_hyphen_name.chars().all(is_name))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: options for connections in the help of a command that contacts no node, if the program has another name.
    #[test]
    fn help_has_only_the_options_that_its_command_uses() {
        let shown = |line: &str| {
            let help = Cli::parse_strictly(line.split(' ').map(OsString::from)).err().unwrap();
            assert_eq!(help.kind(), ErrorKind::DisplayHelp, "{line}");
            ["--tls-ca <", "--group <"].map(|option| help.to_string().contains(option))
        };
        for line in [
            "kvadmin backup list --help",
            "kvadmin help sst inspect",
            "kvadmin backup help list",
            "kva check -h",
        ] {
            assert_eq!(shown(line), [false, false], "{line}");
        }
        for line in
            ["kvadmin --help check", "kvadmin backup --help", "kvadmin help", "kvadmin get check --help"]
        {
            assert_eq!(shown(line), [true, true], "{line}");
        }
        assert_eq!(shown("kvadmin --json restore --help"), [false, true]);
    }

    /// Catches: advice about `-o` for the wrong value of another option.
    #[test]
    fn only_an_invalid_output_format_gets_the_tip_for_files() {
        let has_tip = |line: &str| {
            let line = line.split(' ').map(OsString::from);
            Cli::parse_strictly(line).is_err_and(|error| error.to_string().contains("--out FILE"))
        };
        assert!(has_tip("kvadmin get key -o cat.jpg"));
        assert!(!has_tip("kvadmin --token-file get completions no--output"));
    }
}
