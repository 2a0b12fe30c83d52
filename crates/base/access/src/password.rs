//! Password hashes in the formats of Mosquitto and nats-server.

use std::fmt;
use std::num::NonZeroU32;

use data_encoding::{BASE64, Encoding, Specification};
use ring::{digest, pbkdf2};

const MAX_SALT: usize = 64;

/// These bound the work that one login attempt can cause.
pub(crate) const MAX_ITERATIONS: u32 = 250_000;
pub(crate) const MAX_COST: u8 = 14;

/// For new hashes. A node hashes two passwords at a time, and all clients reconnect at once after a restart.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(2_000).expect("is not 0");

/// The bytes of bcrypt's result that its text holds.
const BCRYPT_BYTES: usize = 23;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scheme {
    /// `$6$SALT$HASH`: SHA-512 of password and salt.
    Sha512,
    /// `$7$ITERATIONS$SALT$HASH`: PBKDF2 with HMAC-SHA-512.
    Pbkdf2(NonZeroU32),
    /// `$2a$COST$SALTHASH`.
    Bcrypt(u8),
}

/// A salted hash: `$6$` or `$7$` as Mosquitto writes them, or bcrypt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PasswordHash {
    scheme: Scheme,
    salt: [u8; MAX_SALT],
    salt_len: u8,
    /// Padded with zeros.
    pub(crate) hash: [u8; 64],
}

impl PasswordHash {
    pub(crate) fn new(password: &str, seed: [u8; 32]) -> Self {
        let (salt, mut hash) = (&seed[..16], [0; 64]);
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA512, ITERATIONS, salt, password.as_bytes(), &mut hash);
        Self::from_parts(Scheme::Pbkdf2(ITERATIONS), salt, &hash).expect("salt and hash fit")
    }

    fn from_parts(scheme: Scheme, salt: &[u8], hash: &[u8]) -> Option<Self> {
        let mut all = Self { scheme, salt: [0; MAX_SALT], salt_len: salt.len() as u8, hash: [0; 64] };
        all.salt.get_mut(..salt.len())?.copy_from_slice(salt);
        all.hash.get_mut(..hash.len())?.copy_from_slice(hash);
        Some(all)
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (scheme, salt, hash) = match text.split('$').collect::<Vec<_>>()[..] {
            ["", "6", salt, hash] => (Scheme::Sha512, salt, hash),
            ["", "7", count, salt, hash] => {
                let count = count.parse().ok().filter(|count: &NonZeroU32| count.get() <= MAX_ITERATIONS)?;
                (Scheme::Pbkdf2(count), salt, hash)
            }
            _ => return None,
        };
        let hash = BASE64.decode(hash.as_bytes()).ok().filter(|hash| hash.len() == 64)?;
        Self::from_parts(scheme, &BASE64.decode(salt.as_bytes()).ok()?, &hash)
    }

    pub(crate) fn parse_bcrypt(text: &str) -> Option<Self> {
        let ["", "2a" | "2b" | "2x" | "2y", cost, rest] = text.split('$').collect::<Vec<_>>()[..] else { return None };
        let cost = cost.parse().ok().filter(|cost| (4..=MAX_COST).contains(cost))?;
        let (salt, hash) = rest.as_bytes().split_at_checked(22).filter(|(_, hash)| hash.len() == 31)?;
        let base64 = bcrypt_base64();
        Self::from_parts(Scheme::Bcrypt(cost), &base64.decode(salt).ok()?, &base64.decode(hash).ok()?)
    }

    pub(crate) fn is_bcrypt(&self) -> bool {
        matches!(self.scheme, Scheme::Bcrypt(_))
    }

    pub(crate) fn matches(&self, password: &str) -> bool {
        let (salt, password) = (self.salt(), password.as_bytes());
        match self.scheme {
            Scheme::Sha512 => digest::digest(&digest::SHA512, &[password, salt].concat()).as_ref() == self.hash,
            Scheme::Pbkdf2(count) => {
                pbkdf2::verify(pbkdf2::PBKDF2_HMAC_SHA512, count, salt, password, &self.hash).is_ok()
            }
            #[cfg(feature = "bcrypt")]
            Scheme::Bcrypt(cost) => {
                let key: Vec<_> = password.iter().copied().chain([0]).take(72).collect();
                let hash = salt.try_into().map(|salt| bcrypt::bcrypt(cost.into(), salt, &key));
                hash.is_ok_and(|hash| hash[..BCRYPT_BYTES] == self.hash[..BCRYPT_BYTES])
            }
            #[cfg(not(feature = "bcrypt"))]
            Scheme::Bcrypt(_) => false,
        }
    }

    fn salt(&self) -> &[u8] {
        &self.salt[..self.salt_len.into()]
    }
}

fn bcrypt_base64() -> Encoding {
    let mut specification = Specification::new();
    specification.symbols.extend(['.', '/'].into_iter().chain('A'..='Z').chain('a'..='z').chain('0'..='9'));
    specification.check_trailing_bits = false;
    specification.encoding().expect("64 different symbols")
}

impl fmt::Display for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (salt, hash) = (self.salt(), &self.hash);
        match self.scheme {
            Scheme::Sha512 => write!(f, "$6${}${}", BASE64.encode(salt), BASE64.encode(hash)),
            Scheme::Pbkdf2(count) => write!(f, "$7${count}${}${}", BASE64.encode(salt), BASE64.encode(hash)),
            Scheme::Bcrypt(cost) => {
                let base64 = bcrypt_base64();
                write!(f, "$2a${cost:02}${}{}", base64.encode(salt), base64.encode(&hash[..BCRYPT_BYTES]))
            }
        }
    }
}
