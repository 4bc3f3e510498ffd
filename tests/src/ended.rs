//! Result of a program that has ended.

use std::fmt;
use std::process::Output;

/// Exit code and output of a program.
pub struct ProcessResult {
    /// Exit code; `None` if a signal ended the program.
    pub code: Option<i32>,
    /// Standard output.
    pub stdout: Vec<u8>,
    /// Standard error.
    pub stderr: String,
}

impl fmt::Debug for ProcessResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { code, stdout, stderr } = self;
        write!(
            f,
            "exit code {code:?}\nstandard output: {}\nstandard error: {stderr}",
            String::from_utf8_lossy(stdout)
        )
    }
}

impl ProcessResult {
    /// Returns true if the exit code is 0.
    #[must_use]
    pub fn is_success(&self) -> bool {
        self.code == Some(0)
    }

    /// Returns true if standard output contains this text.
    #[must_use]
    pub fn prints(&self, text: &str) -> bool {
        String::from_utf8_lossy(&self.stdout).contains(text)
    }

    /// Returns standard output. Panics unless the exit code is `code`.
    #[track_caller]
    pub fn expect_code(self, code: i32) -> String {
        let stdout = String::from_utf8_lossy(&self.stdout).into_owned();
        assert_eq!(self.code, Some(code), "standard error: {}\nstandard output: {stdout:.4000}", self.stderr);
        stdout
    }

    /// Parses standard output as one JSON document. Panics unless the exit code is `code`.
    #[track_caller]
    pub fn json_with_code(self, code: i32) -> serde_json::Value {
        let text = self.expect_code(code);
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
    }

    /// Returns standard error. Panics unless the exit code is `code`, standard error contains each of
    /// `texts`, and standard output is empty or a JSON document with an error and this exit code.
    #[track_caller]
    pub fn fails_with_code(self, code: i32, texts: &[&str]) -> String {
        assert_eq!(self.code, Some(code), "standard error: {}", self.stderr);
        for text in texts {
            assert!(self.stderr.contains(text), "{text:?} is not in {}", self.stderr);
        }
        assert!(!self.stderr.contains("panicked"), "{}", self.stderr);
        let document = serde_json::from_slice::<serde_json::Value>(&self.stdout).unwrap_or_default();
        let is_error = document["exit_code"] == code && document["error"].is_string();
        let stdout = String::from_utf8_lossy(&self.stdout);
        assert!(stdout.is_empty() || is_error, "on standard output: {stdout}");
        self.stderr
    }
}

impl From<Output> for ProcessResult {
    fn from(output: Output) -> Self {
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        Self { code: output.status.code(), stdout: output.stdout, stderr }
    }
}
