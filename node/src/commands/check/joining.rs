//! Whether a new node could still join by the addresses that this node has.

use super::report::{Finding, State};
use super::samples::Samples;

pub(super) fn outdated_addresses(samples: &Samples) -> Option<Finding> {
    let detail = "none of the addresses that this node joins by is a member any more, so new nodes and restarted \
                  clients with these addresses find nobody: make a new join file with \
                  `sinew invite --dir DIR --at HOSTS`, or update mesh.bootstrap";

    (samples.value("sinew_join_addresses_outdated")? > 0.0)
        .then(|| Finding::new("join_addresses", State::Warning, detail))
}
