//! The parts of a node that only the HTTP listeners use.

use sinew_observe::{Health, View, Viewers};
use sinew_peers::WebEntrance;
use sinew_survey::Survey;

/// What the HTTP API shows of the whole realm, and the way into it.
pub struct Console {
    /// Topics, clients, denials and providers.
    pub survey: Survey,
    /// The viewers of the live view.
    pub viewers: Viewers,
    /// The traffic of the last 15 minutes.
    pub history: View,
    /// This node's checks.
    pub health: Health,
    /// Takes the WebSockets of SDK clients, leaves and nodes.
    pub entrance: WebEntrance,
}

impl std::fmt::Debug for Console {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Console").finish_non_exhaustive()
    }
}
