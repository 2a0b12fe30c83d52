//! The operators of a ledger, and their signatures.

use std::fmt;
use std::sync::Arc;

use ring::signature::{ED25519, UnparsedPublicKey};
use sinew_client::{Address, Identity, PeerId};

use crate::hash::Hash;

pub(crate) const MAX_OPERATORS: usize = 13;

/// An Ed25519 signature.
pub type Signature = [u8; 64];

/// One line of the operators' file.
#[derive(Debug, Clone)]
pub struct Member {
    pub name: String,
    pub key: PeerId,
    /// URLs, separated by commas.
    pub servers: String,
    pub realm: String,
}

/// A ledger's name and operators. An operator's *number* is its position in the order of the names.
#[derive(Debug, Clone)]
pub struct Roster {
    name: String,
    members: Vec<Member>,
    id: Hash,
    verify: fn(&PeerId, &[u8], &Signature) -> bool,
    bug: Option<Bug>,
}

/// A mistake that the simulation plants, to show that it would find it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// 2f+1 first votes decide.
    FastOnQuorum,
    /// Later rounds may propose anything.
    NoJustification,
    /// A batch that was valid in one round needs no justification in another.
    RememberedValidity,
}

/// Why a name or an operators' file is refused.
#[derive(Debug, thiserror::Error)]
pub enum RosterError {
    #[error("{0:?} is not a name: use 1 to 32 ASCII letters, digits, - or _")]
    Name(String),
    #[error("line {0}: {1}")]
    Line(usize, String),
    #[error("it names {0} operators, but a ledger has 4, 7, 10 or 13: 3f+1 operators tolerate f liars")]
    Count(usize),
}

fn check_name(name: &str) -> Result<String, RosterError> {
    let fits = (1..=32).contains(&name.len()) && name.bytes().all(|c| c.is_ascii_alphanumeric() || b"-_".contains(&c));
    if fits { Ok(name.to_owned()) } else { Err(RosterError::Name(name.to_owned())) }
}

fn parse_member(words: &[&str], earlier: &[Member]) -> Result<Member, String> {
    let (&[name, key, servers] | &[name, key, servers, _]) = words else {
        return Err("expected NAME KEY SERVER, and optionally REALM".to_owned());
    };
    let name = check_name(name).map_err(|error| error.to_string())?;
    let key = key.parse().map_err(|_| format!("{key} is not a key as `sinew key show` prints it"))?;
    for server in servers.split(',') {
        server.parse::<Address>().map_err(|error| error.to_string())?;
    }
    if let Some(other) = earlier.iter().find(|other| other.name == name || other.key == key) {
        return Err(format!("an earlier line, that of {}, has the same name or key", other.name));
    }
    let realm = words.get(3).map_or_else(|| name.clone(), ToString::to_string);
    Ok(Member { name, key, servers: servers.to_owned(), realm })
}

impl Roster {
    /// Parses an operators' file: lines of `NAME KEY SERVER [REALM]`, and comments after `#`.
    pub fn parse(name: &str, text: &str) -> Result<Self, RosterError> {
        let (name, mut members) = (check_name(name)?, Vec::new());
        for (line, number) in text.lines().zip(1..) {
            let words: Vec<_> = line.split('#').next().unwrap_or_default().split_whitespace().collect();
            if !words.is_empty() {
                members.push(parse_member(&words, &members).map_err(|problem| RosterError::Line(number, problem))?);
            }
        }
        if ![4, 7, 10, MAX_OPERATORS].contains(&members.len()) {
            return Err(RosterError::Count(members.len()));
        }
        members.sort_by(|a, b| a.name.cmp(&b.name));
        let mut parts = vec![b"sinew-ledger 1 operators\0", name.as_bytes(), b"\0"];
        parts.extend(members.iter().flat_map(|member| [member.name.as_bytes(), b"\0", member.key.public_key()]));
        let id = Hash::of(&parts);
        let verify = |key: &PeerId, text: &[u8], signature: &Signature| {
            UnparsedPublicKey::new(&ED25519, key.public_key()).verify(text, signature).is_ok()
        };
        Ok(Self { name, members, id, verify, bug: None })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// The hash of the name and of the operators' names and keys. Servers and realms may change.
    pub const fn id(&self) -> Hash {
        self.id
    }

    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// 3f+1.
    pub const fn size(&self) -> usize {
        self.members.len()
    }

    /// f, the number of operators that may lie or fail.
    pub const fn tolerated(&self) -> usize {
        self.size() / 3
    }

    /// 2f+1.
    pub const fn quorum(&self) -> usize {
        self.size() - self.tolerated()
    }

    /// The number of the operator with this name.
    pub fn number_of(&self, name: &str) -> Option<u8> {
        self.members.iter().position(|member| member.name == name).map(|number| number as u8)
    }

    pub fn name_of(&self, number: u8) -> &str {
        self.members.get(usize::from(number)).map_or("?", |member| &member.name)
    }

    pub(crate) fn has_bug(&self, bug: Bug) -> bool {
        cfg!(feature = "simulation") && self.bug == Some(bug)
    }

    pub(crate) fn verify(&self, signer: u8, domain: &str, content: &[u8], signature: &Signature) -> bool {
        let member = self.members.get(usize::from(signer));
        member.is_some_and(|member| (self.verify)(&member.key, &signed_text(self.id, domain, content), signature))
    }

    /// Signs as the operator that has this key, if there is one.
    pub fn signer(&self, identity: Identity) -> Option<Signer> {
        let number = self.members.iter().position(|member| member.key == identity.peer_id())? as u8;
        Some(Signer { number, ledger: self.id, sign: Arc::new(move |text| identity.sign(text)) })
    }

    /// A ledger whose signatures are checksums, which anybody can forge. Returns a signer for each operator.
    #[cfg(feature = "simulation")]
    pub fn simulated(size: u8, bug: Option<Bug>) -> (Arc<Self>, Vec<Signer>) {
        fn checksum(key: &PeerId, text: &[u8]) -> Signature {
            let mut signature = [key.public_key()[0]; 64];
            signature[..4].copy_from_slice(&crc32c::crc32c(text).to_be_bytes());
            signature
        }
        let (id, key) = (Hash::default(), |number| PeerId::from_public_key([number; 32]));
        let member = |n: u8| Member { name: n.to_string(), key: key(n), servers: String::new(), realm: String::new() };
        let signer = |number| Signer { number, ledger: id, sign: Arc::new(move |text| checksum(&key(number), text)) };
        let verify = |key: &PeerId, text: &[u8], signature: &Signature| checksum(key, text) == *signature;
        let roster = Self { name: "simulated".to_owned(), members: (0..size).map(member).collect(), id, verify, bug };
        (Arc::new(roster), (0..size).map(signer).collect())
    }
}

/// No signature fits another ledger or another kind of message.
fn signed_text(ledger: Hash, domain: &str, content: &[u8]) -> Vec<u8> {
    [b"sinew-ledger 1 ", domain.as_bytes(), b"\0", &ledger.0, content].concat()
}

type Sign = dyn Fn(&[u8]) -> Signature + Send + Sync;

/// One operator's private key.
#[derive(Clone)]
pub struct Signer {
    number: u8,
    ledger: Hash,
    sign: Arc<Sign>,
}

impl Signer {
    pub const fn number(&self) -> u8 {
        self.number
    }

    pub(crate) fn sign(&self, domain: &str, content: &[u8]) -> Signature {
        (self.sign)(&signed_text(self.ledger, domain, content))
    }
}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Signer").field(&self.number).finish()
    }
}
