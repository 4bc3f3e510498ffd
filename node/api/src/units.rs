//! Parses and formats sizes such as `64MiB`.

/// Names of units, and their bytes. [`show_size`] needs the binary units (`KiB` to `TiB`) in ascending order.
const UNITS: [(&str, u64); 17] = [
    ("B", 1),
    ("K", 1 << 10),
    ("M", 1 << 20),
    ("G", 1 << 30),
    ("T", 1 << 40),
    ("Ki", 1 << 10),
    ("Mi", 1 << 20),
    ("Gi", 1 << 30),
    ("Ti", 1 << 40),
    ("KB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("TB", 1_000_000_000_000),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
];

/// Parses a size such as `67108864`, `64MiB`, `1.5G`, `100Gi` or `8 MB`: a number, and an optional unit in upper or
/// lower case. `KB`, `MB` and so on are powers of 1000; all others are powers of 1024.
///
/// # Errors
/// A message that says what was expected.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let malformed = || format!("expected a number of bytes such as 65536 or \"64MiB\", found {text:?}");
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let unit = unit.trim();
    if number.is_empty() {
        return Err(malformed());
    }
    let factor = match UNITS.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit)) {
        Some(&(_, factor)) => factor,
        None if unit.is_empty() => 1,
        None => {
            let names: Vec<_> = UNITS.iter().map(|(name, _)| *name).collect();
            return Err(format!("unknown unit {unit:?} in {text:?}; units are {}", names.join(", ")));
        }
    };
    let too_large = || format!("{text:?} is too large");
    let Some((whole, fraction)) = number.split_once('.') else {
        return number.parse::<u64>().ok().and_then(|n| n.checked_mul(factor)).ok_or_else(too_large);
    };
    if factor == 1 || whole.is_empty() || fraction.is_empty() || fraction.contains('.') {
        return Err(malformed());
    }
    // Pads or truncates the fraction to nine digits, which are a number of billionths. The result is too
    // small by at most 1 byte with GiB, and 1,100 bytes with TiB.
    let billionths: u128 = format!("{fraction:0<9.9}").parse().map_err(|_| malformed())?;
    let whole: u128 = whole.parse().map_err(|_| too_large())?;
    let bytes =
        whole.checked_mul(factor.into()).map(|whole| whole + billionths * u128::from(factor) / 1_000_000_000);
    bytes.and_then(|bytes| u64::try_from(bytes).ok()).ok_or_else(too_large)
}

/// Returns a warning for a small number without a unit. Use it where sizes are usually MiB or more.
#[doc(hidden)]
#[must_use]
pub fn missing_unit(text: &str) -> Option<String> {
    let bytes = text.parse().ok().filter(|bytes: &u64| (1..10_000).contains(bytes))?;
    Some(format!(
        "{bytes} has no unit, so it means bytes: write {bytes}MiB or {bytes}GiB for more, or {bytes}B"
    ))
}

/// Formats a number of bytes in the largest binary unit that divides it: `64MiB`, `100`.
#[must_use]
pub fn show_size(bytes: u64) -> String {
    let binary = UNITS.iter().rev().filter(|(name, _)| name.ends_with("iB"));
    let divides = |factor: u64| bytes != 0 && bytes.is_multiple_of(factor);
    match binary.into_iter().find(|(_, factor)| divides(*factor)) {
        Some((name, factor)) => format!("{}{name}", bytes / factor),
        None => bytes.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_with_and_without_units() {
        for (text, bytes) in [
            ("0", 0),
            ("4096", 4096),
            ("10B", 10),
            ("64MiB", 64 << 20),
            ("8 MB", 8_000_000),
            ("1kib", 1024),
            ("1 KB", 1000),
            ("3GiB", 3 << 30),
            ("2TB", 2_000_000_000_000),
            ("64M", 64 << 20),
            ("64k", 64 << 10),
            ("100Gi", 100 << 30),
            ("1.5GiB", 3 << 29),
            ("0.25 MB", 250_000),
            ("1.0000000001K", 1024),
        ] {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn invalid_sizes_are_refused() {
        let error = |text| parse_size(text).unwrap_err();
        let form = r#"expected a number of bytes such as 65536 or "64MiB", found "#;
        for text in ["", "MiB", "-1", "+5", " 5", "1.5", "1.5B", "1.K", ".5K", "1.2.3K", "."] {
            assert_eq!(error(text), format!("{form}{text:?}"));
        }
        let units = "units are B, K, M, G, T, Ki, Mi, Gi, Ti, KB, MB, GB, TB, KiB, MiB, GiB, TiB";
        assert_eq!(error("64Mb it"), format!(r#"unknown unit "Mb it" in "64Mb it"; {units}"#));
        assert_eq!(error("9999999999.5TiB"), r#""9999999999.5TiB" is too large"#);
        assert_eq!(error("99999999TiB"), r#""99999999TiB" is too large"#);
        assert_eq!(error("99999999999999999999"), r#""99999999999999999999" is too large"#);
    }

    #[test]
    fn formatted_size_is_parsed_again() {
        for (bytes, text) in
            [(0, "0"), (1000, "1000"), (1024, "1KiB"), (65 << 20, "65MiB"), (1 << 30, "1GiB")]
        {
            assert_eq!(show_size(bytes), text);
            assert_eq!(parse_size(text), Ok(bytes));
        }
        assert_eq!(parse_size(&show_size(u64::MAX)), Ok(u64::MAX));
    }
}
