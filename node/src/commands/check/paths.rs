//! Findings about the paths to other nodes. They raise no alarm: a NAT and a retired host are both normal.

use sinew_observe::api::{Node, Peer};

use super::report::{Finding, State};
use super::samples::Samples;
use crate::human::node_name;

/// Most nodes that a finding names.
const NAMED: usize = 8;

pub(super) fn relayed(members: &[Peer], node: &Node) -> Option<Finding> {
    let relayed: Vec<_> = members.iter().filter(|member| member.path.as_deref() == Some("relayed")).collect();
    if relayed.is_empty() {
        return None;
    }

    let names = relayed.iter().take(NAMED).map(|member| node_name(&member.id)).collect::<Vec<_>>().join(", ");
    let why = if node.mesh.as_ref().is_some_and(|mesh| mesh.symmetric_nat) {
        "this node is behind a symmetric NAT"
    } else {
        "none of their addresses answers"
    };
    let detail = format!("{} nodes are relayed ({names}), because {why}: see `sinew doctor`", relayed.len());
    Some(Finding::new("relayed", State::Ok, detail))
}

pub(super) fn lost(samples: &Samples) -> Option<Finding> {
    let (_, count) = samples.rows("sinew_membership_now", "count").find(|(name, n)| *name == "lost" && *n > 0.0)?;
    let detail =
        format!("{count} nodes were lost over 15 min ago and are still tried; forgotten nodes count here at once");
    Some(Finding::new("lost", State::Ok, detail))
}
