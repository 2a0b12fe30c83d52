//! Conversion between Sinew's peer ids and libp2p's, which hold the same key.

use libp2p::PeerId as Libp2pId;
use sinew_wire::PeerId;

/// identity multihash (0x00) of 36 bytes (0x24): protobuf field 1 = Ed25519 (1), field 2 = 32 bytes.
const PREFIX: [u8; 6] = [0x00, 0x24, 0x08, 0x01, 0x12, 0x20];

/// Returns `None` unless the peer has an Ed25519 key.
pub(crate) fn from_libp2p(peer: &Libp2pId) -> Option<PeerId> {
    let bytes = peer.to_bytes();
    let key: [u8; 32] = bytes.strip_prefix(&PREFIX)?.try_into().ok()?;
    Some(PeerId::from_public_key(key))
}

pub(crate) fn to_libp2p(peer: &PeerId) -> Libp2pId {
    let mut bytes = [0; PREFIX.len() + 32];
    bytes[..PREFIX.len()].copy_from_slice(&PREFIX);
    bytes[PREFIX.len()..].copy_from_slice(peer.public_key());
    Libp2pId::from_bytes(&bytes).expect("an identity multihash of 36 bytes is a peer id")
}

#[cfg(test)]
mod tests {
    use sinew_link::Identity;

    use super::*;

    #[test]
    fn round_trip() {
        let identity = Identity::generate();
        let peer = identity.peer_id();
        assert_eq!(from_libp2p(&to_libp2p(&peer)), Some(peer));
        assert_eq!(to_libp2p(&peer), identity.keypair().public().to_peer_id());
        assert_eq!(to_libp2p(&peer).to_string(), peer.to_string());
    }

    #[test]
    fn other_keys_are_refused() {
        // The hash of a key that is too long to be its own id, as RSA keys are.
        let hashed: Libp2pId = "QmYyQSo1c1Ym7orWxLYvCrM2EmxFTANf8wXmmE7DWjhx5N".parse().unwrap();
        assert_eq!(from_libp2p(&hashed), None);
    }
}
