//! Seeds of random tests, with which a failed run can be repeated.

/// Returns the seed of this run: `KV_SEED`, or 1. So a change is judged by the same choices as the one before it;
/// `.ci/long` takes new ones. Prints the seed, because libtest shows the output of a failed test.
#[must_use]
pub fn seed() -> u64 {
    let seed = number_from_env("KV_SEED", 1);
    eprintln!("the seed is {seed}; repeat the run with KV_SEED={seed}");
    seed
}

/// Returns the number in an environment variable, or `default` if the variable is not set.
#[must_use]
pub fn number_from_env(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|error| panic!("{name}={text}: {error}")),
        Err(_) => default,
    }
}
