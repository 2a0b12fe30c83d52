//! The chain of trust: the recovery key signs the realm key, which signs lists.

use std::fmt;
use std::str::FromStr;

use sinew_wire::{MAX_REALM, PeerId};

use crate::crypto::{SecretKey, Signature, decode_code, encode_code};
use crate::error::{Error, ensure};
use crate::text::{exactly, is_word, lines};

/// What nodes and clients trust: a realm's name and its public recovery key. Written as `plant 12D3KooW...`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Realm {
    name: String,
    root: PeerId,
}

impl Realm {
    pub(crate) fn new(name: &str, root: PeerId) -> Result<Self, Error> {
        ensure!(
            is_word(name, MAX_REALM, "-_."),
            "a realm's name has 1 to {MAX_REALM} letters, digits, '-', '_' or '.'"
        );
        Ok(Self { name: name.to_owned(), root })
    }

    /// The realm's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The public recovery key. It stays the same when the realm key is replaced.
    pub fn root(&self) -> PeerId {
        self.root
    }
}

impl FromStr for Realm {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let [name, root] = exactly(text.split_whitespace()).ok_or(Error::Damaged("realm line"))?;
        Self::new(name, root.parse().map_err(|_| Error::Damaged("realm line"))?)
    }
}

impl fmt::Display for Realm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.name, self.root)
    }
}

/// The `realm` and `signer` lines: a public realm key and its number, signed by the recovery key.
#[derive(Debug, Clone)]
pub(crate) struct Signer {
    pub(crate) realm: Realm,
    pub(crate) number: u32,
    pub(crate) key: PeerId,
    signature: Signature,
}

impl Signer {
    fn signed_text(realm: &Realm, number: u32, key: PeerId) -> String {
        format!("sinew signer 1\n{realm} {number} {key}")
    }

    pub(crate) fn parse(realm: &str, signer: &str) -> Option<Self> {
        let [number, key, signature] = exactly(signer.strip_prefix("signer ")?.split_whitespace())?;
        Some(Self {
            realm: realm.strip_prefix("realm ")?.parse().ok()?,
            number: number.parse().ok()?,
            key: key.parse().ok()?,
            signature: Signature::parse(signature)?,
        })
    }

    pub(crate) fn is_valid(&self, realm: &Realm) -> bool {
        self.realm == *realm && self.signature.is_valid(realm.root, Self::signed_text(realm, self.number, self.key))
    }
}

impl fmt::Display for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "realm {}\nsigner {} {} {}", self.realm, self.number, self.key, self.signature)
    }
}

/// The secret that issues realm keys. The operator keeps it offline.
///
/// Written as `sinew-recovery1`, then base58 of the seed and a checksum: the first four bytes of the SHA-256 of prefix
/// and seed. Parsing ignores white space.
#[derive(Debug, Clone)]
pub struct RecoveryCode(SecretKey);

impl RecoveryCode {
    const PREFIX: &str = "sinew-recovery1";

    /// The code of a new realm.
    pub fn from_seed(seed: [u8; 32]) -> Self {
        Self(SecretKey::from_seed(seed))
    }

    /// Issues a realm key. `number` is 1 for a new realm. To replace a key, it must exceed every number issued before.
    pub fn realm_key(&self, realm: &str, number: u32, seed: [u8; 32]) -> Result<RealmKey, Error> {
        ensure!(seed != *self.0.seed(), "the realm key and the recovery code need different seeds");
        let (realm, secret) = (Realm::new(realm, self.0.public())?, SecretKey::from_seed(seed));
        let key = secret.public();
        let signature = self.0.sign(&Signer::signed_text(&realm, number, key));
        Ok(RealmKey { signer: Signer { realm, number, key, signature }, secret })
    }

    /// The key to connect with, to read the list when the realm key is lost.
    pub fn secret(&self) -> &SecretKey {
        &self.0
    }

    /// The secret text. There is no `Display`, so that it cannot be logged by accident.
    pub fn reveal(&self) -> String {
        encode_code(Self::PREFIX, self.0.seed())
    }
}

impl FromStr for RecoveryCode {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        decode_key(Self::PREFIX, text).map(Self).ok_or(Error::Damaged("recovery code"))
    }
}

/// The operator's key. It signs lists, and a client that connects with it may do everything.
///
/// Its file has the `realm` and `signer` lines of [`access.sig`](crate::Head), then the seed, encoded like a
/// [`RecoveryCode`] with the prefix `sinew-key1`.
#[derive(Debug, Clone)]
pub struct RealmKey {
    pub(crate) signer: Signer,
    secret: SecretKey,
}

impl RealmKey {
    const PREFIX: &str = "sinew-key1";

    /// The realm that the key signs for.
    pub fn realm(&self) -> &Realm {
        &self.signer.realm
    }

    /// The key to connect with.
    pub fn secret(&self) -> &SecretKey {
        &self.secret
    }

    /// The secret text of the key file.
    pub fn reveal(&self) -> String {
        format!("{}\n{}\n", self.signer, encode_code(Self::PREFIX, self.secret.seed()))
    }
}

impl FromStr for RealmKey {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let parse = || {
            let [realm, signer, secret] = exactly(lines(text.trim()).map(str::trim))?;
            let (signer, secret) = (Signer::parse(realm, signer)?, decode_key(Self::PREFIX, secret)?);
            (signer.key == secret.public() && signer.is_valid(&signer.realm)).then_some(Self { signer, secret })
        };
        parse().ok_or(Error::Damaged("realm key"))
    }
}

fn decode_key(prefix: &str, text: &str) -> Option<SecretKey> {
    decode_code(prefix, text)?.try_into().ok().map(SecretKey::from_seed)
}
