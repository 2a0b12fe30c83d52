//! The certificate rules of the libp2p TLS specification. `tests/link/handshake.rs` has the rules for the handshake.

use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::verifier::authenticate;

fn at(seconds: u64) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(seconds))
}

fn check(der: &[u8]) -> Result<PeerId, Rejection> {
    authenticate(der, UnixTime::now())
}

/// The parts of a valid certificate, for a test to change.
struct Draft {
    identity: Identity,
    key: KeyPair,
    params: CertificateParams,
}

impl Draft {
    fn new() -> Self {
        Self::with_algorithm(&rcgen::PKCS_ECDSA_P256_SHA256)
    }

    fn with_algorithm(algorithm: &'static rcgen::SignatureAlgorithm) -> Self {
        let key = KeyPair::generate_for(algorithm).unwrap();
        let mut draft = Self { identity: Identity::generate(), key, params: CertificateParams::default() };
        draft.set_peer_signature(draft.identity.sign(&draft.message()));
        draft
    }

    fn message(&self) -> Vec<u8> {
        [SIGNING_PREFIX, &self.key.public_key_der()].concat()
    }

    fn set_peer_signature(&mut self, signature: [u8; 64]) {
        self.params.custom_extensions =
            vec![extension(&self.identity.keypair().public().encode_protobuf(), &signature)];
    }

    fn der(&self) -> Vec<u8> {
        self.params.clone().self_signed(&self.key).unwrap().der().to_vec()
    }
}

fn sequence(elements: &[&[u8]]) -> Vec<u8> {
    AnyRef::new(Tag::Sequence, &elements.concat()).unwrap().to_der().unwrap()
}

#[test]
fn our_certificate_and_one_of_libp2p_tls_are_accepted() {
    let identity = Identity::generate();
    let (ours, _) = generate(&identity).unwrap();
    let theirs = include_bytes!("../../tests/libp2p-tls/certificate.der");
    let their_id = "12D3KooWAuh1ZDZV3e2oLjRdDz5K8e8s1HhgCccrv3Dz5QkwQfVE".parse().unwrap();

    for (der, id) in [(&ours[..], identity.peer_id()), (theirs, their_id)] {
        assert_eq!(check(der), Ok(id));
        assert_eq!(authenticate(der, at(0)), Ok(id), "with a clock that was never set");
    }
}

#[test]
fn the_certificate_key_may_be_ecdsa_or_ed25519() {
    for algorithm in [&rcgen::PKCS_ECDSA_P256_SHA256, &rcgen::PKCS_ECDSA_P384_SHA384, &rcgen::PKCS_ED25519] {
        let draft = Draft::with_algorithm(algorithm);
        assert_eq!(check(&draft.der()), Ok(draft.identity.peer_id()));
    }
}

/// The seeds were made like the certificate of `examples/clients/certificate.sh`, with other keys and hashes.
#[test]
fn openssl_certificates_need_a_named_curve_and_a_strong_hash() {
    let rejection = |name| check(&std::fs::read(format!("../../../fuzz/seeds/certificate/{name}")).unwrap()).err();
    for name in ["ed25519", "p256", "rsa", "rsa-pss"] {
        assert_eq!(rejection(name), None, "{name}");
    }
    for name in ["p256-explicit", "p256-sha1", "p256-sha224", "rsa-md5", "rsa-sha1"] {
        assert_eq!(rejection(name), Some(Rejection::Algorithm), "{name}");
    }
}

#[test]
fn the_dates_are_checked_even_for_a_cached_certificate() {
    let mut draft = Draft::new();
    draft.params.not_before = rcgen::date_time_ymd(2000, 1, 1);
    draft.params.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let (der, first, last) = (draft.der(), 946_684_800, 978_307_200);
    for now in [first - 86_400, first, last] {
        assert_eq!(authenticate(&der, at(now)), Ok(draft.identity.peer_id()));
    }
    for now in [0, first - 86_401, last + 1] {
        assert_eq!(authenticate(&der, at(now)), Err(Rejection::Validity));
    }
    assert_eq!(check(&der), Err(Rejection::Validity));
}

#[test]
fn the_extension_must_occur_exactly_once() {
    let mut draft = Draft::new();
    draft.params.custom_extensions.extend_from_within(..);
    assert_eq!(check(&draft.der()), Err(Rejection::Malformed));
    draft.params.custom_extensions.clear();
    assert_eq!(check(&draft.der()), Err(Rejection::NoExtension));
}

#[test]
fn an_unknown_extension_is_ignored_unless_it_is_critical() {
    let mut draft = Draft::new();
    draft.params.custom_extensions[0].set_criticality(false);
    draft.params.custom_extensions.push(CustomExtension::from_oid_content(&[1, 2, 3], vec![5, 0]));
    assert_eq!(check(&draft.der()), Ok(draft.identity.peer_id()));
    draft.params.custom_extensions[1].set_criticality(true);
    assert_eq!(check(&draft.der()), Err(Rejection::CriticalExtension));
}

#[test]
fn the_peer_must_sign_the_prefix_and_this_certificates_key() {
    let (mut draft, other) = (Draft::new(), Draft::new());
    let by_another_peer = other.identity.sign(&draft.message());
    let of_another_key = draft.identity.sign(&other.message());
    let without_prefix = draft.identity.sign(&draft.key.public_key_der());
    for signature in [by_another_peer, of_another_key, without_prefix] {
        draft.set_peer_signature(signature);
        let der = draft.der();
        assert_eq!(check(&der), Err(Rejection::PeerSignature));
        assert_eq!(check(&der), Err(Rejection::PeerSignature), "a rejected certificate is not cached");
    }
}

#[test]
fn the_peer_key_must_be_ed25519() {
    let mut draft = Draft::new();
    let mut key = draft.identity.keypair().public().encode_protobuf();
    // The key type of secp256k1.
    key[1] = 2;
    draft.params.custom_extensions = vec![extension(&key, &draft.identity.sign(&draft.message()))];
    assert_eq!(check(&draft.der()), Err(Rejection::KeyType));
}

#[test]
fn the_certificate_must_be_self_signed() {
    let (draft, other) = (Draft::new(), Draft::new());
    let issuer = other.params.self_signed(&other.key).unwrap();
    let certificate = draft.params.signed_by(&draft.key, &issuer, &other.key).unwrap();
    assert_eq!(check(certificate.der()), Err(Rejection::SelfSignature));
}

#[test]
fn unique_ids_trailing_bytes_and_overflowing_lengths_are_malformed() {
    let der = Draft::new().der();
    let [signed, algorithm, signature] = fields(&der).unwrap();
    let inserting = |field: &[u8]| {
        let mut signed = elements(signed).unwrap();
        signed.insert(7, field);
        sequence(&[&sequence(&signed), algorithm, signature])
    };
    assert_eq!(inserting(b""), der);
    let overflowing = inserting(b"\x30\x88\xff\xff\xff\xff\xff\xff\xff\xf0");
    for bad in [inserting(b"\x81\x02\x00\x01"), inserting(b"\x82\x02\x00\x01"), overflowing, [&der[..], &[0]].concat()]
    {
        assert_eq!(Certificate::parse(&bad).err(), Some(Rejection::Malformed));
    }
}

#[test]
fn every_flipped_bit_and_every_truncation_is_rejected() {
    let (der, _) = generate(&Identity::generate()).unwrap();
    assert!(fuzz_certificate(&der).is_some());
    for index in 0..der.len() {
        assert_eq!(fuzz_certificate(&der[..index]), None, "{index} bytes");
        for bit in 0..8 {
            let mut changed = der.to_vec();
            changed[index] ^= 1 << bit;
            assert_eq!(fuzz_certificate(&changed), None, "byte {index}, bit {bit}");
        }
    }
}

proptest! {
    #[test]
    fn overwritten_bytes_cause_no_panic(start: prop::sample::Index, bytes: Vec<u8>) {
        let mut der = Draft::new().der();
        let start = start.index(der.len());
        der[start..].iter_mut().zip(bytes).for_each(|(old, new)| *old = new);
        fuzz_certificate(&der);
    }
}
