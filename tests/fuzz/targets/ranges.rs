//! The header `Range`, compared with RFC 9110. Input: the length of the value, and the header.
#![no_main]

use std::ops::Range;

use kv_fuzz::{with_memory, write_seeds};
use kvnode::fuzzing::answer_range;

libfuzzer_sys::fuzz_target!(init: write_seeds(seeds()), |input: &[u8]| {
    with_memory((4 << 10) + 4 * input.len(), || check(input));
});

fn seeds() -> impl Iterator<Item = Vec<u8>> {
    let texts = ["bytes=0-499", "bytes=-500", "Bytes= 95-", "bytes=0-0,-1", "bytes=1-18446744073709551615"];
    texts
        .into_iter()
        .flat_map(|text| [0, 100, u64::MAX].map(|bytes| [&bytes.to_le_bytes(), text.as_bytes()].concat()))
}

fn check(input: &[u8]) -> Option<()> {
    let (value_bytes, text) = input.split_first_chunk()?;
    let (value_bytes, text) = (u64::from_le_bytes(*value_bytes), str::from_utf8(text).ok()?);
    let answer = answer_range(text, value_bytes);
    assert_eq!(answer.as_ref().map(|(range, _)| range.clone()), expected(text, value_bytes));
    let (range, headers) = answer.filter(|(range, _)| !range.is_empty())?;
    let named = format!("{}-{}", range.start, range.end - 1);
    assert_eq!(headers["content-range"], format!("bytes {named}/{value_bytes}"));
    assert_eq!(answer_range(&format!("bytes={named}"), value_bytes), Some((range, headers)));
    Some(())
}

fn expected(text: &str, value_bytes: u64) -> Option<Range<u64>> {
    let number = |text: &str| {
        let step =
            |sum: u64, digit: char| Some(sum.saturating_mul(10).saturating_add(digit.to_digit(10)?.into()));
        text.chars().try_fold(0, step).filter(|_| !text.is_empty())
    };
    let (first, last) =
        text.get(6..).filter(|_| text[..6].eq_ignore_ascii_case("bytes="))?.trim().split_once('-')?;
    if first.is_empty() {
        let bytes = number(last).filter(|bytes| *bytes == 0 || value_bytes > 0)?;
        return Some(value_bytes - bytes.min(value_bytes)..value_bytes);
    }
    let (first, last) = (number(first)?, if last.is_empty() { u64::MAX } else { number(last)? });
    (first <= last).then(|| first.min(value_bytes)..if last < value_bytes { last + 1 } else { value_bytes })
}
