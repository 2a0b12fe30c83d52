//! The signature file, `access.sig`.

use std::fmt;

use sinew_wire::PeerId;

use crate::MAX_HEAD_BYTES;
use crate::crypto::{Hash, Signature};
use crate::error::{Error, within};
use crate::realm::{Realm, RealmKey, Signer};
use crate::text::{Timestamp, exactly, lines, printable};

pub(crate) const FORMAT: &str = "sinew access list 1";
const MAX_ANCESTORS: usize = 16;

/// Orders lists. Any list of a newer realm key is greater than all lists of an older one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    /// The number of the realm key.
    pub signer: u32,
    /// The list's `version`.
    pub list: u64,
}

impl Version {
    /// The list of `sinew realm new`, which is written before any node has run.
    pub const FIRST: Self = Self { signer: 1, list: 1 };

    /// Stands for the version of a backup that has not arrived yet. No list is as new.
    pub const UNKNOWN: Self = Self { signer: u32::MAX, list: u64::MAX };
}

/// Who signed a list, when and why. The signer states these itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    /// Signing keeps 64 bytes and replaces spaces with `_`.
    pub author: String,
    /// A node whose clock is behind this time uses it in place of its clock.
    pub at: Timestamp,
    /// Signing keeps 256 bytes.
    pub action: String,
}

impl Note {
    /// For example `anna@laptop`, the current time and `revoke thermostat`.
    pub fn new(author: &str, at: Timestamp, action: &str) -> Self {
        Self { author: author.to_owned(), at, action: action.to_owned() }
    }
}

/// A verified `access.sig`.
///
/// ```text
/// sinew access list 1
/// realm NAME RECOVERY-KEY
/// signer NUMBER REALM-KEY SIGNATURE
/// list VERSION LINES HASH after HASH HASH ...
/// by AUTHOR DATE ACTION
/// signature SIGNATURE
/// ```
///
/// Keys are peer ids, signatures are Ed25519 in base58, hashes are SHA-256 in hex.
///
/// - `signer`: the recovery key signs `sinew signer 1\nNAME RECOVERY-KEY NUMBER REALM-KEY`.
/// - `list`: the RFC 6962 tree hash of the list's lines without their endings, then those of up to 16 earlier
///   versions, newest first.
/// - `signature`: the realm key signs the five lines above, each ending in LF.
#[derive(Debug, Clone)]
pub struct Head {
    pub(crate) signer: Signer,
    pub(crate) lines: usize,
    pub(crate) root: Hash,
    version: u64,
    ancestors: Vec<Hash>,
    note: Note,
    /// The signed lines, as received.
    body: String,
    signature: Signature,
}

impl Head {
    /// Parses `text` and checks both signatures against `realm`.
    pub fn verify(realm: &Realm, text: &str) -> Result<Self, Error> {
        within("bytes of access.sig", text.len(), MAX_HEAD_BYTES)?;
        let head = Self::parse(text).ok_or(Error::Damaged("file access.sig"))?;
        let valid = head.signer.is_valid(realm) && head.signature.is_valid(head.signer.key, &head.body);
        valid.then_some(head).ok_or(Error::NotAuthentic("file access.sig"))
    }

    fn parse(text: &str) -> Option<Self> {
        let [FORMAT, realm, signer, list, by, signature] = exactly(lines(text.trim_end()))? else { return None };
        let (own, ancestors) = list.strip_prefix("list ")?.split_once(" after")?;
        let [version, count, root] = exactly(own.split(' '))?;
        let mut note = by.strip_prefix("by ")?.splitn(3, ' ');
        // A stolen key must not send escape sequences to the terminal of the operator who reviews its changes.
        let (author, at) = (printable(note.next()?, 64), note.next()?.parse().ok()?);
        Some(Self {
            signer: Signer::parse(realm, signer)?,
            lines: count.parse().ok()?,
            root: Hash::parse(root)?,
            version: version.parse().ok()?,
            ancestors: ancestors.split_whitespace().map(Hash::parse).collect::<Option<_>>()?,
            note: Note { author, at, action: printable(note.next().unwrap_or_default(), 256) },
            body: format!("{FORMAT}\n{realm}\n{signer}\n{list}\n{by}\n"),
            signature: Signature::parse(signature.strip_prefix("signature ")?)?,
        })
    }

    /// The text of a new `access.sig`.
    pub(crate) fn sign(
        key: &RealmKey,
        version: u64,
        lines: usize,
        root: Hash,
        after: Option<&Self>,
        note: &Note,
    ) -> String {
        let ancestors = after.into_iter().flat_map(|head| [&head.root].into_iter().chain(&head.ancestors));
        let ancestors = Hash::join(&ancestors.copied().take(MAX_ANCESTORS).collect::<Vec<_>>());
        let author = printable(&note.author, 64).replace(' ', "_");
        let by = format!("by {author} {} {}", note.at, printable(&note.action, 256));
        let body =
            format!("{FORMAT}\n{}\nlist {version} {lines} {root} after{ancestors}\n{}\n", key.signer, by.trim_end());
        format!("{body}signature {}\n", key.secret().sign(&body))
    }

    /// The version of the list.
    pub fn version(&self) -> Version {
        Version { signer: self.signer.number, list: self.version }
    }

    /// The public realm key that signed the list.
    pub fn signer(&self) -> PeerId {
        self.signer.key
    }

    /// The realm that the list is for.
    pub fn realm(&self) -> &Realm {
        &self.signer.realm
    }

    /// The start of the list's hash, which tells two lists with the same version apart.
    pub fn id(&self) -> String {
        format!("{:.12}", self.root.to_string())
    }

    /// Who signed the list, when and why.
    pub fn note(&self) -> &Note {
        &self.note
    }

    /// Whether `other` is this list or one of its last 16 ancestors. If not, the changes of `other` may be lost;
    /// [`List::merge`](crate::List::merge) restores them.
    pub fn includes(&self, other: &Self) -> bool {
        self.root == other.root || self.ancestors.contains(&other.root)
    }

    /// The higher rank wins. The hash excludes the signature, so two signatures of the same text have the same rank.
    pub(crate) fn rank(&self) -> (Version, Hash) {
        (self.version(), Hash::of(&[self.body.as_bytes()]))
    }

    /// The time that expiry dates are compared with: the later of `clock` and the time of signing.
    pub fn time(&self, clock: Timestamp) -> Timestamp {
        clock.max(self.note.at)
    }
}

impl fmt::Display for Head {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}signature {}", self.body, self.signature)
    }
}
