//! A client's check that a node belongs to the realm.

use std::collections::VecDeque;
use std::fmt;
use std::str::FromStr;

use sinew_wire::PeerId;

use crate::certificate::Certificate;
use crate::entry::{Entry, InviteScope};
use crate::error::{Error, invalid};
use crate::head::{Head, Version};
use crate::realm::Realm;
use crate::refusal::Refusal;
use crate::signed::LineProof;
use crate::text::{Timestamp, exactly};

/// How long a replaced list still counts, so that a node which is slightly behind is not refused.
const GRACE_SECONDS: u64 = 60;
/// With more new versions than this within the grace period, the period of the oldest ends early.
const MAX_RECENT: usize = 64;

/// What a client without an identity file needs to recognize a realm: `NAME:RECOVERY-KEY:SIGNER:VERSION`. No secret.
#[derive(Debug, Clone)]
pub struct RealmPin {
    /// The realm.
    pub realm: Realm,
    /// The oldest list that a node may use as proof, so that a node which was revoked earlier has none.
    pub oldest: Version,
}

impl RealmPin {
    /// The pin for this list and all later ones.
    pub fn of(head: &Head) -> Self {
        Self { realm: head.signer.realm.clone(), oldest: head.version() }
    }
}

impl FromStr for RealmPin {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let pin = exactly(text.split(':')).and_then(|[name, root, signer, list]| {
            let realm = Realm::new(name, root.parse().ok()?).ok()?;
            Some(Self { realm, oldest: Version { signer: signer.parse().ok()?, list: list.parse().ok()? } })
        });
        pin.ok_or_else(|| invalid!("a pin is the output of `sinew realm pin`, or the keys of nodes"))
    }
}

impl fmt::Display for RealmPin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}:{}", self.realm.name(), self.realm.root(), self.oldest.signer, self.oldest.list)
    }
}

/// Checks nodes for a client. Keep it across reconnects.
///
/// A revoked node can still prove its line in an old list. The verifier refuses that list from one minute after it
/// first sees a higher [`Version`].
#[derive(Debug, Clone)]
pub struct NodeVerifier {
    realm: Realm,
    oldest: Version,
    /// Higher versions in ascending order, and when each was first seen.
    recent: VecDeque<(Version, Timestamp)>,
}

impl NodeVerifier {
    /// A verifier that accepts no list before `oldest`.
    pub fn new(realm: Realm, oldest: Version) -> Self {
        Self { realm, oldest, recent: VecDeque::new() }
    }

    /// Checks the key that the link has proven. `proof` is the [`LineProof`] of the node's line or, with a
    /// certificate, of its invite's line.
    ///
    /// An expired invite proves nothing: its holder can sign a certificate at any time. A node that joined in time
    /// needs its own line by then.
    pub fn verify(
        &mut self,
        node: PeerId,
        proof: &str,
        certificate: Option<&Certificate>,
        clock: Timestamp,
    ) -> Result<(), Error> {
        let proof = LineProof::verify(&self.realm, proof)?;
        self.observe(proof.head().version(), clock);
        if proof.head().version() < self.oldest {
            return Err(Error::Outdated);
        }
        let result = match (proof.entry(), certificate) {
            (Entry::Node(_, key), _) if *key == node => Ok(()),
            (Entry::Invite(_, key, InviteScope::Nodes, until), Some(certificate)) if *key == certificate.issuer => {
                match certificate.check(&self.realm, node, *until, proof.head().time(clock)) {
                    Err(Refusal::InviteExpired(until)) => Err(Refusal::Unconfirmed(until)),
                    checked => checked,
                }
            }
            _ => Err(Refusal::UnknownNode),
        };
        result.map_err(|refusal| invalid!("{node} cannot prove that it is a node of {}: {refusal}", self.realm.name()))
    }

    fn observe(&mut self, version: Version, clock: Timestamp) {
        if version > self.recent.back().map_or(self.oldest, |(newest, _)| *newest) {
            self.recent.push_back((version, clock));
        }
        // `abs_diff`: a clock that jumps far back ends the grace period instead of extending it.
        while let Some(&(version, seen)) = self.recent.front()
            && (clock.unix().abs_diff(seen.unix()) > GRACE_SECONDS || self.recent.len() > MAX_RECENT)
        {
            self.oldest = version;
            self.recent.pop_front();
        }
    }
}
