//! The client's side of access control: it checks the node's proof and presents its own certificate.

use std::time::SystemTime;

use parking_lot::Mutex;
use sinew_access::{Certificate, Error, NodeVerifier, Realm, Timestamp, Version};
use sinew_link::RealmProfile;
use sinew_wire::PeerId;

/// The realm that an identity file names. It outlives reconnects, because the verifier remembers the newest list.
#[derive(Debug)]
pub(crate) struct TrustedRealm {
    pub(crate) name: String,
    pub(crate) certificate: Option<String>,
    verifier: Mutex<NodeVerifier>,
}

impl TrustedRealm {
    pub(crate) fn new(profile: &RealmProfile) -> Result<Self, Error> {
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
