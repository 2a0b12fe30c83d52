//! The subscribers and the publishers.

use std::collections::{BTreeSet, VecDeque};

use bytes::BytesMut;

use crate::support::packet;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Qos1,
    Qos2,
    /// It subscribes with No Local, and is the publisher [`BRIDGE`].
    Bridge,
    Shared,
}

pub(super) const BRIDGE: usize = 0;
/// The only publisher that uses QoS 2.
pub(super) const EXACT: usize = 1;

#[derive(Debug)]
pub(super) struct Subscriber {
    pub(super) kind: Kind,
    /// The node that it is connected to.
    pub(super) node: Option<usize>,
    pub(super) away_until: u64,
    /// The messages that it had got when it resumed a copy of its session that did not know of their delivery.
    pub(super) unknown_to_a_copy: BTreeSet<usize>,
    /// The messages that were on their way to it when its node crashed.
    pub(super) cut_short: BTreeSet<usize>,
    /// The numbers of its messages.
    pub(super) got: Vec<usize>,
    unreleased: BTreeSet<[u8; 2]>,
}

impl Subscriber {
    pub(super) const fn new(kind: Kind) -> Self {
        Self {
            kind,
            node: None,
            away_until: 0,
            unknown_to_a_copy: BTreeSet::new(),
            cut_short: BTreeSet::new(),
            got: Vec::new(),
            unreleased: BTreeSet::new(),
        }
    }

    pub(super) fn connect(&self) -> Vec<u8> {
        let level = if self.kind == Kind::Bridge { 0x84 } else { 4 };
        packet(0x10, &[&b"\0\x04MQTT"[..], &[level], b"\0\0\0\0\x01c"].concat())
    }

    pub(super) fn subscribe(&self) -> Vec<u8> {
        let filter = if self.kind == Kind::Shared { "$share/g/t/+" } else { "t/+" };
        let qos = if self.kind == Kind::Qos2 { 2 } else { 1 };
        packet(0x82, &[&[0, 1, 0, filter.len() as u8], filter.as_bytes(), &[qos]].concat())
    }

    /// Takes all packets, and returns the answers.
    pub(super) fn receive(&mut self, input: &mut BytesMut) -> Vec<u8> {
        let mut answers = Vec::new();
        while let Some(&len) = input.get(1) {
            match input.split_to(2 + usize::from(len))[..] {
                [0x20, _, 0, 0] => self.unreleased.clear(),
                [0x32 | 0x3a, .., high, low, first, second] => {
                    self.got.push(u16::from_be_bytes([first, second]).into());
                    answers.extend(packet(0x40, &[high, low]));
                }
                [0x34 | 0x3c, .., high, low, first, second] => {
                    if self.unreleased.insert([high, low]) {
                        self.got.push(u16::from_be_bytes([first, second]).into());
                    }
                    answers.extend(packet(0x50, &[high, low]));
                }
                [0x62, _, high, low] => {
                    self.unreleased.remove(&[high, low]);
                    answers.extend(packet(0x70, &[high, low]));
                }
                _ => {}
            }
        }
        answers
    }
}

/// A message. Its payload is its place in the list of all messages.
#[derive(Debug, Clone, Copy)]
pub(super) struct Published {
    pub(super) publisher: usize,
    pub(super) topic: u64,
}

/// At QoS 1, it sends its unacknowledged messages again on each connection. Its former node withdraws them.
#[derive(Debug, Default)]
pub(super) struct Publisher {
    pub(super) node: Option<usize>,
    pub(super) unacknowledged: VecDeque<usize>,
    /// How many of them its node has got.
    pub(super) sent: usize,
    pub(super) waiting_since: u64,
}
