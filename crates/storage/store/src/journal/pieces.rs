//! Reads the pieces of a journal, and finds the next one after a damaged one.

use std::io::{self, Read};

use crc32c::crc32c;

use super::mend::Damage;

/// The length and the checksum.
const FRONT: usize = 8;

/// A longer piece is taken for a damaged length, and not for the last write before a crash.
const MAX_TORN: usize = 256 << 20;

/// The search for pieces checksums this many bytes at most, so that no content can hold up the start of a node. Then
/// the rest of the file is lost.
const SEARCH_BYTES: u64 = 8 << 30;

/// How the journals differ.
#[derive(Debug, Clone, Copy)]
pub struct Layout {
    /// Decodes a length or a checksum.
    pub number: fn([u8; 4]) -> u32,
    /// Whether a crash may have cut the last piece short.
    pub may_be_torn: bool,
}

impl Layout {
    /// The length and the checksum at the start of `bytes`.
    fn front(self, bytes: &[u8]) -> Option<(usize, u32)> {
        let (len, rest) = bytes.split_first_chunk()?;
        Some(((self.number)(*len) as usize, (self.number)(*rest.first_chunk()?)))
    }
}

/// Passes the content of each piece to `apply`, which returns whether it was well-formed. Adds what was wrong to `damage`.
///
/// It holds one piece in memory, and from the first damage on the rest of the file.
pub fn read(
    mut file: impl Read,
    layout: Layout,
    damage: &mut Damage,
    mut apply: impl FnMut(&[u8]) -> bool,
) -> io::Result<()> {
    let mut bytes = Vec::new();
    loop {
        bytes.clear();
        file.by_ref().take(FRONT as u64).read_to_end(&mut bytes)?;
        let Some((len, checksum)) = layout.front(&bytes) else { break };

        file.by_ref().take(len as u64).read_to_end(&mut bytes)?;
        let Some(content) = content(&bytes, len).filter(|content| crc32c(content) == checksum) else { break };
        if !apply(content) {
            damage.lost_bytes += bytes.len() as u64;
        }
    }

    file.read_to_end(&mut bytes)?;
    let mut salvage = Salvage { layout, budget: SEARCH_BYTES };
    let mut rest = &mut bytes[..];
    while !rest.is_empty() {
        let mended = salvage.mend(rest, damage);
        let end = mended.unwrap_or_else(|| salvage.next_piece(rest));
        if mended.is_none() || !apply(&rest[FRONT..end]) {
            damage.lost_bytes += end as u64;
        }
        rest = &mut rest[end..];
    }
    Ok(())
}

/// No piece is empty. Zeros would otherwise pass for pieces.
fn content(bytes: &[u8], len: usize) -> Option<&[u8]> {
    bytes.get(FRONT..)?.get(..len).filter(|content| !content.is_empty())
}

struct Salvage {
    layout: Layout,
    /// What is left of [`SEARCH_BYTES`].
    budget: u64,
}

impl Salvage {
    /// Returns the end of the first piece, if that is whole or could be mended.
    fn mend(&mut self, bytes: &mut [u8], damage: &mut Damage) -> Option<usize> {
        let (len, checksum) = self.layout.front(bytes)?;
        let stated = content(bytes, len).map(crc32c);
        if stated == Some(checksum) {
            return Some(FRONT + len);
        }

        if let Some(len) = (0..32).map(|bit| len ^ (1 << bit)).find(|len| self.matches(bytes, *len, checksum)) {
            damage.mended += 1;
            return Some(FRONT + len);
        }
        (stated.is_some() && damage.check(&mut bytes[FRONT..][..len], checksum)).then(|| FRONT + len)
    }

    /// Where reading goes on after the damaged piece at the start of `bytes`.
    ///
    /// A payload may look like a piece. So the damaged one is searched only if its length makes no sense.
    fn next_piece(&mut self, bytes: &[u8]) -> usize {
        let Some((len, _)) = self.layout.front(bytes) else { return bytes.len() };
        let after = self.after(bytes);
        if after.is_some_and(|after| after.is_empty() || self.is_whole(after)) {
            return FRONT + len;
        }
        if after.is_none() && self.layout.may_be_torn && (1..=MAX_TORN).contains(&len) {
            return bytes.len();
        }

        let starts_piece = |at: &usize| {
            // The next length rules out most places without a checksum.
            let fits = self.after(&bytes[*at..]).is_some_and(|next| next.is_empty() || self.after(next).is_some());
            fits && self.is_whole(&bytes[*at..])
        };
        (FRONT..bytes.len()).find(starts_piece).unwrap_or(bytes.len())
    }

    /// What follows the first piece, going by its length.
    fn after<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        let (len, _) = self.layout.front(bytes)?;
        content(bytes, len).map(|_| &bytes[FRONT + len..])
    }

    fn is_whole(&mut self, bytes: &[u8]) -> bool {
        self.layout.front(bytes).is_some_and(|(len, checksum)| self.matches(bytes, len, checksum))
    }

    fn matches(&mut self, bytes: &[u8], len: usize, checksum: u32) -> bool {
        let Some(content) = content(bytes, len) else { return false };
        self.budget = self.budget.saturating_sub(len as u64);
        self.budget > 0 && crc32c(content) == checksum
    }
}
