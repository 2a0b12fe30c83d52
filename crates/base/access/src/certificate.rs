//! Certificates, for nodes and clients without a line.

use std::fmt;
use std::str::FromStr;

use sinew_wire::PeerId;

use crate::crypto::{SecretKey, Signature};
use crate::error::Error;
use crate::realm::Realm;
use crate::refusal::Refusal;
use crate::text::{Name, Timestamp, exactly};

/// An invite's signed statement that a key has a name. It is public. Parsing does not verify it; admission does.
///
/// Written as `NAME KEY [UNTIL] by INVITE-KEY SIGNATURE`. The invite's key signs
/// `sinew certificate 1 RECOVERY-KEY\nNAME KEY [UNTIL]`.
///
/// The invite's line decides whether the holder is a node or a client. A client's name must start with the invite's
/// name and `-`. A node's name is only a label.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    /// The holder's name.
    pub name: Name,
    /// The holder's key.
    pub key: PeerId,
    /// When the certificate expires, if ever.
    pub until: Option<Timestamp>,
    /// The public key of the invite.
    pub issuer: PeerId,
    signature: Signature,
}

fn claim(name: &Name, key: PeerId, until: Option<Timestamp>) -> String {
    until.map_or_else(|| format!("{name} {key}"), |until| format!("{name} {key} {until}"))
}

fn signed_text(realm: &Realm, claim: &str) -> String {
    format!("sinew certificate 1 {}\n{claim}", realm.root())
}

impl Certificate {
    pub(crate) fn sign(realm: &Realm, issuer: &SecretKey, name: Name, key: PeerId, until: Option<Timestamp>) -> Self {
        let signature = issuer.sign(&signed_text(realm, &claim(&name, key, until)));
        Self { name, key, until, issuer: issuer.public(), signature }
    }

    /// Checks holder, signature and dates. The caller checks that the issuer is an invite of the right scope.
    pub(crate) fn check(
        &self,
        realm: &Realm,
        holder: PeerId,
        invite_until: Option<Timestamp>,
        now: Timestamp,
    ) -> Result<(), Refusal> {
        if self.key != holder {
            return Err(Refusal::Certificate("is for another key"));
        }
        if !self.signature.is_valid(self.issuer, signed_text(realm, &claim(&self.name, self.key, self.until))) {
            return Err(Refusal::Certificate("was changed, or belongs to another realm"));
        }
        self.check_dates(invite_until, now)
    }

    pub(crate) fn check_dates(&self, invite_until: Option<Timestamp>, now: Timestamp) -> Result<(), Refusal> {
        match (self.until, invite_until) {
            (Some(until), _) if until <= now => Err(Refusal::CertificateExpired(until)),
            (_, Some(until)) if until <= now => Err(Refusal::InviteExpired(until)),
            _ => Ok(()),
        }
    }
}

impl FromStr for Certificate {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let parse = || {
            let mut words = text.trim_start_matches('\u{feff}').split_whitespace().peekable();
            let (name, key) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
            let until = words.next_if(|word| *word != "by").map(str::parse).transpose().ok()?;
            let ["by", issuer, signature] = exactly(words)? else { return None };
            Some(Self { name, key, until, issuer: issuer.parse().ok()?, signature: Signature::parse(signature)? })
        };
        parse().ok_or(Error::Damaged("certificate"))
    }
}

impl fmt::Display for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} by {} {}", claim(&self.name, self.key, self.until), self.issuer, self.signature)
    }
}
