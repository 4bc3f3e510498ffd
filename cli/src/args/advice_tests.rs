//! Checks each command line of kvadmin that a message, a page or a shipped file names against the definition of the commands.

use std::path::{Path, PathBuf};

use clap::CommandFactory as _;
use kv_vfs::{RealVfs, Vfs as _};
use regex::Regex;

use super::Cli;

/// Words that end a command in a shell.
const ENDS: [&str; 8] = ["|", "||", "&&", "&", ";", "#", ">", "--"];
/// Quoted output that begins like a command.
const LABELS: [&str; 4] = ["access denied", "bucket request", "bucket setting", "cold cache"];

/// The definition of the command line, with the patterns that find commands in a text.
struct AdviceChecker {
    root: clap::Command,
    quoted: Regex,
    bare: Regex,
}

impl AdviceChecker {
    fn new() -> Self {
        let mut root = Cli::command();
        // Gives each command the global flags.
        root.build();
        let quoted = Regex::new("`([^`]+)`").unwrap();
        let bare = Regex::new(r#"(?m)(^\s*(?:\$ )?|[^`\w-])kvadmin ([^`"\n]+)"#).unwrap();
        Self { root, quoted, bare }
    }

    /// Returns the arguments of each command in a text. A page may also quote a command without the name of the program.
    fn commands_in(&self, text: &str, is_page: bool) -> Vec<String> {
        let text = text.replace("\\\n", " ");
        let begins_with_command = |line: &str| {
            line.split_whitespace().next().is_some_and(|word| self.root.find_subcommand(word).is_some())
        };
        let mut found = Vec::new();
        for (number, block) in text.split("```").enumerate() {
            let is_code = number % 2 == 1;
            for quote in self.quoted.captures_iter(block) {
                match quote[1].strip_prefix("kvadmin").filter(|rest| rest.starts_with(char::is_whitespace)) {
                    Some(arguments) => found.push(arguments.to_owned()),
                    None if is_page
                        && begins_with_command(&quote[1])
                        && !self.has_other_meaning(&quote[1]) =>
                    {
                        found.push(quote[1].to_owned())
                    }
                    None => {}
                }
            }
            for line in self.bare.captures_iter(block) {
                // Elsewhere, the name of the program may also begin a sentence.
                if begins_with_command(&line[2]) || line[2].starts_with('-') || (is_code && is_page) {
                    found.push(line[2].to_owned());
                }
            }
        }
        found
    }

    /// Returns true for a label, and for the short form of a subcommand, such as `set BUCKET` in the table of `kvadmin bucket`.
    fn has_other_meaning(&self, quote: &str) -> bool {
        let name = quote.split_whitespace().next().unwrap_or_default();
        let is_below = |parent: &clap::Command| {
            parent.find_subcommand(name).is_some()
                && self.unknown_word(&format!("{} {quote}", parent.get_name())).is_none()
        };
        LABELS.contains(&quote) || self.root.get_subcommands().any(is_below)
    }

    /// Returns the first word that names no command or flag. Values are not checked, because most are placeholders.
    fn unknown_word<'a>(&self, arguments: &'a str) -> Option<&'a str> {
        let mut command = &self.root;
        let mut words = arguments.split_whitespace().take_while(|word| !ENDS.contains(word));
        while let Some(whole) = words.next() {
            let word = whole.trim_matches(|letter| "[](),.:;".contains(letter));
            let is_name = |name: &str| {
                name.starts_with(|letter: char| letter.is_ascii_lowercase())
                    && name.chars().all(|letter| matches!(letter, 'a'..='z' | '0'..='9' | '-'))
            };
            let flag = word.split('=').next().unwrap_or_default();
            let name = flag.trim_start_matches('-');
            if flag.starts_with('-') && is_name(name) {
                let is_named = |argument: &&clap::Arg| match flag.strip_prefix("--") {
                    Some(long) => argument.get_long() == Some(long),
                    None => argument.get_short().is_some_and(|short| name == short.to_string()),
                };
                let Some(argument) = command.get_arguments().find(is_named) else { return Some(flag) };
                // Before the last subcommand, a value could be taken for one.
                if command.has_subcommands() && argument.get_action().takes_values() && flag == word {
                    words.next();
                }
            } else if command.has_subcommands() {
                match command.find_subcommand(word) {
                    Some(subcommand) => command = subcommand,
                    None if is_name(word) && command.get_positionals().next().is_none() => return Some(word),
                    None => return None,
                }
            }
            if whole.ends_with([';', ')', ',']) {
                break;
            }
        }
        None
    }
}

/// Collects the files below `dir` that users read or run, or whose texts they see.
fn collect_files(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in RealVfs.list(dir).unwrap() {
        let name = &entry.name;
        if name.starts_with('.') || name.contains("test") || name == "target" || name.ends_with(".png") {
            continue;
        }
        if entry.is_dir {
            collect_files(&dir.join(name), found);
        } else {
            found.push(dir.join(name));
        }
    }
}

/// Catches: advice with a command or a flag that was renamed, or has never existed.
#[test]
fn each_command_in_a_message_or_a_page_exists() {
    let checker = AdviceChecker::new();
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut files = Vec::new();
    collect_files(root, &mut files);
    let mut checked = 0;
    let mut unknown = Vec::new();
    for path in files {
        let text = RealVfs.read_all(&path, 16 << 20).unwrap();
        let text = String::from_utf8_lossy(&text);
        let without_tests = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let is_page = path.extension().is_some_and(|extension| extension == "md");
        for arguments in checker.commands_in(without_tests, is_page) {
            checked += 1;
            if let Some(word) = checker.unknown_word(&arguments) {
                unknown.push(format!("{}: {word} in: kvadmin {}", path.display(), arguments.trim()));
            }
        }
    }
    assert!(unknown.is_empty(), "unknown commands and flags:\n{}", unknown.join("\n"));
    assert!(checked > 500, "only {checked} commands were found");
}

/// Catches: a check that passes wrong advice.
#[test]
fn wrong_advice_is_found() {
    let checker = AdviceChecker::new();
    for (text, expected) in [
        ("use `kvadmin sync DIR` for that", Some("sync")),
        ("run `kvadmin cluster\n  repair`", Some("repair")),
        ("\"run `kvadmin restore {target} \\\n     --prefix KEY --force`\"", Some("--force")),
        ("then `disk add PATH --now`", Some("--now")),
        ("```sh\nkvadmin --group 2 -o json clusters\n```", Some("clusters")),
        ("ExecStart=/usr/bin/kvadmin backup run --retain 3", Some("--retain")),
        ("```sh\nkvadmin -o json feed run search --keys -- ./index.sh --any | jq -r\n```", None),
        ("kvadmin prints `put KEY --file=FILE`", None),
    ] {
        let [arguments] = &checker.commands_in(text, true)[..] else { panic!("not one command in {text}") };
        assert_eq!(checker.unknown_word(arguments), expected, "{text}");
    }
}
