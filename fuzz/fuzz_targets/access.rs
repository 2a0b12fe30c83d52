//! Every decoder of `sinew-access`: list, signature, proof, certificate, logins, the messages between nodes, and the
//! invite, join, realm key and password files. None may panic or accept a forgery. The crate's property test runs the
//! same function. Also the tokens and keys of identity providers.
#![no_main]

#[path = "../../crates/base/access/tests/access/decoders.rs"]
mod decoders;
#[path = "../../crates/gateway/admission/src/tokens/jwt.rs"]
mod jwt;

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use sinew_access::{Keys, Provider, PublicKey};

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    decoders::exercise(input);
    // A client's `NAME.id`.
    let _parsed = sinew_link::Identity::parse(&String::from_utf8_lossy(input));
    token(input);
});

/// The lines of the input are a JWK, and a token's header, claims and signature. Mutated base64 would rarely be JSON.
fn token(input: &[u8]) {
    let _parsed = jwt::Token::parse(&String::from_utf8_lossy(input)).is_some();

    let mut lines = input.splitn(4, |byte| *byte == b'\n');
    let jwk = lines.next().and_then(|line| serde_json::from_slice(line).ok()).unwrap_or_default();
    let text = lines.map(|line| BASE64.encode(line)).collect::<Vec<_>>().join(".");
    let Some(token) = jwt::Token::parse(&text) else { return };

    let provider = Provider {
        issuer: "https://id.example.org".to_owned(),
        audience: "app".to_owned(),
        audience_claim: Some("client_id".to_owned()),
        claim: "email".to_owned(),
        keys: Keys::Listed(Vec::new()),
    };
    let _fits = token.is_for(&provider) && token.check_size().is_ok();
    let _claims = token.encode_claims();
    let _user = token.user("email");
    if token.time_left(Duration::from_secs(1_000)).is_ok() {
        assert!(token.claims["exp"].is_number() && token.claims.get("nbf").is_none_or(|start| start.is_number()));
    }

    // The input may choose a weak key, but nobody has the secret of the listed one.
    let _signed = jwt::Key::from_jwk(&jwk).map(|key| key.has_signed(&token));
    assert!(!jwt::Key::listed(&PublicKey::Ed25519([9; 32].into())).has_signed(&token));
}
