//! What the operator's commands note about a line. Nodes ignore these marks.
//!
//! A mark is the start of the line's comment, because a new field would void the line on nodes that do not know the field.

use sinew_wire::PeerId;

use crate::edit::put;
use crate::entry::{Entry, InviteScope, Line};
use crate::error::Error;
use crate::list::List;

const DEVICE: &str = "# for one device";
const UNSAVED: &str = "# key not saved";

impl List {
    /// Marks an invite for nodes as the secret of one device.
    pub fn mark_device_invite(&self, key: PeerId) -> Result<Self, Error> {
        self.mark(key, DEVICE)
    }

    /// Whether only one device has this invite, so that the invite and its nodes end together.
    pub fn is_device_invite(&self, key: PeerId) -> bool {
        matches!(self.by_key(key), Some((_, Entry::Invite(_, _, InviteScope::Nodes, None))))
            && self.has_mark(key, DEVICE)
    }

    /// Marks the line of a node whose key ends with its process, if the node has a line.
    pub fn mark_unsaved_key(&self, key: PeerId) -> Result<Self, Error> {
        self.mark(key, UNSAVED)
    }

    /// Whether this node's line says that its key ends with its process.
    pub fn is_unsaved_key(&self, key: PeerId) -> bool {
        self.has_mark(key, UNSAVED)
    }

    fn line_of(&self, key: PeerId) -> Option<&Line> {
        self.line(self.by_key(key)?.0).map(AsRef::as_ref)
    }

    fn has_mark(&self, key: PeerId, mark: &str) -> bool {
        self.line_of(key).is_some_and(|line| line.comment().trim_start().starts_with(mark))
    }

    fn mark(&self, key: PeerId, mark: &str) -> Result<Self, Error> {
        let Some(line) = self.line_of(key).filter(|_| !self.has_mark(key, mark)) else { return Ok(self.clone()) };
        let comment = line.comment();
        let entry = line.text.strip_suffix(comment).unwrap_or(&line.text);

        let mut lines = self.lines.clone();
        put(&mut lines, Line::parse(&format!("{entry} {mark}{comment}"))?);
        Self::from_lines(lines)
    }
}
