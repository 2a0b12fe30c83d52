use std::ops::Range;
use std::thread;

use crate::{Pace, PublishOptions, now_ns, write_stamp};

/// Bytes of one write, unless a single message is larger.
const WRITE: usize = 64 << 10;

/// A block of encoded messages in which only the stamps change.
#[derive(Debug)]
pub struct Batch {
    bytes: Vec<u8>,
    stride: usize,
    payload_at: usize,
}

impl Batch {
    /// Each message is `head`, a payload of `size` bytes, and `tail`.
    pub fn new(head: &[u8], size: usize, tail: &[u8]) -> Self {
        let one = [head, &vec![b'x'; size], tail].concat();
        Self { bytes: one.repeat((WRITE / one.len()).max(1)), stride: one.len(), payload_at: head.len() }
    }

    /// Stamps the messages with these sequence numbers as they become due, and passes them to `write`.
    pub fn send(
        &mut self,
        share: Range<u64>,
        options: &PublishOptions,
        mut write: impl FnMut(&mut [u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let (pace, capacity) = (Pace::start(options.rate_each()), (self.bytes.len() / self.stride) as u64);
        let (mut index, count) = (0, share.end - share.start);
        while index < count {
            let due = pace.due_after(index, capacity.min(count - index));
            if due == 0 {
                thread::sleep(pace.until(index));
                continue;
            }
            // Unpaced, one look at the clock serves the whole write.
            let now = options.rate.is_none().then(now_ns);
            let messages = &mut self.bytes[..due as usize * self.stride];
            for (message, n) in messages.chunks_exact_mut(self.stride).zip(index..) {
                write_stamp(&mut message[self.payload_at..], now.unwrap_or_else(|| pace.due_ns(n)), share.start + n);
            }
            write(messages)?;
            index += due;
        }
        Ok(())
    }
}
