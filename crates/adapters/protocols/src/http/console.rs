//! The parts of a node that only the HTTP API reads.

use sinew_observe::{View, Viewers};

use crate::survey::Survey;

/// What the HTTP API shows of the whole realm.
pub struct Console {
    /// Topics, clients, denials and providers.
    pub survey: Survey,
    /// The viewers of the live view.
    pub viewers: Viewers,
    /// The traffic of the last 15 minutes.
    pub history: View,
}

impl std::fmt::Debug for Console {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Console").finish_non_exhaustive()
    }
}
