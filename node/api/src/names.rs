//! Names that users have chosen, in texts for an operator. A tenant can give a bucket or a key almost any name, so such a name
//! must neither control a terminal, nor run in a shell.

use std::borrow::Cow;

use sha2::{Digest as _, Sha256};

/// Number of hexadecimal digits of a [`name_id`].
pub const ID_DIGITS: usize = 8;

/// Returns the id that stands for a name where that must not be shown.
#[must_use]
pub fn name_id(name: &str) -> String {
    let mut id = hex::encode(Sha256::digest(name.as_bytes()));
    id.truncate(ID_DIGITS);
    id
}

/// Returns true for the space and for visible characters; false for those that are invisible, or that change the direction
/// of the text.
#[inline]
#[must_use]
pub fn is_printable(letter: char) -> bool {
    if letter.is_ascii() {
        return !letter.is_ascii_control();
    }
    let is_invisible = matches!(
        letter,
        '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{115f}'..='\u{1160}' | '\u{17b4}'..='\u{17b5}' | '\u{180b}'..='\u{180f}'
            | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{3164}' | '\u{fe00}'..='\u{fe0f}'
            | '\u{feff}' | '\u{ffa0}' | '\u{fff0}'..='\u{fffb}' | '\u{e0000}'..='\u{e0fff}'
    );
    !(letter.is_control() || letter.is_whitespace() || is_invisible)
}

/// Returns lines for a terminal. Each byte of a character that is not printable becomes `\xNN`; tabs stay.
#[must_use]
pub fn for_terminal(text: &str) -> Cow<'_, str> {
    escaped(text, |letter| is_printable(letter) || matches!(letter, '\n' | '\t'))
}

/// Returns a name as one word of a shell, for a command that a message advises.
#[must_use]
pub fn shell_word(name: &str) -> Cow<'_, str> {
    // Messages enclose their commands in backticks.
    let needs_no_escape = |letter: char| is_printable(letter) && !matches!(letter, '\'' | '`');
    if !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._-:@".contains(&byte))
    {
        name.into()
    } else if name.chars().all(needs_no_escape) {
        format!("'{name}'").into()
    } else {
        format!("$'{}'", escaped(name, |letter| needs_no_escape(letter) && letter != '\\')).into()
    }
}

fn escaped(text: &str, stays: impl Fn(char) -> bool) -> Cow<'_, str> {
    if text.chars().all(&stays) {
        return text.into();
    }
    let symbol = |letter: char| {
        let text = letter.to_string();
        if stays(letter) { text } else { text.bytes().map(|byte| format!("\\x{byte:02x}")).collect() }
    };
    text.chars().map(symbol).collect::<String>().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a name that a shell splits, expands or runs.
    #[test]
    fn shell_reads_each_word_as_its_name() {
        for name in
            ["shop/a", "", "a; echo b #", "$HOME *", "it's", "`id`", "a\\x41\\", "'\\n", "é\u{202e}1\n!"]
        {
            let word = shell_word(name);
            assert!(word.chars().all(|letter| is_printable(letter) && letter != '`'), "{word}");
            let mut shell = std::process::Command::new("bash");
            let printed = shell.args(["-c", &format!("printf '<%s>' {word}")]).output().unwrap().stdout;
            assert_eq!(String::from_utf8(printed).unwrap(), format!("<{name}>"));
        }
        assert_eq!(shell_word("s3:shop:thumbs"), "s3:shop:thumbs");
    }

    #[test]
    fn terminal_gets_only_what_it_shows() {
        assert_eq!(for_terminal("é\ta\u{202e}b\x1b[2J\r\n"), "é\ta\\xe2\\x80\\xaeb\\x1b[2J\\x0d\n");
    }
}
