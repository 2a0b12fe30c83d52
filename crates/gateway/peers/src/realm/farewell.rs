//! Tells subscribers of a gap through a node's goodbye. The gossip carries that even where no link has come up.
//!
//! The goodbye has little room, so it holds a Bloom filter of pairs of a node and a pattern. A false match makes a
//! subscriber look for a loss in vain.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sinew_membership::{NodeInfo, Tag};
use sinew_wire::PeerId;

const BYTES: usize = 128;

/// The subscribers that have missed messages of a node that leaves.
#[derive(Debug)]
pub(crate) struct Gaps([u8; BYTES]);

impl Gaps {
    pub(crate) const fn new() -> Self {
        Self([0; BYTES])
    }

    /// `None` if the record reports no gaps.
    pub(crate) fn of(info: &NodeInfo) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(Tag::Gaps.of(info)?).ok()?;
        bytes.try_into().ok().map(Self)
    }

    pub(crate) fn insert(&mut self, node: PeerId, pattern: &str) {
        for bit in bits(node, pattern) {
            self.0[bit / 8] |= 1 << (bit % 8);
        }
    }

    pub(crate) fn contains(&self, node: PeerId, pattern: &str) -> bool {
        bits(node, pattern).into_iter().all(|bit| self.0[bit / 8] & (1 << (bit % 8)) != 0)
    }

    /// The value of the tag. `None` if there is no gap.
    pub(crate) fn to_tag(&self) -> Option<String> {
        self.0.iter().any(|byte| *byte != 0).then(|| URL_SAFE_NO_PAD.encode(self.0))
    }
}

/// Three positions, from the 64-bit FNV-1a hash of the node's key and the pattern. This is part of the protocol.
fn bits(node: PeerId, pattern: &str) -> [usize; 3] {
    let hash = sinew_wire::stable_hash(&[node.public_key(), pattern.as_bytes()]);
    [0, 20, 40].map(|shift| usize::from((hash >> shift) as u16) % (BYTES * 8))
}

#[cfg(test)]
mod tests {
    use sinew_membership::Tags;

    use super::*;

    #[test]
    fn a_record_names_the_subscribers_that_have_a_gap() {
        let [first, second] = [1, 2].map(|byte| PeerId::from_public_key([byte; 32]));
        let mut gaps = Gaps::new();
        assert_eq!(gaps.to_tag(), None);

        gaps.insert(first, "fleet.stop");
        let mut tags = Tags::default();
        tags.set(Tag::Gaps, gaps.to_tag());
        assert_eq!(tags.invalid().count(), 0);

        let info = NodeInfo {
            peer: second,
            epoch: 1,
            data: tags.after(Vec::new()),
            mesh: Vec::new(),
            region: String::new(),
            features: 0,
        };
        let gaps = Gaps::of(&info).unwrap();
        assert!(gaps.contains(first, "fleet.stop"));
        assert!(!gaps.contains(first, "fleet.go"));
        assert!(!gaps.contains(second, "fleet.stop"));
    }
}
