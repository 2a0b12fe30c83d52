//! Tells users that they run a build without optimisation, so that they don't judge Sinew's speed by it.

use std::sync::Once;

use tracing::warn;

/// Whether this crate was compiled with `opt-level = 0`.
pub const IS_UNOPTIMISED: bool = cfg!(unoptimised);

/// Logs the warning once for the whole process, however many nodes it starts.
pub(crate) fn warn_if_unoptimised() {
    static WARNED: Once = Once::new();

    if IS_UNOPTIMISED {
        WARNED.call_once(|| {
            warn!("this node is slow because it was built without optimisation; use a release build for real work");
        });
    }
}
