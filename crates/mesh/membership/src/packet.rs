//! The wire layout of the detector's packets.
//!
//! `src identity | incarnation u16 | dst identity | message u8 (probe u8, identity) | count u16 | count x (identity |
//! incarnation u16 | state u8)`, big endian; an identity is `peer [u8;32] | epoch u64 | life u32`.

use bytes::{Buf, BufMut, Bytes, TryGetError};
use sinew_wire::PeerId;

/// A node's identity in the failure detector. A restart raises `epoch`, and refuting a down verdict raises `life`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SwimId {
    pub(crate) peer: PeerId,
    pub(crate) epoch: u64,
    pub(crate) life: u32,
}

impl SwimId {
    /// Of two identities of a node, the higher one is newer.
    pub(crate) const fn order(&self) -> (u64, u32) {
        (self.epoch, self.life)
    }
}

/// What a packet is for. The numbers are those of probes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Message {
    Ping(u8),
    Ack(u8),
    /// Asks a helper to probe `target`. The next three are the further steps of that probe.
    PingReq {
        target: SwimId,
        number: u8,
    },
    IndirectPing {
        origin: SwimId,
        number: u8,
    },
    IndirectAck {
        target: SwimId,
        number: u8,
    },
    ForwardedAck {
        origin: SwimId,
        number: u8,
    },
    /// Looks for a member that is down.
    Announce,
    /// The answer to that.
    Feed,
    Gossip,
    /// Tells the receiver that it has been declared down.
    TurnUndead,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) src: SwimId,
    pub(crate) src_incarnation: u16,
    pub(crate) dst: SwimId,
    pub(crate) message: Message,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Alive = 0,
    Suspect = 1,
    Down = 2,
}

/// A claim about a member. The one with the higher incarnation is newer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Update {
    pub(crate) id: SwimId,
    pub(crate) incarnation: u16,
    pub(crate) state: State,
}

/// Why bytes are not a packet.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BadPacket {
    #[error("a truncated detector packet")]
    Short(#[from] TryGetError),
    #[error("a detector packet with an unknown message or state")]
    Unknown,
    #[error("a detector packet with trailing bytes")]
    Trailing,
}

fn put_identity(id: &SwimId, buf: &mut impl BufMut) {
    buf.put_slice(id.peer.public_key());
    buf.put_u64(id.epoch);
    buf.put_u32(id.life);
}

fn get_identity(buf: &mut impl Buf) -> Result<SwimId, BadPacket> {
    let mut key = [0; PeerId::LEN];
    buf.try_copy_to_slice(&mut key)?;
    Ok(SwimId { peer: PeerId::from_public_key(key), epoch: buf.try_get_u64()?, life: buf.try_get_u32()? })
}

fn put_header(header: &Header, mut buf: impl BufMut) {
    put_identity(&header.src, &mut buf);
    buf.put_u16(header.src_incarnation);
    put_identity(&header.dst, &mut buf);
    let (kind, probe, third) = match &header.message {
        Message::Ping(probe) => (0, Some(probe), None),
        Message::Ack(probe) => (1, Some(probe), None),
        Message::PingReq { target, number } => (2, Some(number), Some(target)),
        Message::IndirectPing { origin, number } => (3, Some(number), Some(origin)),
        Message::IndirectAck { target, number } => (4, Some(number), Some(target)),
        Message::ForwardedAck { origin, number } => (5, Some(number), Some(origin)),
        Message::Announce => (6, None, None),
        Message::Feed => (7, None, None),
        Message::Gossip => (8, None, None),
        Message::TurnUndead => (10, None, None),
    };
    buf.put_u8(kind);
    if let Some(probe) = probe {
        buf.put_u8(*probe);
    }
    if let Some(id) = third {
        put_identity(id, &mut buf);
    }
}

fn get_header(mut buf: impl Buf) -> Result<Header, BadPacket> {
    let src = get_identity(&mut buf)?;
    let src_incarnation = buf.try_get_u16()?;
    let dst = get_identity(&mut buf)?;
    let kind = buf.try_get_u8()?;
    let number = if kind <= 5 { buf.try_get_u8()? } else { 0 };
    let message = match kind {
        0 => Message::Ping(number),
        1 => Message::Ack(number),
        2 => Message::PingReq { target: get_identity(&mut buf)?, number },
        3 => Message::IndirectPing { origin: get_identity(&mut buf)?, number },
        4 => Message::IndirectAck { target: get_identity(&mut buf)?, number },
        5 => Message::ForwardedAck { origin: get_identity(&mut buf)?, number },
        6 => Message::Announce,
        7 => Message::Feed,
        8 => Message::Gossip,
        10 => Message::TurnUndead,
        _ => return Err(BadPacket::Unknown),
    };
    Ok(Header { src, src_incarnation, dst, message })
}

fn get_update(mut buf: impl Buf) -> Result<Update, BadPacket> {
    let id = get_identity(&mut buf)?;
    let incarnation = buf.try_get_u16()?;
    let state = match buf.try_get_u8()? {
        0 => State::Alive,
        1 => State::Suspect,
        2 => State::Down,
        _ => return Err(BadPacket::Unknown),
    };
    Ok(Update { id, incarnation, state })
}

/// A parsed packet.
#[derive(Debug)]
pub(crate) struct Packet {
    pub(crate) header: Header,
    pub(crate) updates: Vec<Update>,
}

impl Packet {
    /// Parses all of `bytes`. The caller must have checked the size.
    pub(crate) fn read(mut bytes: &[u8]) -> Result<Self, BadPacket> {
        let header = get_header(&mut bytes)?;
        let mut updates = Vec::new();
        if !bytes.is_empty() {
            let count = bytes.try_get_u16()?;
            for _ in 0..count {
                updates.push(get_update(&mut bytes)?);
            }
        }
        if bytes.is_empty() { Ok(Self { header, updates }) } else { Err(BadPacket::Trailing) }
    }

    /// The third node to which this message is forwarded, if any.
    pub(crate) const fn third(&self) -> Option<SwimId> {
        match self.header.message {
            Message::PingReq { target, .. } | Message::IndirectAck { target, .. } => Some(target),
            _ => None,
        }
    }

    pub(crate) fn write(&self) -> Bytes {
        let mut bytes = Vec::new();
        put_header(&self.header, &mut bytes);

        if !matches!(self.header.message, Message::Announce | Message::TurnUndead) {
            let count = u16::try_from(self.updates.len()).unwrap_or(u16::MAX);
            bytes.put_u16(count);
            for update in self.updates.iter().take(count.into()) {
                put_identity(&update.id, &mut bytes);
                bytes.put_u16(update.incarnation);
                bytes.put_u8(update.state as u8);
            }
        }
        bytes.into()
    }
}
