//! Standard error: messages, and the progress of long commands.

use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use indicatif::{ProgressBar, ProgressStyle};
use kv_api::names::for_terminal;

use crate::exit::Failure;
use crate::output::Output;
use crate::views::count;

/// Interval of progress lines without a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(1);

/// Writes a message. Ignores errors, so that a closed standard error does not stop the command.
pub fn message(text: &str) {
    let _ = writeln!(std::io::stderr(), "kvadmin: {}", for_terminal(text));
}

/// Prints each text as a warning.
pub fn warn(warnings: impl IntoIterator<Item = String>) {
    for warning in warnings {
        message(&format!("warning: {warning}"));
    }
}

/// Style in which progress is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    /// No progress is shown.
    Hidden,
    /// A bar on a terminal.
    Bar,
    /// A line each second.
    Lines,
}

impl Style {
    /// Chooses the style. `asked`: the user has set `--progress`. `piped_json`: the result is JSON
    /// and does not go to a terminal.
    pub fn choose(asked: bool, stderr_is_terminal: bool, piped_json: bool) -> Self {
        match (asked, stderr_is_terminal, piped_json) {
            (true, true, _) | (false, true, false) => Self::Bar,
            (true, false, _) => Self::Lines,
            (false, _, true) | (false, false, false) => Self::Hidden,
        }
    }
}

/// Unit of progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Bytes of files.
    Bytes,
    /// Operations.
    Operations,
    /// Keys or versions that nodes have read. Their total is unknown.
    Entries,
    /// Milliseconds of a run of fixed length.
    Milliseconds,
}

/// Total for [`ProgressLine::start`] if [`ProgressLine::add_total`] or [`ProgressLine::set_of`] gives the amount later.
pub const TOTAL_FOLLOWS: Option<u64> = Some(0);

/// Progress of a long command. Messages are printed through it, so that they do not mix with the bar.
pub struct ProgressLine {
    bar: ProgressBar,
    files: Arc<AtomicU64>,
    lines: Option<tokio::task::JoinHandle<()>>,
}

impl ProgressLine {
    /// Starts to show progress. `total` is the expected amount; `None`: it stays unknown.
    pub fn start(style: Style, label: &'static str, unit: Unit, total: Option<u64>) -> Self {
        let bar = match (style, total) {
            (Style::Bar, Some(total)) => ProgressBar::new(total),
            (Style::Bar, None) => ProgressBar::no_length(),
            _ => ProgressBar::hidden(),
        };
        if let Ok(bar_style) = ProgressStyle::with_template(template(unit, total.is_some())) {
            bar.set_style(bar_style);
        }
        bar.set_prefix(label);
        if style == Style::Bar {
            bar.enable_steady_tick(Duration::from_millis(200));
        }
        let files = Arc::new(AtomicU64::new(0));
        let lines = (style == Style::Lines)
            .then(|| tokio::spawn(write_lines(label, unit, bar.clone(), Arc::clone(&files))));
        Self { bar, files, lines }
    }

    /// Adds to the total.
    pub fn add_total(&self, amount: u64) {
        self.bar.inc_length(amount);
    }

    /// Adds to the amount that is done.
    pub fn advance(&self, amount: u64) {
        self.bar.inc(amount);
    }

    /// Sets the amount that is done.
    pub fn set(&self, amount: u64) {
        self.bar.set_position(amount);
    }

    /// Sets the amount that is done, and the total.
    pub fn set_of(&self, amount: u64, total: u64) {
        self.bar.set_length(total);
        self.bar.set_position(amount);
    }

    /// Counts a file that is done.
    pub fn count_file(&self) {
        let files = self.files.fetch_add(1, Ordering::Relaxed) + 1;
        if !self.bar.is_hidden() {
            self.bar.set_message(format!("{files} files"));
        }
    }

    /// Writes a line of the result above the bar.
    ///
    /// # Errors
    /// As [`Output::line`].
    pub fn print(&self, out: &mut Output, line: &str) -> Result<(), Failure> {
        if self.bar.is_hidden() {
            return out.line(line);
        }
        self.bar.suspend(|| out.line(line).and_then(|()| out.finish()))
    }

    /// Writes a message above the bar.
    pub fn note(&self, text: &str) {
        self.bar.suspend(|| message(text));
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        if let Some(lines) = &self.lines {
            lines.abort();
        }
        self.bar.finish_and_clear();
    }
}

fn template(unit: Unit, has_total: bool) -> &'static str {
    match (unit, has_total) {
        (Unit::Bytes, true) => "{prefix} [{bar:30}] {bytes}/{total_bytes} {bytes_per_sec} eta {eta} {msg}",
        (Unit::Bytes, false) => "{prefix} {spinner} {bytes} {bytes_per_sec} {msg}",
        (Unit::Operations, _) => "{prefix} [{bar:30}] {pos}/{len} {per_sec} eta {eta}",
        (Unit::Entries, _) => "{prefix} {spinner} {human_pos} entries read {elapsed}",
        (Unit::Milliseconds, _) => "{prefix} [{bar:30}] {percent} % {elapsed}",
    }
}

#[inline(never)]
fn write_lines(
    label: &'static str,
    unit: Unit,
    bar: ProgressBar,
    files: Arc<AtomicU64>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let started = Instant::now();
        loop {
            tokio::time::sleep(LINE_INTERVAL).await;
            let seconds = started.elapsed().as_secs_f64();
            let done = bar.position();
            let text = match unit {
                Unit::Bytes => bytes_line(label, files.load(Ordering::Relaxed), done, seconds),
                Unit::Operations => format!("{label}: {done} operations in {seconds:.0} s"),
                Unit::Entries => format!("{label}: {done} entries read in {seconds:.0} s"),
                Unit::Milliseconds => format!("{label}: {seconds:.0} s"),
            };
            message(&text);
        }
    })
}

/// Returns a line of progress. If `files` is 0, the command does not count files, and the line does not show
/// their number.
fn bytes_line(label: &str, files: u64, bytes: u64, seconds: f64) -> String {
    let files = if files == 0 { String::new() } else { format!("{}, ", count(files, "file")) };
    format!("{label}: {files}{bytes} bytes, {:.1} MB/s", mb_per_second(bytes, seconds))
}

/// Megabytes (10^6 bytes) per second.
pub fn mb_per_second(bytes: u64, seconds: f64) -> f64 {
    bytes as f64 / 1e6 / seconds.max(1e-9)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_shown_on_a_terminal_or_on_request() {
        // Arguments: the user has asked for progress; standard error is a terminal; JSON goes to a pipe.
        assert_eq!(Style::choose(false, true, false), Style::Bar);
        assert_eq!(Style::choose(false, true, true), Style::Hidden);
        assert_eq!(Style::choose(false, false, false), Style::Hidden);
        assert_eq!(Style::choose(true, false, true), Style::Lines);
        assert_eq!(Style::choose(true, true, true), Style::Bar);
    }

    #[test]
    fn every_template_is_valid() {
        for unit in [Unit::Bytes, Unit::Operations, Unit::Entries, Unit::Milliseconds] {
            for has_total in [true, false] {
                assert!(ProgressStyle::with_template(template(unit, has_total)).is_ok());
            }
        }
    }

    /// Catches: a long backup that reports "0 files" all the time.
    #[test]
    fn only_counted_files_are_shown() {
        assert_eq!(bytes_line("verify", 0, 3_000_000, 2.0), "verify: 3000000 bytes, 1.5 MB/s");
        assert_eq!(bytes_line("restore", 2, 3_000_000, 2.0), "restore: 2 files, 3000000 bytes, 1.5 MB/s");
    }

    #[test]
    fn a_megabyte_is_a_million_bytes() {
        assert!((mb_per_second(3_000_000, 2.0) - 1.5).abs() < 1e-12);
    }
}
