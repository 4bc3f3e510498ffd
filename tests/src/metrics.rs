//! Reads the page `/metrics`.

/// Returns the value of a sample, which is named with its labels.
#[must_use]
#[track_caller]
pub fn metric(page: &str, sample: &str) -> f64 {
    let found = page.lines().find_map(|line| line.strip_prefix(sample)?.strip_prefix(' '));
    found.unwrap_or_else(|| panic!("no {sample} in {page}")).parse().unwrap()
}
