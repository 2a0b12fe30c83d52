//! A fast hash that all releases compute alike. It does not resist forgery.

use sinew_wire::PeerId;

pub(crate) fn of_peer(peer: &PeerId, salt: u64) -> u64 {
    let (words, _) = peer.public_key().as_chunks::<8>();
    words.iter().fold(salt, |all, word| mix(all ^ u64::from_le_bytes(*word)))
}

/// The finalizer of splitmix64.
pub(crate) const fn mix(word: u64) -> u64 {
    let word = word.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}
