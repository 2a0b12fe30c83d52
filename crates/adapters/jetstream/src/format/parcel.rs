//! Copies of deliveries, as one node sends them to another. This is a wire format.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// The bytes before the content of each part: the parcel's number, the part's offset and the parcel's length.
const PART_HEADER: usize = 16;

/// A larger parcel is dropped. A page has at most one large message.
const MAX_BYTES: usize = 32 << 20;

/// Consecutive deliveries of one consumer to one address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Parcel {
    pub(crate) address: String,
    /// Sinew's own name for it, which the access list uses.
    pub(crate) stream: String,
    pub(crate) consumer: String,
    /// The queue groups that this node serves.
    pub(crate) groups: Vec<String>,
    pub(crate) copies: Vec<Copied>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Copied {
    /// What its recipients must be allowed to read.
    pub(crate) topics: Vec<String>,
    pub(crate) subject: Arc<str>,
    /// `None` for a heartbeat.
    pub(crate) reply: Option<String>,
    pub(crate) headers: Bytes,
    pub(crate) payload: Bytes,
}

impl Parcel {
    /// Splits it into messages of at most `max_bytes`.
    pub(crate) fn parts(&self, number: u64, max_bytes: usize) -> Vec<Vec<u8>> {
        let whole = self.encode();
        let size = max_bytes.saturating_sub(PART_HEADER).max(1);
        let length = (whole.len() as u32).to_be_bytes();
        let part = |(at, content): (usize, &[u8])| {
            [&number.to_be_bytes()[..], &((at * size) as u32).to_be_bytes(), &length, content].concat()
        };
        whole.chunks(size).enumerate().map(part).collect()
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for text in [&self.address, &self.stream, &self.consumer] {
            put(text.as_bytes(), &mut out);
        }
        put_texts(&self.groups, &mut out);

        for Copied { topics, subject, reply, headers, payload } in &self.copies {
            put_texts(topics, &mut out);
            put(subject.as_bytes(), &mut out);
            put(reply.as_deref().unwrap_or_default().as_bytes(), &mut out);
            put(headers, &mut out);
            put(payload, &mut out);
        }
        out
    }

    pub(super) fn decode(input: &mut Bytes) -> Option<Self> {
        let mut parcel = Self {
            address: text(input)?,
            stream: text(input)?,
            consumer: text(input)?,
            groups: texts(input)?,
            copies: Vec::new(),
        };
        while !input.is_empty() {
            parcel.copies.push(Copied {
                topics: texts(input)?,
                subject: subject(input)?.into(),
                reply: Some(subject(input)?).filter(|reply| !reply.is_empty()),
                headers: field(input)?,
                payload: field(input)?,
            });
        }
        Some(parcel)
    }
}

fn put(field: &[u8], out: &mut Vec<u8>) {
    out.put_u32(field.len() as u32);
    out.put_slice(field);
}

fn put_texts(texts: &[String], out: &mut Vec<u8>) {
    out.put_u32(texts.len() as u32);
    texts.iter().for_each(|text| put(text.as_bytes(), out));
}

fn field(input: &mut Bytes) -> Option<Bytes> {
    let length = input.try_get_u32().ok()? as usize;
    (length <= input.len()).then(|| input.split_to(length))
}

fn text(input: &mut Bytes) -> Option<String> {
    String::from_utf8(field(input)?.to_vec()).ok()
}

/// It becomes a word in a line of the protocol.
fn subject(input: &mut Bytes) -> Option<String> {
    text(input).filter(|text| !text.contains([' ', '\t', '\r', '\n']))
}

fn texts(input: &mut Bytes) -> Option<Vec<String>> {
    (0..input.try_get_u32().ok()?).map(|_| text(input)).collect()
}

/// Joins the parts that come from one node.
#[derive(Debug, Default)]
pub(crate) struct Parts {
    number: u64,
    content: BytesMut,
}

impl Parts {
    /// Returns the parcel that this part completes. One that lacks a part is dropped.
    pub(crate) fn add(&mut self, mut part: &[u8]) -> Option<Parcel> {
        let number = part.try_get_u64().ok()?;
        let offset = part.try_get_u32().ok()? as usize;
        let length = part.try_get_u32().ok()? as usize;

        if (number, offset) != (self.number, self.content.len()) {
            *self = Self { number, content: BytesMut::new() };
        }
        if offset != self.content.len() || length > MAX_BYTES {
            return None;
        }

        self.content.extend_from_slice(part);
        (self.content.len() >= length).then(|| Parcel::decode(&mut std::mem::take(&mut self.content).freeze()))?
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.content.is_empty()
    }
}

#[test]
fn parts_of_different_parcels_are_never_joined() {
    let bytes =
        b"\0\0\0\x01a\0\0\0\x01s\0\0\0\x01c\0\0\0\0\0\0\0\x01\0\0\0\x01t\0\0\0\x01t\0\0\0\x01r\0\0\0\0\0\0\0\x01p";
    let parcel = Parcel::decode(&mut Bytes::from_static(bytes)).unwrap();
    assert_eq!(parcel.encode(), bytes);

    let [first, second, third] = [1, 2, 3].map(|number| parcel.parts(number, 46));
    let mut parts = Parts::default();
    let joined = [&first[0], &second[1], &third[0], &third[1]].map(|part| parts.add(part));
    assert_eq!(joined, [None, None, None, Some(parcel)]);
}
