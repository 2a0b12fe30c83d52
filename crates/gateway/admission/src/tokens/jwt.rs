//! Reads tokens and keys, and checks one against the other. No I/O.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use serde_json::Value;
use sinew_access::{Claims, Provider, PublicKey, Refusal};
use sinew_wire::SecretLogin;

/// The algorithms that a token may name. Each fits one type of key, and none takes a shared secret.
const ALGORITHMS: [(&str, Algorithm); 9] = [
    ("RS256", Algorithm::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256)),
    ("RS384", Algorithm::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384)),
    ("RS512", Algorithm::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512)),
    ("PS256", Algorithm::Rsa(&signature::RSA_PSS_2048_8192_SHA256)),
    ("PS384", Algorithm::Rsa(&signature::RSA_PSS_2048_8192_SHA384)),
    ("PS512", Algorithm::Rsa(&signature::RSA_PSS_2048_8192_SHA512)),
    ("ES256", Algorithm::Ecdsa(&signature::ECDSA_P256_SHA256_FIXED)),
    ("ES384", Algorithm::Ecdsa(&signature::ECDSA_P384_SHA384_FIXED)),
    ("EdDSA", Algorithm::Ed25519),
];

/// How far the provider's clock may be ahead. A token is often used in the second in which it becomes valid.
const CLOCK_AHEAD_SECONDS: f64 = 60.0;

/// The most bytes of a token's claims, with the path repeated for each value.
const MAX_CLAIM_BYTES: usize = 256 << 10;

#[derive(Clone, Copy)]
pub(super) enum Algorithm {
    Rsa(&'static RsaParameters),
    Ecdsa(&'static dyn VerificationAlgorithm),
    Ed25519,
}

/// A JSON Web Token. Nothing in it is true until a [`Key`] has signed it.
pub(super) struct Token<'a> {
    header: Value,
    pub(super) claims: Value,
    signed: &'a str,
    signature: &'a str,
}

impl<'a> Token<'a> {
    /// `None` for any other password.
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        let (signed, signature) = text.trim().rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let object = |part: &str| serde_json::from_slice(&BASE64.decode(part).ok()?).ok().filter(Value::is_object);
        Some(Self { header: object(header)?, claims: object(claims)?, signed, signature })
    }

    pub(super) const fn check_size(&self) -> Result<(), Refusal> {
        let fits = self.signed.len() + ".".len() + self.signature.len() <= SecretLogin::MAX_BYTES;
        if fits {
            Ok(())
        } else {
            Err(Refusal::Token("has more than 15 KiB; have its issuer put fewer groups into it"))
        }
    }

    pub(super) fn is_for(&self, provider: &Provider) -> bool {
        let audience = provider.audience.as_str();
        match (&self.claims["aud"], &provider.audience_claim) {
            // With an `aud`, the same client has asked for a token for another service.
            (Value::Null, Some(claim)) => self.claims[claim] == audience,
            (Value::Array(audiences), _) => audiences.iter().any(|one| one == audience),
            (one, _) => one == audience,
        }
    }

    /// The text for [`Claims::new`].
    pub(super) fn encode_claims(&self) -> Result<String, Refusal> {
        let mut encoded = String::new();
        for (name, value) in self.claims.as_object().into_iter().flatten().filter(|(name, _)| self.is_verified(name)) {
            flatten(name, value, &mut encoded)?;
        }
        Ok(encoded)
    }

    pub(super) fn algorithm(&self) -> Result<Algorithm, Refusal> {
        if !self.header["crit"].is_null() {
            return Err(Refusal::Token("needs an extension that this node does not know"));
        }

        let known = ALGORITHMS.iter().find(|(name, _)| algorithm_in(&self.header) == Some(name));
        let algorithm = known.map(|(_, algorithm)| *algorithm);
        algorithm.ok_or(Refusal::Token("is not signed with RSA, P-256, P-384 or Ed25519"))
    }

    /// `now` is the time since 1970.
    pub(super) fn time_left(&self, now: Duration) -> Result<Duration, Refusal> {
        let now = now.as_secs_f64();
        let start = self.claims.get("nbf").map_or(Some(now), Value::as_f64);
        let start = start.ok_or(Refusal::Token("has an nbf that is not a number"))?;
        if start > now + CLOCK_AHEAD_SECONDS {
            return Err(Refusal::Token("is not valid yet; check the clocks"));
        }

        let end = self.claims["exp"].as_f64().ok_or(Refusal::Token("has no expiry time as a number"))?;
        Duration::try_from_secs_f64((end - now).min(u32::MAX.into())).map_err(|_| Refusal::Token("has expired"))
    }

    pub(super) fn user(&self, claim: &str) -> Result<&str, Refusal> {
        let user = self.claims[claim].as_str().filter(|user| !user.is_empty());
        let user = user.ok_or(Refusal::Token("lacks the claim that names its user as a string"))?;

        if !self.is_verified(claim) {
            return Err(Refusal::Token("names its user by an address or number that is not verified"));
        }
        Ok(user)
    }

    /// Anybody can enter another's address in a profile. Some providers write the flag as a string.
    fn is_verified(&self, claim: &str) -> bool {
        if !matches!(claim, "email" | "phone_number") {
            return true;
        }

        let flag = &self.claims[format!("{claim}_verified")];
        flag.as_bool() == Some(true) || flag == "true"
    }
}

fn flatten(path: &str, value: &Value, out: &mut String) -> Result<(), Refusal> {
    match value {
        Value::Null => {}
        Value::Object(fields) => {
            fields.iter().try_for_each(|(name, inner)| flatten(&format!("{path}.{name}"), inner, out))?
        }
        Value::Array(items) => items.iter().try_for_each(|item| flatten(path, item, out))?,
        Value::String(text) => Claims::encode(path, text, out),
        Value::Bool(_) | Value::Number(_) => Claims::encode(path, &value.to_string(), out),
    }

    if out.len() <= MAX_CLAIM_BYTES {
        Ok(())
    } else {
        Err(Refusal::Token("has more than 256 KiB of claims and their names"))
    }
}

fn algorithm_in(object: &Value) -> Option<&str> {
    object["alg"].as_str().map(|name| if name == "Ed25519" { "EdDSA" } else { name })
}

/// A public key of a provider.
pub(super) struct Key {
    /// Null for a key from the list.
    jwk: Value,
    key: KeyBytes,
}

enum KeyBytes {
    RsaDer(Vec<u8>),
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    /// An uncompressed point.
    Ecdsa(Vec<u8>),
    Ed25519(Vec<u8>),
}

impl Key {
    pub(super) fn listed(key: &PublicKey) -> Self {
        let key = match key {
            PublicKey::Rsa(bytes) => KeyBytes::RsaDer(bytes.to_vec()),
            PublicKey::Ecdsa(bytes) => KeyBytes::Ecdsa(bytes.to_vec()),
            PublicKey::Ed25519(bytes) => KeyBytes::Ed25519(bytes.to_vec()),
        };
        Self { jwk: Value::Null, key }
    }

    /// `None` for a key of another type or purpose, which a set may have among its others.
    pub(super) fn from_jwk(jwk: &Value) -> Option<Self> {
        let text = |field: &str| jwk[field].as_str().map(|text| text.trim_end_matches('='));
        let bytes = |field: &str| BASE64.decode(text(field)?).ok();

        // Java puts a zero byte in front of a modulus, with which ring would accept no signature.
        let number = |field: &str| Some(bytes(field)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<u8>>());

        // Keycloak has published coordinates in the same way, and without their own leading zeros.
        let point = |size: usize| {
            let padded = |field: &str| {
                let number = number(field)?;
                Some([vec![0; size.checked_sub(number.len())?], number].concat())
            };
            Some(KeyBytes::Ecdsa([vec![4], padded("x")?, padded("y")?].concat()))
        };

        let key = match (text("kty")?, text("crv")) {
            _ if text("use").is_some_and(|purpose| !matches!(purpose, "sig" | "jwt-svid")) => return None,
            ("RSA", _) => KeyBytes::Rsa(RsaPublicKeyComponents { n: number("n")?, e: number("e")? }),
            ("EC", Some("P-256")) => point(32)?,
            ("EC", Some("P-384")) => point(48)?,
            ("OKP", Some("Ed25519")) => KeyBytes::Ed25519(bytes("x")?),
            _ => return None,
        };
        Some(Self { jwk: jwk.clone(), key })
    }

    /// Whether two entries of a key set hold the same public key. Their other fields only describe it.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        ["kty", "crv", "n", "e", "x", "y"].iter().all(|field| self.jwk[field] == other.jwk[field])
    }

    pub(super) fn has_signed(&self, token: &Token<'_>) -> bool {
        let (Ok(algorithm), Ok(signature)) = (token.algorithm(), BASE64.decode(token.signature)) else { return false };
        let fits = (self.jwk["alg"].is_null() || algorithm_in(&self.jwk) == algorithm_in(&token.header))
            && self.jwk["kid"].as_str().zip(token.header["kid"].as_str()).is_none_or(|(own, named)| own == named);

        fits && self.key.verifies(algorithm, token.signed.as_bytes(), &signature)
    }
}

impl KeyBytes {
    fn verifies(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        let (algorithm, key): (&'static dyn VerificationAlgorithm, _) = match (self, algorithm) {
            (Self::Rsa(key), Algorithm::Rsa(padding)) => return key.verify(padding, message, signature).is_ok(),
            (Self::RsaDer(key), Algorithm::Rsa(padding)) => (padding, key),
            (Self::Ecdsa(key), Algorithm::Ecdsa(curve)) => (curve, key),
            (Self::Ed25519(key), Algorithm::Ed25519) => (&signature::ED25519, key),
            _ => return false,
        };
        UnparsedPublicKey::new(algorithm, key).verify(message, signature).is_ok()
    }
}

impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Key({})", self.jwk["kid"])
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_coordinate_may_have_too_few_or_too_many_leading_zeros() {
        let point = |x: &[u8], y: &[u8]| {
            let jwk = json!({"kty": "EC", "crv": "P-256", "x": BASE64.encode(x), "y": BASE64.encode(y)});
            if let KeyBytes::Ecdsa(point) = Key::from_jwk(&jwk)?.key { Some(point) } else { None }
        };

        let signed = [&[0][..], &[200; 32]].concat();
        assert_eq!(point(&[7; 31], &signed), Some([&[4, 0][..], &[7; 31], &[200; 32]].concat()));
        assert_eq!(point(&[7; 33], &signed), None);
    }
}
