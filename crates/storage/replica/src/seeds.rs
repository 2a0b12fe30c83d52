//! How many seeds a simulation runs by default.

/// Returns `quick` for `cargo test`, whose build is not optimised. `.ci/run` sets `SINEW_ALL_SEEDS`, and gets `all`.
pub(crate) fn count(quick: u64, all: u64) -> u64 {
    if std::env::var_os("SINEW_ALL_SEEDS").is_some() { all } else { quick }
}
