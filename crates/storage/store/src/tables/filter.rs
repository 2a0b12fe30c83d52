//! A Bloom filter per block, so that looking for an absent key seldom reads the block.

/// Keys whose first byte is at least this get into the filters. Use it for keys that are looked up one by one.
pub const FILTERED: u8 = 0x80;

/// With `PROBES`, about one absent key in a hundred passes.
const BITS_PER_KEY: usize = 10;
const PROBES: u64 = 6;

/// `None` for a key that filters say nothing about.
pub(super) fn hash(key: &[u8]) -> Option<u64> {
    // A checksum is linear, so similar keys would get similar bits.
    let mix = |sum: u64| (sum ^ (sum >> 29)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    (*key.first()? >= FILTERED).then(|| mix(mix(crc32c::crc32c(key).into())))
}

pub(super) fn append(hashes: &[u64], out: &mut Vec<u8>) {
    let (start, len) = (out.len(), (hashes.len() * BITS_PER_KEY).div_ceil(8));
    out.resize(start + len, 0);
    for (byte, bit) in hashes.iter().flat_map(|hash| bits(*hash, len)) {
        out[start + byte] |= bit;
    }
}

pub(super) fn may_contain(filter: &[u8], hash: u64) -> bool {
    !filter.is_empty() && bits(hash, filter.len()).all(|(byte, bit)| filter[byte] & bit != 0)
}

fn bits(hash: u64, len: usize) -> impl Iterator<Item = (usize, u8)> {
    (0..PROBES).map(move |probe| {
        let point = (hash >> 32).wrapping_add(probe * (hash & 0xFFFF_FFFF)) & 0xFFFF_FFFF;
        let bit = ((point * 8 * len as u64) >> 32) as usize;
        (bit / 8, 1 << (bit % 8))
    })
}
