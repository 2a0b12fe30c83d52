//! The label under which each node is shown.

use std::collections::HashMap;

use sinew_live::Frame;

use crate::human::{clean, short};

/// Labels by node id.
pub(super) struct Names<'a>(HashMap<&'a str, String>);

impl<'a> Names<'a> {
    /// Nodes that share a name, as several on one host do by default, get their short id appended.
    pub(super) fn new(frame: &'a Frame) -> Self {
        let named = frame
            .nodes
            .iter()
            .filter_map(|node| Some((node.node.as_str(), node.name.as_deref().filter(|name| !name.is_empty())?)));
        let mut uses = HashMap::<_, u32>::new();
        named.clone().for_each(|(_, name)| *uses.entry(name).or_default() += 1);
        let label = |id, name| if uses[name] > 1 { format!("{}/{}", clean(name), short(id)) } else { clean(name) };
        Self(named.map(|(id, name)| (id, label(id, name))).collect())
    }

    /// The node's label, or its short id if it has no name.
    pub(super) fn of(&self, id: &str) -> String {
        self.0.get(id).cloned().unwrap_or_else(|| short(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_distinct_and_printable() {
        let labels = |names: [Option<&str>; 3]| {
            let mut frame = super::super::fixtures::frame();
            frame.nodes.iter_mut().zip(names).for_each(|(node, name)| node.name = name.map(str::to_owned));
            frame.nodes.iter().map(|node| Names::new(&frame).of(&node.node)).collect::<Vec<_>>()
        };
        assert_eq!(labels([Some("a"), Some("a"), Some("b")]), ["a/node-one", "a/node-two", "b"]);
        assert_eq!(labels([None, Some(""), Some("\x1b\u{202e}")]), ["node-one", "node-two", "\u{fffd}\u{fffd}"]);
    }
}
