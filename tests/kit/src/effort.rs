//! Chooses how much a random test tries.

/// Returns `long` if the variable `KV_LONG` is set, as in `.ci/long`, or else `quick`.
pub fn quick_or_long<T>(quick: T, long: T) -> T {
    if std::env::var_os("KV_LONG").is_some() { long } else { quick }
}
