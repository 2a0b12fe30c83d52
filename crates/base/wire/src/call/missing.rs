//! The nodes that may have a provider, in the text of a reply that has found none.

use std::fmt;

use crate::PeerId;

/// A list of nodes follows these words, and ends at a parenthesis.
const LEAD: &str = "; a missing node may have it: ";

/// The most nodes that a text names.
const MAX_NAMED: usize = 8;

/// Unreachable nodes that may have a provider, by the short form of their ids.
///
/// It is displayed as the end of an error text, which is empty if no node is missing.
#[derive(Debug, Clone, Copy)]
pub struct MissingNodes<'a>(pub &'a [String]);

impl MissingNodes<'_> {
    /// The first few of `nodes`. A node that has not met its realm lists itself, so `own` is left out.
    pub fn names(nodes: &[PeerId], own: Option<PeerId>) -> Vec<String> {
        nodes.iter().filter(|node| Some(**node) != own).take(MAX_NAMED).map(PeerId::short).collect()
    }

    /// The nodes that an error text names. Across an uplink, each realm adds a list of its own.
    pub fn parse(text: &str) -> Vec<String> {
        let lists = text.split(LEAD).skip(1).filter_map(|rest| rest.split(" (").next());
        lists.flat_map(|list| list.split(", ")).map(str::to_owned).collect()
    }
}

impl fmt::Display for MissingNodes<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return Ok(());
        }
        write!(formatter, "{LEAD}{} (if it is gone for good: `sinew forget NODE`)", self.0.join(", "))
    }
}
