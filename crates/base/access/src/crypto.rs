//! Ed25519, SHA-256 and their text forms.
//!
//! Each signed text starts with a line that names its format, so a signature is valid for one purpose only.

use std::fmt;

use data_encoding::HEXLOWER_PERMISSIVE as HEX;
use ring::digest::{Context, SHA256};
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use sinew_wire::PeerId;

/// An Ed25519 private key. `Debug` shows only the public key.
#[derive(Clone)]
pub struct SecretKey([u8; 32]);

impl SecretKey {
    /// The key with this seed.
    pub fn from_seed(seed: [u8; 32]) -> Self {
        Self(seed)
    }

    /// The secret seed.
    pub fn seed(&self) -> &[u8; 32] {
        &self.0
    }

    /// The public key.
    pub fn public(&self) -> PeerId {
        PeerId::from_public_key(self.pair().public_key().as_ref().try_into().expect("a public key has 32 bytes"))
    }

    pub(crate) fn sign(&self, text: &str) -> Signature {
        Signature(self.pair().sign(text.as_bytes()).as_ref().try_into().expect("a signature has 64 bytes"))
    }

    fn pair(&self) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&self.0).expect("any 32 bytes are a seed")
    }
}

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretKey(for {})", self.public())
    }
}

/// An Ed25519 signature, written in base58.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Signature(pub(crate) [u8; 64]);

impl Signature {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut bytes = [0; 64];
        (bs58::decode(text).onto(&mut bytes) == Ok(64)).then_some(Self(bytes))
    }

    pub(crate) fn is_valid(&self, key: PeerId, message: impl AsRef<[u8]>) -> bool {
        UnparsedPublicKey::new(&ED25519, key.public_key()).verify(message.as_ref(), &self.0).is_ok()
    }
}

impl fmt::Display for Signature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&bs58::encode(self.0).into_string())
    }
}

/// A SHA-256 hash, written in hex.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Hash(pub(crate) [u8; 32]);

impl Hash {
    /// The hash of the concatenated parts.
    pub(crate) fn of(parts: &[&[u8]]) -> Self {
        let mut context = Context::new(&SHA256);
        parts.iter().for_each(|part| context.update(part));
        Self(context.finish().as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        HEX.decode(text.as_bytes()).ok()?.try_into().ok().map(Self)
    }

    /// The hashes, each preceded by a space.
    pub(crate) fn join(hashes: &[Self]) -> String {
        hashes.iter().map(|hash| format!(" {hash}")).collect()
    }
}

impl fmt::Display for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEX.encode(&self.0))
    }
}

/// Bounds the decoding of base58, which takes quadratic time.
pub(crate) const MAX_CODE_BYTES: usize = 2048;

/// A text for people to copy: `prefix`, then base58 of `payload` and a checksum.
pub(crate) fn encode_code(prefix: &str, payload: &[u8]) -> String {
    let checksum = Hash::of(&[prefix.as_bytes(), payload]);
    format!("{prefix}{}", bs58::encode([payload, &checksum.0[..4]].concat()).into_string())
}

/// The payload of a code. Ignores the white space and byte order mark that mail programs and editors add.
pub(crate) fn decode_code(prefix: &str, text: &str) -> Option<Vec<u8>> {
    let code: String = text.chars().filter(|c| !c.is_whitespace() && *c != '\u{feff}').collect();
    let digits = code.strip_prefix(prefix).filter(|_| code.len() <= MAX_CODE_BYTES)?;
    let bytes = bs58::decode(digits).into_vec().ok()?;
    let (payload, checksum) = bytes.split_last_chunk::<4>()?;
    Hash::of(&[prefix.as_bytes(), payload]).0.starts_with(checksum).then(|| payload.to_vec())
}
