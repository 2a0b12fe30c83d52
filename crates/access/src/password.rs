//! Password hashes in the formats of Mosquitto's password file.

use std::fmt;
use std::num::NonZeroU32;

use data_encoding::BASE64;
use ring::{digest, pbkdf2};

const MAX_SALT: usize = 64;

/// Bounds the work that one login attempt can cause.
pub(crate) const MAX_ITERATIONS: u32 = 250_000;

/// `$7$ITERATIONS$SALT$HASH` (PBKDF2 with HMAC-SHA-512) or `$6$SALT$HASH` (SHA-512 of password and salt), in base64.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PasswordHash {
    /// `None` for `$6$`.
    iterations: Option<NonZeroU32>,
    salt: [u8; MAX_SALT],
    salt_len: u8,
    pub(crate) hash: [u8; 64],
}

impl PasswordHash {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (iterations, salt, hash) = match text.split('$').collect::<Vec<_>>()[..] {
            ["", "6", salt, hash] => (None, salt, hash),
            ["", "7", count, salt, hash] => {
                (Some(count.parse().ok().filter(|count: &NonZeroU32| count.get() <= MAX_ITERATIONS)?), salt, hash)
            }
            _ => return None,
        };
        let (given, hash) = (BASE64.decode(salt.as_bytes()).ok()?, BASE64.decode(hash.as_bytes()).ok()?);
        let mut salt = [0; MAX_SALT];
        salt.get_mut(..given.len())?.copy_from_slice(&given);
        Some(Self { iterations, salt, salt_len: given.len() as u8, hash: hash.try_into().ok()? })
    }

    pub(crate) fn matches(&self, password: &str) -> bool {
        let (salt, password) = (self.salt(), password.as_bytes());
        match self.iterations {
            Some(count) => pbkdf2::verify(pbkdf2::PBKDF2_HMAC_SHA512, count, salt, password, &self.hash).is_ok(),
            None => digest::digest(&digest::SHA512, &[password, salt].concat()).as_ref() == self.hash,
        }
    }

    fn salt(&self) -> &[u8] {
        &self.salt[..self.salt_len.into()]
    }
}

impl fmt::Display for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = self.iterations.map_or_else(|| "6".to_owned(), |count| format!("7${count}"));
        write!(f, "${scheme}${}${}", BASE64.encode(self.salt()), BASE64.encode(&self.hash))
    }
}
