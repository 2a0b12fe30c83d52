//! Splits received bytes into frames.

use bytes::buf::Limit;
use bytes::{BufMut, Bytes, BytesMut};
use sinew_wire::{DecodeError, Frame, FrameHeader, FrameKind, FrameLimits, HEADER_LEN, deliver};

use crate::pipe::PipeReader;

/// Initial buffer size: enough for control frames, and small enough for ten thousand idle clients.
const INITIAL_SIZE: usize = 4 << 10;

/// Received bytes that have not been returned as frames yet.
///
/// Frames share one reusable buffer, which grows under load to `ceiling`. A *large* frame, of more than half of that,
/// gets an allocation of its own, which its receiver can keep without a copy. Within a process, that is the
/// sender's allocation.
///
/// Memory follows the bytes that have arrived, never a header's announcement alone.
#[derive(Debug)]
pub(crate) struct FrameBuffer {
    bytes: Vec<u8>,
    start: usize,
    end: usize,
    ceiling: usize,
    pub(crate) limits: FrameLimits,
    pub(crate) allows_split: bool,
    /// The last read filled the buffer, so more data was probably available.
    was_full: bool,
    /// While there is one, the shared buffer is empty.
    large: Option<LargeFrame>,
    /// The body of the large frame that was returned last.
    lent: Bytes,
    was_large: bool,
    /// The longest large body since the link was last idle.
    longest: usize,
}

#[derive(Debug)]
struct LargeFrame {
    kind: FrameKind,
    len: usize,
    /// As much as has arrived.
    body: Vec<u8>,
    /// The rest, if it was taken over from the sender. `body` is then empty, or the head of a split frame.
    taken: Bytes,
}

/// Free space to read into, never empty.
pub(crate) enum Room<'a> {
    Shared(&'a mut [u8]),
    /// For the body of a large frame.
    Own(Limit<&'a mut Vec<u8>>),
}

impl FrameBuffer {
    pub(crate) fn new(ceiling: usize, limits: FrameLimits) -> Self {
        Self {
            bytes: Vec::new(),
            start: 0,
            end: 0,
            ceiling: ceiling.max(INITIAL_SIZE),
            limits,
            allows_split: false,
            was_full: false,
            large: None,
            lent: Bytes::new(),
            was_large: false,
            longest: 0,
        }
    }

    /// Number of buffered bytes.
    pub(crate) fn len(&self) -> usize {
        self.large.as_ref().map_or(self.end - self.start, |large| HEADER_LEN + large.arrived())
    }

    /// The header of the first frame in the shared buffer, if it has arrived.
    fn front(&self) -> Result<Option<FrameHeader>, DecodeError> {
        let header = self.bytes[self.start..self.end].first_chunk::<HEADER_LEN>();
        header.map(|header| FrameHeader::decode(*header, &self.limits)).transpose()
    }

    fn is_complete(&self, header: FrameHeader) -> bool {
        HEADER_LEN + header.len <= self.end - self.start
    }

    pub(crate) fn has_frame(&self) -> Result<bool, DecodeError> {
        match &self.large {
            Some(large) => Ok(large.arrived() == large.len),
            None => Ok(self.front()?.is_some_and(|header| self.is_complete(header))),
        }
    }

    /// The id of the first frame, if it is a stream frame. It need not be complete.
    pub(crate) fn stream_id(&self) -> Option<u64> {
        let (kind, start) = match &self.large {
            Some(large) => (large.kind, &large.body[..]),
            None => (self.front().ok()??.kind, &self.bytes[self.start + HEADER_LEN..self.end]),
        };
        sinew_wire::stream::id_of(start).filter(|_| kind == FrameKind::Stream)
    }

    /// Takes the first frame, if it is complete.
    pub(crate) fn next_frame(&mut self) -> Result<Option<Frame<'_>>, DecodeError> {
        let Some(header) = self.front()? else { return Ok(self.next_large_frame()) };
        if !self.is_complete(header) {
            return Ok(None);
        }
        let body = self.start + HEADER_LEN;
        self.start = body + header.len;
        self.was_large = false;
        Ok(Some(Frame { kind: header.kind, body: &self.bytes[body..self.start], allocation: None, is_split: false }))
    }

    fn next_large_frame(&mut self) -> Option<Frame<'_>> {
        if !self.lent.is_empty() {
            self.lent = Bytes::new();
        }
        let LargeFrame { kind, len, body, taken } = self.large.take_if(|large| large.arrived() == large.len)?;
        (self.was_large, self.longest) = (true, self.longest.max(len));

        let is_split = !taken.is_empty() && !body.is_empty();
        if is_split {
            // The shared buffer is empty, so the head can stay there until the next read.
            self.bytes.resize(self.bytes.len().max(body.len()), 0);
            self.bytes[..body.len()].copy_from_slice(&body);
            self.lent = taken;
            return Some(Frame { kind, body: &self.bytes[..body.len()], allocation: Some(&self.lent), is_split });
        }
        self.lent = if taken.is_empty() { body.into() } else { taken };
        Some(Frame { kind, body: &self.lent, allocation: Some(&self.lent), is_split })
    }

    /// The header of the first frame in the shared buffer, if that frame is large.
    fn large_front(&self) -> Option<FrameHeader> {
        self.front().ok()?.filter(|header| header.len > self.ceiling / 2)
    }

    /// Completes a large frame without a copy, if the writer's chunk is the whole frame, or the entries of a deliver frame.
    /// Returns how many bytes that adds. Call it only when no complete frame is buffered.
    pub(crate) fn take_over(&mut self, pipe: &PipeReader) -> Option<usize> {
        let FrameHeader { kind, len } = self.large_front()?;
        let arrived = &self.bytes[self.start + HEADER_LEN..self.end];
        let missing = len - arrived.len();

        let may_split = self.allows_split && kind == FrameKind::Deliver;
        let chunk = pipe.take_chunk(missing, |chunk| match len.checked_sub(chunk.len()) {
            Some(head) => may_split && arrived.get(..head).is_some_and(deliver::is_head),
            None => chunk.len() == HEADER_LEN + len && fills_allocation(chunk),
        })?;

        let body = arrived[..len.saturating_sub(chunk.len())].to_vec();
        let taken = chunk.slice(chunk.len().saturating_sub(len)..);
        self.large = Some(LargeFrame { kind, len, body, taken });
        (self.start, self.end) = (0, 0);
        Some(missing)
    }

    /// Call it only when no complete frame is buffered.
    pub(crate) fn room(&mut self) -> Room<'_> {
        if let Some(FrameHeader { kind, len }) = self.large_front() {
            let arrived = &self.bytes[self.start + HEADER_LEN..self.end];
            let mut body = Vec::with_capacity(capacity_for(len, arrived.len().max(self.longest)));
            body.extend_from_slice(arrived);
            self.large = Some(LargeFrame { kind, len, body, taken: Bytes::new() });
            (self.start, self.end) = (0, 0);
        }
        match self.large {
            Some(ref mut large) => Room::Own(large.room()),
            None => Room::Shared(self.shared_room()),
        }
    }

    fn shared_room(&mut self) -> &mut [u8] {
        if self.start > 0 {
            // Move the incomplete frame to the front.
            self.bytes.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
        let size = self.bytes.len();
        if size == 0 || (self.was_full && size < self.ceiling) || self.end == size {
            self.bytes.resize((size * 2).clamp(INITIAL_SIZE, self.ceiling), 0);
        }
        // A large frame is often followed by another, of which only what is read here has to be copied.
        let until = if self.was_large && self.end == 0 { INITIAL_SIZE } else { self.bytes.len() };
        &mut self.bytes[self.end..until]
    }

    /// Records that `count` bytes were read into [`Self::room`].
    pub(crate) fn filled(&mut self, count: usize) {
        if self.large.is_none() {
            self.end += count;
            debug_assert!(self.end <= self.bytes.len(), "a read stays within the buffer");
        }
        self.was_full = self.end == self.bytes.len();
    }

    /// Frees the memory if the buffer is empty and has grown. The next read would allocate the initial size again.
    pub(crate) fn shrink(&mut self) {
        if self.start == self.end && self.bytes.len() > INITIAL_SIZE {
            self.bytes = Vec::new();
            (self.start, self.end) = (0, 0);
        }
        (self.was_full, self.lent, self.was_large, self.longest) = (false, Bytes::new(), false, 0);
    }
}

impl LargeFrame {
    const fn arrived(&self) -> usize {
        self.body.len() + self.taken.len()
    }

    fn room(&mut self) -> Limit<&mut Vec<u8>> {
        let arrived = self.body.len();
        if arrived == self.body.capacity() {
            self.body.reserve_exact(capacity_for(self.len, arrived) - arrived);
        }
        let room = self.body.capacity().min(self.len) - arrived;
        (&mut self.body).limit(room)
    }
}

/// Whether keeping the chunk pins little more than its length, which is what queues count.
fn fills_allocation(chunk: &mut Bytes) -> bool {
    let unique = std::mem::take(chunk).try_into_mut();
    let fills = unique.as_ref().is_ok_and(|unique| unique.capacity() - unique.len() <= unique.len() / 8);
    *chunk = unique.map_or_else(|shared| shared, BytesMut::freeze);
    fills
}

/// The capacity for a body of `len` bytes, from a peer that has lately sent `sent` bytes.
fn capacity_for(len: usize, sent: usize) -> usize {
    len.min((2 * sent).max(INITIAL_SIZE))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const CEILING: usize = 8 << 10;

    fn buffer() -> FrameBuffer {
        FrameBuffer::new(CEILING, FrameLimits::default())
    }

    fn encode(bodies: &[Vec<u8>]) -> Vec<u8> {
        let mut bytes = BytesMut::new();
        for body in bodies {
            FrameHeader { kind: FrameKind::Publish, len: body.len() }.encode(&mut bytes);
            bytes.extend_from_slice(body);
        }
        bytes.to_vec()
    }

    /// One read. Returns how many of the bytes it took.
    fn receive(buffer: &mut FrameBuffer, mut bytes: &[u8]) -> usize {
        let mut put = |room: &mut dyn BufMut| {
            assert!(room.has_remaining_mut());
            bytes = &bytes[..bytes.len().min(room.remaining_mut())];
            room.put_slice(bytes);
        };
        match buffer.room() {
            Room::Shared(mut room) => put(&mut room),
            Room::Own(mut room) => put(&mut room),
        }
        buffer.filled(bytes.len());
        bytes.len()
    }

    /// Feeds `bytes` to the buffer in reads whose sizes cycle through `reads`.
    fn read(buffer: &mut FrameBuffer, mut bytes: &[u8], reads: &[usize], shrink: bool) -> Vec<Bytes> {
        let mut frames = Vec::new();
        for size in reads.iter().cycle() {
            bytes = &bytes[receive(buffer, &bytes[..bytes.len().min(*size)])..];
            while buffer.has_frame().unwrap() {
                let frame = buffer.next_frame().unwrap().unwrap();
                frames.push(frame.keep(frame.body));
            }
            assert_eq!(buffer.next_frame(), Ok(None));
            if shrink {
                buffer.shrink();
            }
            if bytes.is_empty() {
                break;
            }
        }
        frames
    }

    fn memory(buffer: &FrameBuffer) -> usize {
        buffer.bytes.len() + buffer.large.as_ref().map_or(0, |large| large.body.capacity()) + buffer.lent.len()
    }

    proptest! {
        #[test]
        fn any_split_gives_the_same_frames(
            bodies in prop::collection::vec(
                prop_oneof![4 => prop::collection::vec(any::<u8>(), 0..60), 1 => prop::collection::vec(any::<u8>(), 0..12_000)],
                1..40,
            ),
            reads in prop::collection::vec(1usize..20_000, 1..20),
            shrink: bool,
        ) {
            let mut buffer = buffer();
            prop_assert_eq!(read(&mut buffer, &encode(&bodies), &reads, shrink), bodies);
            prop_assert!(buffer.len() == 0 && memory(&buffer) <= CEILING);
        }

        #[test]
        fn arbitrary_bytes_cause_no_panic_or_growth(bytes in prop::collection::vec(any::<u8>(), 0..3000)) {
            let mut buffer = buffer();
            receive(&mut buffer, &bytes);
            while let Ok(Some(_)) = buffer.next_frame() {}
            prop_assert_eq!(memory(&buffer), INITIAL_SIZE);
        }
    }

    #[test]
    fn grows_with_the_bytes_and_not_with_the_header() {
        let mut buffer = buffer();
        let announced = encode(&[vec![0; 1 << 20]]);
        for sent in [HEADER_LEN, INITIAL_SIZE, 40_000, 700_000] {
            while buffer.len() < sent {
                let rest = &announced[buffer.len()..sent];
                receive(&mut buffer, rest);
            }
            buffer.room();
            assert!(memory(&buffer) <= 2 * INITIAL_SIZE + 2 * sent, "{} after {sent} bytes", memory(&buffer));
        }
    }

    #[test]
    fn only_nearly_all_of_a_large_frame_is_kept_without_a_copy() {
        let (mut buffer, bytes) = (buffer(), encode(&[vec![1; 80_000]]));
        while !buffer.has_frame().unwrap() {
            let rest = &bytes[buffer.len()..];
            receive(&mut buffer, rest);
        }
        assert_eq!(buffer.large.as_ref().unwrap().body.capacity(), 80_000);
        let frame = buffer.next_frame().unwrap().unwrap();
        let is_shared = |part: &[u8]| frame.keep(part).as_ptr() == part.as_ptr();
        assert!(is_shared(&frame.body[100..]) && !is_shared(&frame.body[20_000..]));
    }

    #[test]
    fn grows_to_the_ceiling_under_load_and_shrinks_when_idle() {
        let mut buffer = buffer();
        let bytes = encode(&vec![vec![1; 95]; 10_000]);
        assert_eq!(read(&mut buffer, &bytes, &[usize::MAX], false).len(), 10_000);
        assert_eq!(memory(&buffer), CEILING);
        buffer.shrink();
        assert_eq!(buffer.bytes.capacity(), 0);
        buffer.room();
        assert_eq!(memory(&buffer), INITIAL_SIZE);
    }
}
