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
        assert!(list.was_revoked("nodes.a") && list.get("nodes.a").is_none());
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
    assert_eq!(text.replace('\n', " \t\n").parse::<JoinFile>().unwrap().reveal(), text);
    fails(format!("{text}open = true").parse::<JoinFile>(), "changed after signing");
}

#[test]
fn a_second_import_skips_revoked_users_and_takes_over_no_line() {
    let [hash, changed] = HASHES;
    let list = list(&format!(
        "clients.a_b_2 = {{ password = '{hash}', user = 'a@b' }}\nclients.c_d = {{ password = '{hash}', user = 'c@d' }}\n\
         clients.e = {{ key = '@1' }}"
    ));
    let file: PasswordFile =
        format!("a@b:{hash}\nc@d:{changed}\nc_d:{hash}\ne:{hash}\nf@g:{hash}\nf_g:{hash}").parse().unwrap();
    let users = file.users(&list.revoke("a_b_2", at(0)).unwrap());
    let taken =
        users.iter().filter(|user| user.skipped.is_none()).map(|user| (user.login.as_str(), user.name.as_str()));
    assert_eq!(taken.collect::<Vec<_>>(), [("c@d", "c_d"), ("f@g", "f_g_2"), ("f_g", "f_g")]);
}

#[test]
fn a_replaced_password_disconnects_its_clients() {
    let mut node =
        node(&format!("roles.r = {{ call = ['a'] }}\nclients.a = {{ password = '{}', role = 'r' }}", HASHES[0]));
    let connected = node.access().admit(&Login::token("a.open sesame"), Encrypted, at(0)).unwrap();
    let (secret, credential) = Credential::generate_secret([1; 32]);
    let client =
        Client { credential, rotation: None, role: Some(name("r")), rules: Rules::default(), plain: false, user: None };
    change(&mut node, |list| list.grant(&name("a"), &client));
    assert_eq!(node.access().readmit(&connected, at(0)).refusal(), Some(Refusal::Replaced));
    let returned = node.access().admit(&Login::Secret { name: "a", secret: &secret }, Encrypted, at(0)).unwrap();
    assert_eq!(returned.id(), connected.id());
    fails(list("clients.a = { key = '@1' }").grant(&name("a"), &client), "another key");
}

#[test]
fn explain_knows_logins_implicit_roles_and_revoked_clients() {
    let list = list(&format!(
        "roles.anonymous = {{ call = ['a'] }}\nroles.r = {{ call = ['a'] }}\nclients.gone = {{ key = '@1' }}\n\
         clients.j = {{ password = '{}', user = 'jürgen', role = 'r' }}",
        HASHES[0]
    ));
    let explain = |client| list.revoke("gone", at(0)).unwrap().explain(client, Verb::Call, &"a".parse().unwrap());
    assert_eq!(["anonymous", "jürgen", "r", "local"].map(|client| explain(client).0), [true, true, false, false]);
    assert!(explain("gone").1.contains("revoked"));
}

#[test]
fn invite_and_key_files_survive_an_editor() {
    let saved = |text: &str| format!("\u{feff}{}\r\n", text.replace('\n', " \r\n"));
    for until in [None, Some(at(9))] {
        let text = InviteFile { name: name("d"), until, invite: invite(3) }.reveal();
        assert_eq!(saved(&text).parse::<InviteFile>().unwrap().reveal(), text);
    }
    let text = RealmKeyFile { key: realm_key(1), nodes: vec!["a".into()], servers: vec!["b".into()] }.reveal();
    assert_eq!(saved(&text).parse::<RealmKeyFile>().unwrap().reveal(), text);
}

#[test]
fn a_token_is_the_password_of_the_user_token_unless_it_names_a_client() {
    let ((secret, generated), kept) = (Credential::generate_secret([1; 32]), Credential::hash_password("a.b", [2; 32]));
    let node =
        node(&format!("clients.app = {{ {generated}, call = ['a'] }}\nclients.token = {{ {kept}, call = ['a'] }}"));
    let admit = |token: &str| node.access().admit(&node.access().token_login(token), Encrypted, at(0));
    assert_eq!(admit("a.b").unwrap().name(), Some(&name("token")));
    assert_eq!(admit(&format!("app.{secret}")).unwrap().name(), Some(&name("app")));
    fails(admit("a.c"), "wrong");
}
