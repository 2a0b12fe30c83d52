//! The signed record of a node.
//!
//! Wire layout: `peer [u8;32] | epoch u64 | seq u64 | body | signature [u8;64]`, little endian. The body is a [`Body`]
//! encoded by [`sinew_wire::codec`]. The prefix shows whether the record is new without decoding or verifying it. The
//! signature covers [`DOMAIN`], the prefix and the body.
//!
//! A later release may append fields to the body. Readers skip them, but verify and pass on the whole record. Release
//! 0.2.0 refuses such a record, so no field may be sent while that release is supported.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sinew_wire::{PeerId, check_realm, codec};

use crate::state::Change;
use crate::wire::{Blob, RECORDS_ROOM, Stamp};
use crate::{Refused, Signer, Verifier};

/// Largest record, in bytes.
pub const MAX_RECORD: usize = 8 << 10;

/// Maximum addresses in each of a record's two lists.
pub const MAX_ADDRESSES: usize = 32;

/// Longest address, in bytes.
pub const MAX_ADDRESS: usize = 256;

/// Longest label of a region, in bytes.
pub const MAX_REGION: usize = 64;

/// Maximum lifetime of a record: one hour.
pub const MAX_LIFETIME: Duration = Duration::from_secs(3_600);

/// Upper bound for epochs and sequence numbers, far from overflow.
pub(crate) const MAX_COUNT: u64 = 1 << 60;

/// Domain separation: keeps a record's signature from being valid for any other purpose.
pub(crate) const DOMAIN: &[u8] = b"sinew membership record 1\0";

/// The digest travels as the last client address, because release 0.2.0 refuses a record with a new field.
const DIGEST_TAG: &str = "state=";

/// The mark of a record that [can wait](Record::can_wait). It travels before the digest.
const CAN_WAIT_TAG: &str = "wait=1";

const PREFIX: usize = PeerId::LEN + 16;
const SIGNATURE: usize = 64;

/// What is left of the room for one of the two lists in a node's own record. A further quarter of [`MAX_RECORD`] is for
/// the inline changes, and the rest for the other fields.
#[derive(Debug)]
pub(crate) struct ListRoom {
    entries: usize,
    bytes: usize,
}

impl ListRoom {
    /// The client addresses and the tags. Two more entries are kept for [`CAN_WAIT_TAG`] and [`DIGEST_TAG`].
    pub(crate) const DATA: Self = Self { entries: MAX_ADDRESSES - 2, bytes: 3_584 };
    pub(crate) const MESH: Self = Self { entries: MAX_ADDRESSES, bytes: 2_048 };

    /// Whether other nodes accept this entry.
    pub(crate) fn is_valid(entry: &str) -> bool {
        entry.len() <= MAX_ADDRESS && !entry.chars().any(char::is_control)
    }

    /// Keeps the valid entries for which there is room.
    pub(crate) fn fill(&mut self, mut entries: Vec<String>) -> Vec<String> {
        entries.retain(|entry| {
            let bytes = entry.len() + 8;
            let fits = Self::is_valid(entry) && self.entries > 0 && bytes <= self.bytes;
            if fits {
                *self = Self { entries: self.entries - 1, bytes: self.bytes - bytes };
            }
            fits
        });
        entries
    }
}

/// A node's description of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeInfo {
    /// Its identity.
    pub peer: PeerId,
    /// When it was started: milliseconds of the wall clock, higher with each start.
    pub epoch: u64,
    /// The URLs of its client listeners. At most [`MAX_ADDRESSES`].
    pub data: Vec<String>,
    /// Its overlay multiaddresses. At most [`MAX_ADDRESSES`].
    pub mesh: Vec<String>,
    /// A free-form label for its location. At most [`MAX_REGION`] bytes.
    pub region: String,
    /// Feature bits. They must pass [`sinew_wire::TooOld::check`].
    pub features: u64,
}

/// Decides which nodes may be members.
pub trait RecordFilter: Send + Sync {
    /// Called for each new record, after its signature has been verified.
    fn admits(&self, info: &NodeInfo) -> bool;

    /// Called before each try of a member that failed long ago. If this refuses it, it is forgotten.
    fn readmits(&self, _peer: PeerId) -> bool {
        true
    }
}

/// A record that its node has signed.
#[derive(Debug, Clone, PartialEq)]
pub struct Record {
    /// The node's description of itself.
    pub info: NodeInfo,
    /// The version of its published state at the time of signing.
    pub version: u64,
    /// Rises with each record of an epoch.
    pub seq: u64,
    /// Rises each time the node refutes that it is down.
    pub(crate) life: u32,
    /// Nothing depends on this record yet, so its gossip may be slow.
    pub(crate) can_wait: bool,
    /// The node has left the realm.
    pub(crate) left: bool,
    /// The version to which `changes` apply. They lead to `version`.
    pub(crate) base: u64,
    pub(crate) changes: Vec<Change>,
    /// The digest of its whole state at `version`, if members may copy that from each other.
    pub(crate) digest: Option<String>,
    /// The encoded record with its signature.
    pub(crate) signed: Bytes,
}

impl Record {
    /// The node that the record describes.
    pub const fn peer(&self) -> PeerId {
        self.info.peer
    }

    /// Orders the records of one node: higher is newer.
    pub(crate) const fn stamp(&self) -> (u64, u64) {
        (self.info.epoch, self.seq)
    }
}

impl Stamp {
    pub(crate) const fn of(record: &Record) -> Self {
        Self { peer: record.peer(), epoch: record.info.epoch, seq: record.seq, left: record.left }
    }
}

/// As many of the records as fit into one response.
pub(crate) fn fill_response<'a>(records: impl Iterator<Item = &'a Arc<Record>>) -> Vec<Blob> {
    let mut room = RECORDS_ROOM;
    let fitting = records.map_while(|record| {
        room = room.checked_sub(record.signed.len() + 8)?;
        Some(Blob(record.signed.clone()))
    });
    fitting.collect()
}

/// The part of a record between prefix and signature.
#[derive(Debug, Serialize, Deserialize)]
struct Body {
    realm: String,
    life: u32,
    left: bool,
    version: u64,
    expires_after_ms: u64,
    data: Vec<String>,
    mesh: Vec<String>,
    region: String,
    features: u64,
    base: u64,
    changes: Vec<Change>,
}

/// The content of a record before it is signed.
#[derive(Debug)]
pub(crate) struct Draft<'a> {
    pub(crate) realm: &'a str,
    pub(crate) info: &'a NodeInfo,
    pub(crate) seq: u64,
    pub(crate) life: u32,
    pub(crate) can_wait: bool,
    pub(crate) left: bool,
    pub(crate) version: u64,
    pub(crate) expires_after: Duration,
    pub(crate) base: u64,
    pub(crate) changes: Vec<Change>,
    pub(crate) digest: Option<String>,
}

impl Draft<'_> {
    pub(crate) fn sign(self, signer: &dyn Signer) -> Arc<Record> {
        let (info, digest, can_wait) = (self.info.clone(), self.digest, self.can_wait);

        let mut data = info.data.clone();
        data.extend(can_wait.then(|| CAN_WAIT_TAG.to_owned()));
        data.extend(digest.iter().map(|hex| format!("{DIGEST_TAG}{hex}")));

        let body = Body {
            realm: self.realm.to_owned(),
            life: self.life,
            left: self.left,
            version: self.version,
            expires_after_ms: u64::try_from(self.expires_after.as_millis()).unwrap_or(u64::MAX),
            data,
            mesh: info.mesh.clone(),
            region: info.region.clone(),
            features: info.features,
            base: self.base,
            changes: self.changes,
        };
        let mut message = DOMAIN.to_vec();
        message.extend_from_slice(info.peer.public_key());
        message.extend_from_slice(&info.epoch.to_le_bytes());
        message.extend_from_slice(&self.seq.to_le_bytes());
        message.extend_from_slice(&codec::encode(&body));
        let signature = signer.sign(&message);
        message.extend_from_slice(&signature);
        Arc::new(Record {
            info,
            version: self.version,
            seq: self.seq,
            life: self.life,
            can_wait,
            left: self.left,
            base: self.base,
            changes: body.changes,
            digest,
            signed: Bytes::from(message).slice(DOMAIN.len()..),
        })
    }
}

/// A received record of which only the size and the prefix have been checked.
#[derive(Debug)]
pub(crate) struct UnverifiedRecord<'a> {
    pub(crate) peer: PeerId,
    pub(crate) epoch: u64,
    pub(crate) seq: u64,
    bytes: &'a [u8],
}

fn truncated() -> Refused {
    Refused::Malformed("a truncated record".to_owned())
}

impl<'a> UnverifiedRecord<'a> {
    pub(crate) fn peek(bytes: &'a [u8]) -> Result<Self, Refused> {
        Refused::check_size("a record", bytes.len(), MAX_RECORD)?;
        if bytes.len() < PREFIX + SIGNATURE {
            return Err(truncated());
        }
        let (peer, rest) = bytes.split_first_chunk::<{ PeerId::LEN }>().ok_or_else(truncated)?;
        let (epoch, rest) = rest.split_first_chunk::<8>().ok_or_else(truncated)?;
        let (seq, _) = rest.split_first_chunk::<8>().ok_or_else(truncated)?;
        let (epoch, seq) = (u64::from_le_bytes(*epoch), u64::from_le_bytes(*seq));
        if epoch > MAX_COUNT || seq > MAX_COUNT {
            return Err(Refused::Malformed(format!("a record of epoch {epoch}, number {seq}")));
        }
        Ok(Self { peer: PeerId::from_public_key(*peer), epoch, seq, bytes })
    }

    /// Checks everything else, the signature last, because it costs most.
    pub(crate) fn check(self, realm: &str, verifier: &dyn Verifier) -> Result<Record, Refused> {
        let (content, signature) = self.bytes.split_last_chunk::<SIGNATURE>().ok_or_else(truncated)?;
        let mut body: Body = codec::decode_extensible(content.get(PREFIX..).unwrap_or_default())?;
        body.check(realm)?;
        let message = [DOMAIN, content].concat();
        if !verifier.verify(&self.peer, &message, signature) {
            return Err(Refused::Signature);
        }

        let tag = body.data.pop_if(|last| last.starts_with(DIGEST_TAG));
        let can_wait = body.data.pop_if(|last| last == CAN_WAIT_TAG).is_some();
        Ok(Record {
            info: NodeInfo {
                peer: self.peer,
                epoch: self.epoch,
                data: body.data,
                mesh: body.mesh,
                region: body.region,
                features: body.features,
            },
            version: body.version,
            seq: self.seq,
            life: body.life,
            can_wait,
            left: body.left,
            base: body.base,
            changes: body.changes,
            digest: tag.map(|mut tag| tag.split_off(DIGEST_TAG.len())),
            signed: Bytes::copy_from_slice(self.bytes),
        })
    }
}

impl Body {
    fn check(&self, realm: &str) -> Result<(), Refused> {
        if self.realm != realm {
            check_realm(&self.realm)?;
            return Err(Refused::Realm(self.realm.clone()));
        }
        let longest = u64::try_from(MAX_LIFETIME.as_millis()).unwrap_or(u64::MAX);
        if self.expires_after_ms == 0 || self.expires_after_ms > longest {
            return Err(Refused::Lifetime(self.expires_after_ms));
        }
        for addresses in [&self.data, &self.mesh] {
            let longest = addresses.iter().map(String::len).max().unwrap_or(0);
            if addresses.len() > MAX_ADDRESSES || longest > MAX_ADDRESS {
                let actual = addresses.len().max(longest);
                return Err(Refused::TooLarge { what: "a list of addresses", actual, allowed: MAX_ADDRESSES });
            }
        }
        Refused::check_size("a region", self.region.len(), MAX_REGION)?;
        let texts = self.data.iter().chain(&self.mesh).chain([&self.region]);
        if texts.flat_map(|text| text.chars()).any(char::is_control) {
            return Err(Refused::Malformed("a control character in an address or region".to_owned()));
        }
        if self.version > MAX_COUNT || self.base > self.version {
            return Err(Refused::Malformed(format!("changes from {} to {}", self.base, self.version)));
        }
        check_changes(&self.changes, self.base, self.version)
    }
}

/// Checks that the changes are valid and that their versions increase within `base + 1..=version`.
pub(crate) fn check_changes(changes: &[Change], base: u64, version: u64) -> Result<(), Refused> {
    let mut last = base;
    for change in changes {
        if change.version <= last || change.version > version {
            return Err(Refused::Malformed("changes out of order".to_owned()));
        }
        last = change.version;
        if let Some(problem) = change.problem() {
            return Err(Refused::Key(problem));
        }
    }
    Ok(())
}
