//! Commands and settings in the text of a message, or of the manual.

use std::collections::BTreeMap;
use std::path::Path;

use kv_tests::{ProcessResult, files};

/// Text that tells the operator what to do.
pub struct Advice(pub String);

impl Advice {
    /// Returns all that a program has printed.
    pub fn of(ended: &ProcessResult) -> Self {
        Self(format!("{}\n{}", String::from_utf8_lossy(&ended.stdout), ended.stderr))
    }

    /// Returns the text from a heading in `docs/` to the next one.
    #[track_caller]
    pub fn in_manual(page: &str, heading: &str) -> Self {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(page);
        let text = String::from_utf8(files::read(&path)).unwrap();
        let section = text.split("\n##").find(|section| {
            section.lines().next().is_some_and(|line| line.trim_start_matches(['#', ' ']) == heading)
        });
        assert!(section.is_some(), "{page} has no section {heading:?}");
        Self(section.unwrap().to_owned())
    }

    /// Returns the table of losses in the manual: for each loss, the advice for a single node, and that for a cluster.
    pub fn for_losses() -> BTreeMap<String, [Self; 2]> {
        let section = Self::in_manual("losses.md", "A disk, a machine or a file");
        let rows = section.0.lines().filter_map(|line| line.strip_prefix("| ")?.strip_suffix(" |")).skip(1);
        let parse = |row: &str| {
            let cells = Vec::from_iter(row.split(" | "));
            let [loss, in_cluster, alone] = cells[..] else { panic!("this row needs three cells: {row}") };
            let alone = if alone == "The same" { in_cluster } else { alone };
            (loss.to_owned(), [alone, in_cluster].map(|cell| Self(cell.to_owned())))
        };
        rows.map(parse).collect()
    }

    /// Returns the first line with this text, such as a row of a table.
    #[track_caller]
    pub fn line(&self, text: &str) -> Self {
        let line = self.0.lines().find(|line| line.contains(text));
        assert!(line.is_some(), "the advice lacks {text:?}: {}", self.0);
        Self(line.unwrap().to_owned())
    }

    /// Checks that the text asks for a step that has no command.
    #[track_caller]
    pub fn requires(&self, step: &str) {
        self.line(step);
    }

    /// Returns the arguments of the first command with these words, and replaces its placeholders. A command that ends its
    /// line comes before one in backticks.
    #[track_caller]
    pub fn command(&self, words: &str, placeholders: &[(&str, &str)]) -> String {
        let text = self.0.replace("```", "");
        let bare = text.lines().filter(|line| !line.contains('`'));
        let bare = bare.filter_map(|line| line.split_once("kvadmin ")?.1.split(" #").next());
        let quoted = text.split('`').skip(1).step_by(2);
        let command = bare.chain(quoted).find(|command| command.contains(words));
        assert!(command.is_some(), "the advice has no command with {words:?}: {}", self.0);

        let fill = |word| {
            let value = placeholders.iter().find(|(name, _)| *name == word).map(|(_, value)| *value);
            let is_placeholder =
                |word: &str| word.chars().all(|letter| letter.is_uppercase() || letter == ':');
            assert!(value.is_some() || !is_placeholder(word), "nothing is known of {word} in {command:?}");
            value.unwrap_or(word)
        };
        let arguments = command.unwrap().split_whitespace().skip_while(|word| *word == "kvadmin");
        Vec::from_iter(arguments.map(fill)).join(" ")
    }

    /// Returns the word that follows a text, such as `KVNODE_COLD_URL=`.
    pub fn word_after(&self, text: &str) -> Option<&str> {
        self.0.split_once(text)?.1.split_whitespace().next()
    }
}
