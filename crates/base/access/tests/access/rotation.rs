//! A login with an old and a new credential.

use std::sync::Arc;

use sinew_access::Origin::{Encrypted, Loopback};
use sinew_access::*;

use crate::support::*;

/// `app` has had the keys 1 and 2, and `plug` the passwords below. `done` has gone from key 3 to key 4.
const STORED: &str = include_str!("stored/rotation.toml");
const STORED_PASSWORDS: [&str; 2] =
    ["tHrpjNhFgd3XeK19T1CVn9NpMztt68B2u8JiKxJ8ttH", "DWdnTmPUX41TQj8vXNEkcgDKYb8nMqZnvdQUqJwwT9As"];

const LINES: &str = r#"roles.local = { subscribe = [">"] }
clients.app = { key = "@1", publish = ["a"] }  # the shop"#;

fn with_password(node: &Spread, seed: u8) -> Result<Arc<Permissions>, Refusal> {
    let secret = Credential::generate_secret([seed; 32]).0;
    node.access().admit(&Login::Secret { name: "plug", secret: &secret }, Encrypted, at(0))
}

fn password(seed: u8) -> Credential {
    Credential::generate_secret([seed; 32]).1
}

fn plug() -> Spread {
    node(&format!(r#"clients.plug = {{ {}, publish = ["a"] }}"#, password(1)))
}

fn rotate(node: &mut Spread, client: &str, new: Credential) {
    change(node, |list| list.rotate(&name(client), new));
}

fn finish(node: &mut Spread, client: &str) {
    change(node, |list| list.finish_rotation(&name(client)));
}

#[test]
fn a_stored_list_with_rotations_keeps_its_meaning() {
    let node = node(STORED.splitn(3, '\n').last().unwrap());
    for (with, id) in [(1, 1), (2, 1), (4, 3)] {
        assert_eq!(admit(&node, with, Encrypted).unwrap().id(), Some(key(id)));
    }
    fails(admit(&node, 3, Encrypted), "has been replaced");
    for secret in STORED_PASSWORDS {
        let login = node.access().admit(&Login::Secret { name: "plug", secret }, Encrypted, at(0)).unwrap();
        assert_eq!(login.id().unwrap().to_string(), "12D3KooWJMFmsqpaAdFgdHrBpoJ4jaJC1DUhgggXMXF4fvsdeevK");
    }
}

#[test]
fn a_login_keeps_its_id_through_any_number_of_keys() {
    let mut node = node(LINES);
    for new in 2..6 {
        let connected = admit(&node, new - 1, Encrypted).unwrap();
        let before = signed(&node).list().clone();
        rotate(&mut node, "app", Credential::Key(key(new)));
        assert!(!before.loses_rights_in(signed(&node).list()));
        assert!(node.access().readmit(&connected, at(0)).is_equivalent(&connected));
        assert!(admit(&node, new, Encrypted).unwrap().is_equivalent(&connected));

        let before = signed(&node).list().clone();
        finish(&mut node, "app");
        assert!(before.loses_rights_in(signed(&node).list()));
        assert!(node.access().readmit(&connected, at(0)).refusal().is_some());
        assert_eq!(admit(&node, new, Encrypted).unwrap().id(), Some(key(1)));
        assert!(node.access().may_retain(key(1), "a") && !node.access().may_retain(key(1), "b"));
    }

    // The first key must not get the login's id through the role for loopback.
    fails(admit(&node, 1, Loopback), "has been replaced");
    assert!(signed(&node).list().to_string().contains("  # the shop"));
}

#[test]
fn a_session_outlasts_the_password_of_its_last_connection() {
    let mut node = plug();
    let connected = with_password(&node, 1).unwrap();
    let (saved, offline) = (connected.saved_login(), node.access().readmit_offline(&connected, at(0)).unwrap());
    rotate(&mut node, "plug", password(2));
    finish(&mut node, "plug");

    fails(with_password(&node, 1), "has been replaced");
    let closed = node.access().readmit(&connected, at(0));
    assert!(closed.refusal().is_some_and(|refusal| !refusal.ends_login()));

    let (login, origin) = Login::from_saved(&saved).unwrap();
    for session in [
        node.access().readmit(&offline, at(0)),
        node.access().readmit_offline(&closed, at(0)).unwrap(),
        node.access().admit_saved(&login, "id", origin, at(0)).unwrap(),
        with_password(&node, 2).unwrap(),
    ] {
        assert!(session.is_equivalent(&connected));
    }

    revoke(&mut node, "plug");
    assert_eq!(node.access().readmit(&offline, at(0)).refusal(), Some(Refusal::Revoked));
}

#[test]
fn a_revocation_of_the_name_or_any_key_ends_the_whole_login() {
    for target in ["app".to_owned(), key(1).to_string(), key(2).to_string(), key(3).to_string()] {
        let mut node = node(LINES);
        rotate(&mut node, "app", Credential::Key(key(2)));
        finish(&mut node, "app");
        rotate(&mut node, "app", Credential::Key(key(3)));

        revoke(&mut node, target);
        (1..=3).for_each(|with| fails(admit(&node, with, Loopback), "revoked"));
        assert!(!node.access().may_retain(key(1), "a"));
    }
}

#[test]
fn a_grant_keeps_the_rotation_unless_it_replaces_the_password() {
    let mut node = plug();
    let first = signed(&node).list().client(&name("plug")).unwrap().clone();
    rotate(&mut node, "plug", password(2));

    change(&mut node, |list| list.grant(&name("plug"), &Client { credential: password(2), ..first.clone() }));
    assert_eq!(with_password(&node, 1).unwrap().id(), with_password(&node, 2).unwrap().id());

    change(&mut node, |list| list.grant(&name("plug"), &Client { credential: password(3), ..first }));
    assert!(with_password(&node, 1).is_err() && with_password(&node, 2).is_err() && with_password(&node, 3).is_ok());
}

#[test]
fn mistakes_are_refused() {
    let others = "clients.b = { key = \"@5\" }\nclients.t = { tls = true }\nrevoked.@6 = {}";
    let (list, app) = (list(&format!("{LINES}\n{others}")), name("app"));
    fails(list.rotate(&name("nobody"), password(1)), "has no client nobody");
    fails(list.rotate(&name("t"), password(1)), "TLS certificate");
    fails(list.rotate(&app, password(1)), "another kind of login");
    fails(list.rotate(&app, Credential::Nkey(key(2))), "another kind of login");
    fails(list.rotate(&app, Credential::Key(key(1))), "has this key already");
    fails(list.rotate(&app, Credential::Key(key(5))), "the same key");
    fails(list.rotate(&app, Credential::Key(key(6))), "revoked");

    let rotating = list.rotate(&app, Credential::Key(key(2))).unwrap();
    fails(rotating.rotate(&app, Credential::Key(key(3))), "--finish");
    fails(rotating.grant(&app, list.client(&app).unwrap()), "exists with another key");
    fails(text(r#"clients.a = { key = "@1", previous = { key = "@2" } }"#).parse::<List>(), "needs a login_id");
}
