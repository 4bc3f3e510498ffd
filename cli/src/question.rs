//! Asks the user before a change.

use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};

use crate::exit::{Exit, Failure};
use crate::local::blocking;

const ANSWER_BYTES_MAX: u64 = 1024;

/// Returns true if a person can answer a question.
pub fn is_at_terminal() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Asks whether to do `action`.
///
/// # Errors
/// [`Exit::Refused`] unless the answer is yes, and without a terminal.
pub async fn confirm(action: &str) -> Result<(), Failure> {
    if !is_at_terminal() {
        return Err(Failure::new(Exit::Refused, format!("nothing was changed: add --yes to {action}")));
    }
    let action = action.to_owned();
    let answer = blocking(move || {
        write!(io::stderr(), "Do you want to {action}? [y/N] ")?;
        let mut answer = String::new();
        io::stdin().lock().take(ANSWER_BYTES_MAX).read_line(&mut answer).map(|_| answer)
    });
    match answer.await?.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::new(Exit::Refused, "nothing was changed")),
    }
}
