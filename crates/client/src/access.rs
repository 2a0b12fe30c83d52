//! The client's side of access control: it checks the node's proof and presents its own certificate.

use std::time::SystemTime;

use parking_lot::Mutex;
use sinew_access::{Certificate, Error, NodeVerifier, Realm, RealmPin, Timestamp, Version};
use sinew_link::RealmProfile;
use sinew_wire::PeerId;

use crate::error::messages::ConnectError;
use crate::login::Credentials;

/// What a node has to prove.
#[derive(Debug)]
pub(crate) struct Trust {
    pub(crate) realm: Option<TrustedRealm>,
    /// Unless this is empty, the node has one of these keys.
    pub(crate) nodes: Vec<PeerId>,
}

impl Trust {
    /// Fails if a password or token could go to any server that answers.
    pub(crate) fn new(profile: Option<&RealmProfile>, credentials: &Credentials) -> Result<Self, ConnectError> {
        let realm = profile.map(TrustedRealm::new).transpose();
        let realm = realm.map_err(|error| ConnectError::Identity(error.to_string()))?;

        let Some(pin) = &credentials.pin else {
            if realm.is_none() && credentials.login.is_some() {
                let text = "a password or token needs a pin, so that no impostor gets it: `sinew realm pin` prints one";
                return Err(ConnectError::Login(text.to_owned()));
            }
            return Ok(Self { realm, nodes: Vec::new() });
        };
        if let Ok(nodes) = pin.split(',').map(|key| key.trim().parse::<PeerId>()).collect() {
            return Ok(Self { realm, nodes });
        }

        let pin = pin.trim().parse::<RealmPin>().map_err(|error| ConnectError::Login(error.to_string()))?;
        let pinned = TrustedRealm {
            name: pin.realm.name().to_owned(),
            certificate: realm.and_then(|realm| realm.certificate),
            verifier: Mutex::new(NodeVerifier::new(pin.realm, pin.oldest)),
        };
        Ok(Self { realm: Some(pinned), nodes: Vec::new() })
    }

    /// Whether a node has to prove anything.
    pub(crate) const fn verifies_nodes(&self) -> bool {
        self.realm.is_some() || !self.nodes.is_empty()
    }
}

/// The realm of an identity file or pin. It outlives reconnects, because the verifier remembers the newest list.
#[derive(Debug)]
pub(crate) struct TrustedRealm {
    pub(crate) name: String,
    pub(crate) certificate: Option<String>,
    verifier: Mutex<NodeVerifier>,
}

impl TrustedRealm {
    fn new(profile: &RealmProfile) -> Result<Self, Error> {
        let realm: Realm = profile.realm.parse()?;
        let certificate = profile.certificate.as_deref().map(str::parse::<Certificate>).transpose()?;
        let (signer, list) = profile.oldest;
        Ok(Self {
            name: realm.name().to_owned(),
            certificate: certificate.as_ref().map(Certificate::to_string),
            verifier: Mutex::new(NodeVerifier::new(realm, Version { signer, list })),
        })
    }

    /// Checks that `node`, the key at the other end of the link, belongs to the realm.
    pub(crate) fn verify(&self, node: PeerId, proof: &str, certificate: Option<&str>) -> Result<(), Error> {
        let certificate = certificate.map(str::parse).transpose()?;
        let now = Timestamp::from_unix(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs());
        self.verifier.lock().verify(node, proof, certificate.as_ref(), now)
    }
}
