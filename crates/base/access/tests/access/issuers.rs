//! Users without a line: those of identity providers, and the holders of TLS certificates.

use proptest::prelude::*;
use sinew_access::Origin::{Encrypted, Plaintext};
use sinew_access::*;

use crate::size::size;
use crate::support::*;

const LINES: &str = "roles.user = { publish = ['names.{name}.>'], personal.publish = ['users.{user}.>'] }\n\
    issuers.acme = { issuer = 'https://acme.example', audience = 'app', role = 'user' }\n\
    issuers.devices = { tls = true, role = 'user' }\n\
    clients.hall = { tls = true, user = 'hall.example', publish = ['hall'] }\n\
    clients.anna = { key = '@1', role = 'user' }";

proptest! {
    #![proptest_config(ProptestConfig::with_cases(size(32, 256)))]

    #[test]
    fn any_subject_gets_topics_of_its_own(ours in "[a2b~.+/#*>$ {}ü\n]{1,4}", theirs in "[a2b~.+/#*>$ {}ü\n]{1,4}") {
        let mut node = node(LINES);
        let logins = [&ours, &theirs].map(|subject| issued_login(&name("acme"), subject.as_bytes()));
        let users = logins.each_ref().map(|login| node.access().admit(&Login::Issued(login, Claims::default()), Encrypted, at(0)).unwrap());

        let topics: Vec<_> = users[0].allowed(Verb::Publish).map(|(_, own)| own.as_str().replace(".>", ".a")).collect();
        prop_assert_eq!(topics.len(), 2);
        for topic in topics {
            prop_assert!(users[0].may(Verb::Publish, &topic));
            prop_assert_eq!(users[1].may(Verb::Publish, &topic), ours == theirs);
        }

        revoke(&mut node, &logins[0]);
        let is_revoked = users.map(|user| node.access().readmit(&user, at(0)).refusal().is_some());
        prop_assert_eq!(is_revoked, [true, ours == theirs]);
    }
}

#[test]
fn nobody_gets_the_login_of_another() {
    let mut node = node(LINES);
    for taken in ["anna", "hall", "acme:anna"] {
        fails(node.access().admit(&Login::Tls(taken), Encrypted, at(0)), "name of another client");
    }
    fails(node.access().admit(&Login::Issued("devices:anna", Claims::default()), Encrypted, at(0)), "not in the list");
    fails(node.access().admit(&Login::token("hall.anything"), Encrypted, at(0)), "wrong");
    fails(text(&format!("{LINES}\nclients.b = {{ tls = true, user = 'acme:b' }}")).parse::<List>(), "issuer's user");

    for (target, login) in [("anna", "anna"), ("hall", "hall.example"), ("devices:door", "door")] {
        revoke(&mut node, target);
        let names = ["spare".to_owned(), login.to_owned()];
        fails(node.access().admit(&node.access().tls_login(&names), Encrypted, at(0)), "revoked");
    }
}

#[test]
fn a_token_needs_tls_unless_its_line_says_otherwise() {
    let login = Login::Issued("acme:anna", Claims::default());
    fails(node(LINES).access().admit(&login, Plaintext, at(0)), "plain = true to line 4");
    node(&LINES.replace("'app'", "'app', plain = true")).access().admit(&login, Plaintext, at(0)).unwrap();
}

#[test]
fn a_mistaken_line_is_refused_with_the_cause() {
    for (fields, cause) in [
        ("issuer = 'http://b.example', audience = 'a'", "use https"),
        ("issuer = 'b', audience = 'a', keys = 'http://localhost.b.example/keys'", "use https"),
        ("issuer = 'b', audience = 'a', keys = 'http://localhost@b.example/keys'", "like https://host/path"),
        ("issuer = 'b', audience = 'a', keys = ['c2VjcmV0']", "openssl pkey -pubout"),
        ("issuer = 'b', audience = 'a'", "without keys"),
        ("issuer = 'https://b.example'", "issuer and audience"),
        ("issuer = 'https://acme.example', audience = 'app'", "the same users"),
        ("tls = true", "the same users"),
        ("issuer = 'https://b.example', audience = 'a', audience_claim = 'sub'", "client_id"),
        ("issuer = 'https://b.example', audience = 'a', require = { owner = [] }", "write require like"),
        ("issuer = 'https://b.example', audience = 'a', require = 'owner'", "write require like"),
        ("issuer = 'https://b.example', audience = 'a', role_by = { groups = 'user' }", "write role_by like"),
        ("issuer = 'https://b.example', audience = 'a', role_by.groups.a = 'none'", "no role"),
    ] {
        fails(text(&format!("{LINES}\nissuers.b = {{ {fields}, role = 'user' }}")).parse::<List>(), cause);
    }
}

/// Revocations, retained values and MQTT sessions store these bytes.
#[test]
fn ids_and_saved_logins_keep_their_format() {
    let node = node(LINES);
    for (hashed, rest) in [("sinew issued 1\nacme:anna", "\x01acme:anna"), ("sinew tls 1\ndoor", "\x02door")] {
        let id = ring::digest::digest(&ring::digest::SHA256, hashed.as_bytes());
        let saved = [&[1], id.as_ref(), rest.as_bytes()].concat();

        let (login, origin) = Login::from_saved(&saved).unwrap();
        assert_eq!(node.access().admit(&login, origin, at(0)).unwrap().saved_login(), saved);
    }
}

#[test]
fn a_spiffe_id_has_topics_that_no_other_name_gets() {
    let node = node(LINES);
    let workload = node.access().admit(&Login::Tls("spiffe://a.org/web"), Encrypted, at(0)).unwrap();
    assert!(workload.may(Verb::Publish, "users.spiffe:~2f~2fa//org~2fweb.x"));

    let similar = node.access().admit(&Login::Tls("spiffe://a.org~2fweb"), Encrypted, at(0)).unwrap();
    assert!(!similar.may(Verb::Publish, "users.spiffe:~2f~2fa//org~2fweb.x"));
    fails(node.access().admit(&Login::Tls("spiffe:~2f~2fa.org~2fweb"), Encrypted, at(0)), "name of another client");
}

#[test]
fn a_key_has_a_second_spelling_to_which_denies_apply() {
    let rules = "['$kv.p.{user}.>'], personal.deny.publish = ['$kv.p.{user}.role']";
    let node = node(&LINES.replace("['users.{user}.>']", rules));
    let user = node.access().admit(&Login::Issued("acme:a@b.c", Claims::default()), Encrypted, at(0)).unwrap();
    let namesake = node.access().admit(&Login::Tls("acme/3aa/40b.c"), Encrypted, at(0)).unwrap();

    for own in ["$kv.p.acme:a@b//c", "$kv.p.acme/3aa/40b//c"] {
        assert!(user.may(Verb::Publish, &format!("{own}.theme")));
        assert!(!user.may(Verb::Publish, &format!("{own}.role")));
        assert!(!namesake.may(Verb::Publish, &format!("{own}.theme")));
    }
}
