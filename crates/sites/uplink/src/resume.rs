//! Where a copy continues in its source.

use sinew_wire::stream::{CopyInfo, Position};

/// Where to read on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Resume {
    /// The last sequence number that needs no copying.
    pub after: u64,
    /// The source was recreated, or has lost messages that the copy has.
    pub is_restart: bool,
}

/// Finds the place in `source` for a copy that has reached `position`.
pub fn resume(source: &CopyInfo, position: Option<Position>) -> Resume {
    let confirmed = source.copy.and_then(|copy| copy.position).map(|confirmed| confirmed.seq);
    // What retention has removed since the copy was asked for counts as missed. What it removed earlier does not.
    let start = (source.stream.first_seq - 1).min(confirmed.unwrap_or(u64::MAX));
    let Some(position) = position else { return Resume { after: start, is_restart: false } };
    let restores = source.lineage.restores.iter().skip_while(|(id, _)| *id != position.stream_id);
    let after = match restores.map(|(_, last_seq)| *last_seq).min() {
        _ if position.born != source.lineage.born => None,
        Some(restored) => Some(position.seq.min(restored)),
        None if position.stream_id != source.stream.id => None,
        // The files were put back without a restore. Repeating messages is better than skipping some.
        None if position.seq > source.stream.last_seq => Some(confirmed.unwrap_or(source.stream.last_seq)),
        None => Some(position.seq),
    };
    Resume { after: after.unwrap_or(start), is_restart: after != Some(position.seq) }
}
