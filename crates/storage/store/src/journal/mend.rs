//! Finds a flipped bit by the checksum. One checksum may cover all of a file, which would otherwise be lost.

use crc32c::crc32c;

/// That of CRC-32C, lowest power first.
const POLYNOMIAL: u32 = 0x82F6_3B78;

/// Wider damage passes for one flipped bit with a chance of 1 in 512 for each MiB of content, so larger content is not
/// mended.
const MAX_MENDED: usize = 64 << 20;

/// What was wrong with a journal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Damage {
    /// The places that were wrong, and have cost nothing.
    pub mended: u64,
    /// The bytes that were skipped or are missing.
    pub lost_bytes: u64,
}

impl Damage {
    /// Whether the journal was whole.
    pub const fn is_none(&self) -> bool {
        self.mended == 0 && self.lost_bytes == 0
    }

    /// Returns whether `content` can be used. If one bit of it or of its `checksum` was flipped, mends and counts that.
    pub fn check(&mut self, content: &mut [u8], checksum: u32) -> bool {
        let difference = crc32c(content) ^ checksum;
        if difference == 0 {
            return true;
        }

        // With a difference of one bit, it is the checksum that is wrong.
        if !difference.is_power_of_two() {
            let Some(bit) = flipped_bit(difference, content.len()) else { return false };
            content[bit / 8] ^= 1 << (bit % 8);
        }
        self.mended += 1;
        true
    }
}

/// A CRC is linear: a flipped bit enters its register as 1, and is shifted once for each bit up to the end. So this
/// shifts the difference back until it is 1.
fn flipped_bit(mut difference: u32, len: usize) -> Option<usize> {
    if len > MAX_MENDED {
        return None;
    }
    (0..len * 8).rev().find(|_| {
        difference = if difference >> 31 == 1 { (difference ^ POLYNOMIAL) << 1 | 1 } else { difference << 1 };
        difference == 1
    })
}
