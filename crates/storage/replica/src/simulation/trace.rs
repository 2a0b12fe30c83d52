//! The virtual time of a run, the digest of all that happens in it, and its log. Each run has a thread of its own.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use tracing::subscriber::DefaultGuard;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

thread_local! {
    /// When the current round of turns began.
    pub(super) static NOW: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    /// The machine whose turn it is.
    pub(super) static TURN: Cell<Option<usize>> = const { Cell::new(None) };
    static DIGEST: RefCell<DefaultHasher> = RefCell::default();
}

pub(super) fn now() -> Duration {
    NOW.get()
}

pub(super) fn record(fact: impl Hash) {
    DIGEST.with_borrow_mut(|digest| (now(), fact).hash(digest));
}

pub(super) fn digest() -> u64 {
    DIGEST.with_borrow(Hasher::finish)
}

/// The time and the machine.
pub(super) fn place() -> String {
    let machine = TURN.get().map_or_else(|| "--".to_owned(), |machine| format!("n{machine}"));
    format!("{:.3} s {machine}", now().as_secs_f64())
}

struct Place;

impl FormatTime for Place {
    fn format_time(&self, out: &mut Writer<'_>) -> fmt::Result {
        out.write_str(&place())
    }
}

/// Prints the logs of all nodes. `filter` is like `RUST_LOG`.
pub(super) fn print(filter: &str) -> DefaultGuard {
    let format = tracing_subscriber::fmt().with_timer(Place).with_ansi(false).with_target(false);
    tracing::subscriber::set_default(format.with_env_filter(filter).with_test_writer().finish())
}
