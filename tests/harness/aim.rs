//! Time limits that tests measure and `benches/mesh/reaction-times` judges, because a test must also pass on a busy machine.
//! The tests of single crates include this file by its path.

use std::time::Duration;

/// Reports that something took this long, and how long it may take on an idle machine.
pub fn aim(what: &str, took: Duration, limit: Duration) {
    println!("\naim: {} ms of {} ms: {what}", took.as_millis(), limit.as_millis());
}
