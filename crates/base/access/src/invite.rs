//! Invites: secrets that issue certificates.

use std::str::FromStr;

use sinew_wire::PeerId;

use crate::certificate::Certificate;
use crate::crypto::{Hash, MAX_CODE_BYTES, SecretKey, decode_code, encode_code};
use crate::error::{Error, ensure, within};
use crate::head::Version;
use crate::realm::Realm;
use crate::text::{Name, Timestamp, is_word};

const PREFIX: &str = "sinew1";

/// Where the seed of an expiring invite has its date and its check. The 176 bits before them are random.
const DATE_AT: usize = 22;
const CHECK_AT: usize = 27;

/// A secret that issues certificates, with all that a new machine needs to find and trust the realm.
///
/// Written as `sinew1`, then base58 of these fields. Numbers are big-endian. Parsing ignores white space.
///
/// | bytes | field |
/// |---|---|
/// | 32 | seed of the invite's key |
/// | 32 | public recovery key |
/// | 4, 8 | number of the realm key, version of the list |
/// | any | the realm's name and the addresses, separated by spaces |
/// | 4 | start of the SHA-256 of `sinew1` and the bytes above |
#[derive(Debug, Clone)]
pub struct Invite {
    secret: SecretKey,
    realm: Realm,
    version: Version,
    addresses: Vec<String>,
}

impl Invite {
    /// An invite whose public key is in the list since `version`: see [`List::add_invite`](crate::List::add_invite).
    ///
    /// Fails if an address is malformed or the text would exceed 2,048 characters.
    pub fn new(secret: SecretKey, realm: Realm, version: Version, addresses: Vec<String>) -> Result<Self, Error> {
        for address in &addresses {
            ensure!(is_word(address, 512, "-_.:/[]%"), "{address:?} is not a host name or URL");
        }
        let invite = Self { secret, realm, version, addresses };
        within("characters in an invite with these addresses", invite.reveal().len(), MAX_CODE_BYTES)?;
        Ok(invite)
    }

    /// The key for an invite that expires. The date is part of the seed, so releases that do not know it read the invite too.
    pub fn expiring_key(mut seed: [u8; 32], until: Timestamp) -> SecretKey {
        seed[DATE_AT..CHECK_AT].copy_from_slice(&until.unix().to_be_bytes()[3..]);
        let check = Hash::of(&[b"sinew invite until 1\n", &seed[..CHECK_AT]]);
        seed[CHECK_AT..].copy_from_slice(&check.0[..32 - CHECK_AT]);
        SecretKey::from_seed(seed)
    }

    /// The date of its [key](Self::expiring_key), if that has one. Informational: nodes go by the invite's line.
    pub fn until(&self) -> Option<Timestamp> {
        let seed = self.secret.seed();
        let seconds = seed[DATE_AT..CHECK_AT].iter().fold(0, |seconds, byte| (seconds << 8) | u64::from(*byte));

        let until = Timestamp::from_unix(seconds);
        (Self::expiring_key(*seed, until).seed() == seed).then_some(until)
    }

    /// The public key, which the invite's line holds.
    pub fn key(&self) -> PeerId {
        self.secret.public()
    }

    /// The realm to trust.
    pub fn realm(&self) -> &Realm {
        &self.realm
    }

    /// The oldest list that the new machine may accept.
    pub fn version(&self) -> Version {
        self.version
    }

    /// Addresses of the realm's nodes.
    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// Issues a certificate.
    pub fn certify(&self, name: Name, key: PeerId, until: Option<Timestamp>) -> Certificate {
        Certificate::sign(&self.realm, &self.secret, name, key, until)
    }

    /// The secret text.
    pub fn reveal(&self) -> String {
        let mut bytes = [*self.secret.seed(), *self.realm.root().public_key()].concat();
        bytes.extend(self.version.signer.to_be_bytes());
        bytes.extend(self.version.list.to_be_bytes());
        bytes.extend(self.realm.name().bytes());
        bytes.extend(self.addresses.iter().flat_map(|address| " ".bytes().chain(address.bytes())));
        encode_code(PREFIX, &bytes)
    }
}

impl FromStr for Invite {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let parse = || {
            let bytes = decode_code(PREFIX, text)?;
            let (seed, rest) = bytes.split_first_chunk()?;
            let (root, rest) = rest.split_first_chunk()?;
            let (signer, rest) = rest.split_first_chunk()?;
            let (list, rest) = rest.split_first_chunk()?;
            let mut words = str::from_utf8(rest).ok()?.split(' ');
            let realm = Realm::new(words.next()?, PeerId::from_public_key(*root)).ok()?;
            let version = Version { signer: u32::from_be_bytes(*signer), list: u64::from_be_bytes(*list) };
            Self::new(SecretKey::from_seed(*seed), realm, version, words.map(str::to_owned).collect()).ok()
        };
        parse().ok_or(Error::Damaged("invite"))
    }
}
