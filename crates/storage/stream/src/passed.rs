//! How far each leaf has ever copied a stream of its hub. Up to there, what it copies again is history.
//!
//! The numbers are in the same log as the stream, so they are set back and restored together with it.

use sinew_wire::stream::{Breach, Copied, Position, Rejection, Response};

use crate::key::{Fields, Reader, Section};
use crate::state::State;

impl State {
    /// Whether a copy across an uplink knows history, and takes former topics and the markers of any stream.
    pub(crate) const fn has_whole_copies(&self) -> bool {
        // Both came with format 7.
        self.has_leases()
    }

    /// It does not count as a change of the stream, so it wakes no reader.
    pub(crate) fn note_passed(
        &mut self,
        name: &str,
        stream_id: u64,
        leaf: &str,
        seq: u64,
    ) -> Result<Response, Rejection> {
        if !self.has_whole_copies() {
            return Err(Breach::Format.into());
        }

        let stream = self.with_id(stream_id, name)?;
        let born = stream.lineage.as_ref().map_or(0, |lineage| lineage.born);
        let key = Fields::of(Section::Passed, stream.index.owner).text(leaf);
        let known = self.common.tables.get(&key).map_or(0, |value| Reader(&value).number());
        // A stream that an import has brought back is a new one, but its messages are not.
        let imported = self.imported_through(stream);

        let seq = seq.max(known).min(stream.last_seq);
        if seq != known {
            self.common.tables.replace(&key, &Fields::default().number(seq));
        }

        let position = Some(Position { born, stream_id, seq: seq.max(imported) });
        Ok(Response::Copied(Box::new(Copied { position, stored: Vec::new() })))
    }

    /// For a stream that is removed. Replicas of earlier formats must have the same trash, so it adds no empty range.
    pub(crate) fn forget_passed(&mut self, owner: u64) {
        let prefix = Fields::of(Section::Passed, owner);
        if self.common.tables.last(&prefix, &prefix.end()).is_some() {
            self.trash.add(owner, &[Section::Passed]);
        }
    }
}
