//! The call frames that were written to another node, and are kept until it acknowledges them.

use std::collections::VecDeque;

use bytes::{Buf, Bytes};
use sinew_wire::Refusal;

/// Frames stay in their queue while this many bytes are unacknowledged.
const WINDOW: u64 = 8 << 20;

#[derive(Debug, Default)]
pub(super) struct Unacknowledged {
    chunks: VecDeque<Bytes>,
    bytes: u64,
    acknowledged: u64,
    /// There is no link.
    pub(super) is_paused: bool,
}

impl Unacknowledged {
    pub(super) const fn has_room(&self) -> bool {
        !self.is_paused && self.bytes < WINDOW
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    pub(super) fn extend(&mut self, chunks: &[Bytes]) {
        for chunk in chunks {
            self.bytes += chunk.len() as u64;
            self.chunks.push_back(chunk.clone());
        }
    }

    /// Drops everything up to the total `received`.
    pub(super) fn acknowledge(&mut self, received: u64) -> Result<(), Refusal> {
        let Some(mut left) = received.checked_sub(self.acknowledged).filter(|new| *new <= self.bytes) else {
            return Err(Refusal::Protocol("an impossible count of received call frames".to_owned()));
        };
        self.acknowledged = received;
        self.bytes -= left;

        while let Some(chunk) = self.chunks.front_mut() {
            if chunk.len() as u64 > left {
                chunk.advance(left as usize);
                break;
            }
            left -= chunk.len() as u64;
            self.chunks.pop_front();
        }
        Ok(())
    }

    /// Takes the frames back, as if they had never been written.
    pub(super) fn take(&mut self) -> VecDeque<Bytes> {
        self.bytes = 0;
        std::mem::take(&mut self.chunks)
    }

    pub(super) fn shrink(&mut self) {
        if self.is_empty() {
            self.chunks.shrink_to(0);
        }
    }
}
