//! Passwords, clients without a login, permits and join files.

use sinew_access::Origin::{Encrypted, Plaintext};
use sinew_access::*;

use crate::support::*;

/// The output of `mosquitto_passwd` for the password `open sesame`, with its default hash and with `-H sha512`.
const HASHES: [&str; 2] = [
    "$7$101$V3tgLNYCRSDDgkfM$uZe/lpYY0/k+iCroUseozEV9/FWFDd7N1UQ7wGxB3Jh7vvuVKGemNXXZ+dhoEGn8vnJfoVLmn9uQt3oluRh4aw==",
    "$6$2eBu7g/vzHs2UeyI$NfEoZ15KcqdlWO10/gUzlgWrCthNSEogfyfzgBUOHkPR6erivxrsKZJDN0qoLQT+AkcknBUPYLNMKvaC2W/ccA==",
];

#[test]
fn a_mosquitto_password_admits_its_user_until_it_is_revoked() {
    for hash in HASHES {
        assert_eq!(Credential::parse_password(hash).unwrap().to_string(), format!("password = \"{hash}\""));
        let line = format!("clients.hall = {{ password = '{hash}', user = 'hall@home', publish = ['{{name}}'] }}");
        let (mut node, login) = (node(&line), |name, secret| Login::Secret { name, secret });
        let right = login("hall@home", "open sesame");
        for wrong in
            [login("hall@home", "open"), login("hall@home", ""), login("hall@home", hash), login("x", "open sesame")]
        {
            fails(node.access().admit(&wrong, Encrypted, at(0)), "wrong");
        }
        fails(node.access().admit(&right, Plaintext, at(0)), "plain = true");

        // This client connected before the node had a list.
        let permit = Permit::new(Access::unrestricted().admit(&right, Encrypted, at(0)).unwrap(), None);
        permit.replace(node.access().readmit(&permit.permissions(), at(0)));
        permit.check(Verb::Publish, "hall").unwrap();
        fails(permit.check(Verb::Publish, "x"), "hall may not publish to x: line 3 does not allow it (allowed: hall)");

        revoke(&mut node, "hall");
        permit.replace(node.access().readmit(&permit.permissions(), at(0)));
        assert_eq!((permit.permissions().refusal(), permit.generation()), (Some(Refusal::Revoked), 3));
        assert!(!permit.may(Verb::Publish, "hall"));
        fails(text(&format!("{line}\n{}", line.replace("s.hall", "s.b"))).parse::<List>(), "same user");
    }
}

#[test]
fn the_role_anonymous_admits_neither_keys_nor_wrong_logins() {
    for plain in [false, true] {
        let node = node(&format!("roles.anonymous = {{ publish = ['a'], plain = {plain} }}"));
        let admit = |login, origin| node.access().admit(&login, origin, at(0));
        assert!(admit(Login::Anonymous, Encrypted).unwrap().may(Verb::Publish, "a"));
        assert_eq!(admit(Login::Anonymous, Plaintext).is_ok(), plain);
        fails(admit(Login::Key(key(1), None), Encrypted), "does not know this key");
        fails(admit(Login::token("a.b"), Encrypted), "wrong");
    }
}

#[test]
fn a_tolerated_forged_certificate_is_refused_when_the_list_closes() {
    let mut node = node("open = true\nroles.r = { publish = ['a'] }\ninvites.d = { key = '@3', role = 'r' }");
    let mut forged = invite(3).certify(name("d-1"), key(1), None);
    forged.name = name("d-2");
    let tolerated = node.access().admit(&Login::Key(key(1), Some(&forged)), Encrypted, at(0)).unwrap();
    change(&mut node, |list| list.close());
    assert!(matches!(node.access().readmit(&tolerated, at(0)).refusal(), Some(Refusal::Certificate(_))));
}

#[test]
fn revoking_a_node_that_has_only_a_certificate_ends_its_invite() {
    let node = node("invites.web = { key = '@3', nodes = true }");
    let members = [("a", 1), ("b", 2), ("b", 4)].map(|(label, n)| invite(3).certify(name(label), key(n), None));
    let revoke = |target: &str| node.access().revoke(signed(&node).list(), target, &members, at(0));
    for target in ["a", &key(1).to_string()] {
        let list = revoke(target).unwrap();
        assert!([1, 3].iter().all(|n| list.get(&format!("revoked.{}", key(*n))).is_some()));
    }
    fails(revoke("b"), "ambiguous");
}

#[test]
fn a_join_file_survives_an_editor_but_not_an_edit() {
    let node = node("");
    let list = Some((signed(&node).head().to_string(), signed(&node).list().to_string()));
    let text = JoinFile { invite: invite(3), list }.reveal();
    assert_eq!(format!("\u{feff}{}\r\n", text.replace('\n', "\r\n")).parse::<JoinFile>().unwrap().reveal(), text);
    fails(format!("{text}open = true").parse::<JoinFile>(), "changed after signing");
}
