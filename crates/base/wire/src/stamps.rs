//! A list of retained topics with their stamps. A thin link must carry thousands of them, so each entry says only how it
//! differs from the one before, which takes about 10 bytes.
//!
//! ```text
//! shared | rest_len | rest | node_index | [node [32]] | time_step | record_len
//! ```
//!
//! All numbers are LEB128. The topic is `shared` bytes of the previous topic, and then `rest`. Nodes are numbered as they
//! first occur, and only then does their key follow. `time_step` is the wrapping difference, in zigzag encoding.

use std::collections::BTreeMap;

use bytes::BufMut;

use crate::cursor::Cursor;
use crate::retained::Stamp;
use crate::{DecodeError, PeerId};

/// One entry of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamped<'a> {
    /// The topic, not validated.
    pub topic: &'a str,
    /// The stamp of its value or deletion.
    pub stamp: Stamp,
    /// The bytes of its [record](crate::retained::Record).
    pub record_len: u32,
}

/// Builds a list. It is shortest if the topics are sorted.
#[derive(Debug, Default)]
pub struct StampWriter {
    bytes: Vec<u8>,
    topic: Vec<u8>,
    time: u64,
    nodes: BTreeMap<PeerId, u64>,
}

impl StampWriter {
    /// Appends an entry.
    pub fn push(&mut self, Stamped { topic, stamp, record_len }: Stamped<'_>) {
        let shared = self.topic.iter().zip(topic.as_bytes()).take_while(|(old, new)| old == new).count();
        let rest = &topic.as_bytes()[shared..];
        self.put_number(shared as u64);
        self.put_number(rest.len() as u64);
        self.bytes.put_slice(rest);
        self.topic.truncate(shared);
        self.topic.put_slice(rest);

        let known = self.nodes.len() as u64;
        let index = *self.nodes.entry(stamp.node).or_insert(known);
        self.put_number(index);
        if index == known {
            self.bytes.put_slice(stamp.node.public_key());
        }

        let step = stamp.time.wrapping_sub(std::mem::replace(&mut self.time, stamp.time)) as i64;
        self.put_number(((step << 1) ^ (step >> 63)) as u64);
        self.put_number(record_len.into());
    }

    /// The list so far.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    fn put_number(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.bytes.put_u8(number as u8 | 0x80);
            number >>= 7;
        }
        self.bytes.put_u8(number as u8);
    }
}

/// Reads a list.
#[derive(Debug)]
pub struct StampReader<'a> {
    rest: &'a [u8],
    topic: Vec<u8>,
    time: u64,
    nodes: Vec<PeerId>,
}

impl<'a> StampReader<'a> {
    /// Starts at the first entry.
    pub const fn new(list: &'a [u8]) -> Self {
        Self { rest: list, topic: Vec::new(), time: 0, nodes: Vec::new() }
    }

    /// The next entry, or `None` at the end. Fails if the entry is malformed.
    pub fn read(&mut self) -> Result<Option<Stamped<'_>>, DecodeError> {
        if self.rest.is_empty() {
            return Ok(None);
        }

        let mut cursor = Cursor::new(self.rest, "stamps");
        let shared: usize = number(&mut cursor)?;
        if shared > self.topic.len() {
            return Err(DecodeError::invalid("topic", "shares more bytes than the previous topic has"));
        }
        let rest_len = number(&mut cursor)?;
        self.topic.truncate(shared);
        self.topic.put_slice(cursor.bytes(rest_len, "topic")?);

        let index: usize = number(&mut cursor)?;
        if index == self.nodes.len() {
            self.nodes.push(PeerId::from_public_key(cursor.array()?));
        }
        let node = *self.nodes.get(index).ok_or(DecodeError::invalid("node of a stamp", "is unknown"))?;

        let step: u64 = number(&mut cursor)?;
        self.time = self.time.wrapping_add((step >> 1) ^ (step & 1).wrapping_neg());
        let record_len = number(&mut cursor)?;
        self.rest = cursor.rest();

        let topic = std::str::from_utf8(&self.topic).map_err(|_| DecodeError::invalid("topic", "is not UTF-8"))?;
        Ok(Some(Stamped { topic, stamp: Stamp { time: self.time, node }, record_len }))
    }
}

fn number<T: TryFrom<u128>>(cursor: &mut Cursor<'_>) -> Result<T, DecodeError> {
    let too_large = || DecodeError::invalid("number in a list of stamps", "is too large");
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = cursor.u8()?;
        number |= u128::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return T::try_from(number).map_err(|_| too_large());
        }
    }
    Err(too_large())
}
