//! Who is admitted, and with which permissions.

use std::sync::Arc;

use sinew_access::Origin::*;
use sinew_access::Verb::*;
use sinew_access::*;
use sinew_topic::Pattern;

use crate::support::*;

const PLANT: &str = "\
roles.sensor = { publish = ['s.{name}.>'], subscribe = ['c.>'], deny = { publish = ['s.*.test'], subscribe = ['c.key'] } }
clients.hall = { key = '@1', role = 'sensor', publish = ['s.hall.test'], call = ['time', 'inbox.{name}'] }
nodes.host1 = { key = '@2' }
invites.dev = { key = '@3', role = 'sensor' }
invites.day = { key = '@4', nodes = true, until = 2027-01-15T08:01:40Z }
clients.dev-0 = { key = '@5', subscribe = ['>'] }
roles.local = { subscribe = ['news'] }";

fn pattern(text: &str) -> Pattern {
    text.parse().unwrap()
}

fn certificate(issuer: u8, holder: &str) -> Certificate {
    invite(issuer).certify(name(holder), key(9), None)
}

fn certified(node: &Spread, certificate: &Certificate, clock: Timestamp) -> Result<Arc<Permissions>, Refusal> {
    node.access().admit(&Login::Key(key(9), Some(certificate)), Owner, clock)
}

#[test]
fn a_list_that_is_older_than_the_backup_admits_no_login() {
    let access = node(PLANT).access().clone();
    let own = access.signed().unwrap().head().version();
    let refusal = |required, login, origin| access.clone().requiring(required).admit(&login, origin, at(0)).err();
    let (listed, unlisted) = (Login::Key(key(1), None), Login::Key(key(9), None));

    for newer in [Version { list: own.list + 1, ..own }, Version { signer: own.signer + 1, list: 0 }] {
        for (login, origin) in [(listed, Encrypted), (listed, Loopback), (Login::Anonymous, Encrypted)] {
            assert_eq!(refusal(newer, login, origin), Some(Refusal::OlderThanBackup));
        }
        assert_eq!([refusal(newer, unlisted, Owner), refusal(newer, unlisted, Loopback)], [None, None]);
    }
    assert_eq!(refusal(own, listed, Encrypted), None);
}

#[test]
fn decisions_name_their_line() {
    let hall = admit(&node(PLANT), 1, Encrypted).unwrap();
    for (verb, topic, allowed, reason) in [
        (Publish, "s.hall.temp", true, "line 3 allows s.hall.>"),
        (Publish, "s.hall.test", false, "line 3 denies s.*.test"),
        (Publish, "s.attic.temp", false, "line 4 does not allow it"),
        (Publish, "s.{name}.temp", false, "line 4 does not allow it"),
        (Publish, "s.hall.*", false, "line 4 does not allow it"),
        (Call, "time", true, "line 4 allows time"),
        (Serve, "time", false, "line 4 does not allow it"),
    ] {
        assert_eq!((hall.may(verb, topic), hall.check(verb, topic).reason.to_string()), (allowed, reason.into()));
    }
    let explain = |client| list(PLANT).explain(client, Publish, &pattern("s.hall.temp"));
    assert!(explain("hall").0 && !explain("nobody").0);
    assert_eq!(explain("dev-1"), (false, "line 6 does not allow it; line 3 allows s.dev-1.>".into()));
}

#[test]
fn wildcards_and_queue_groups_reach_no_denied_or_reserved_topic() {
    let [hall, all] = [1, 5].map(|n| admit(&node(PLANT), n, Encrypted).unwrap());
    for (text, expected) in [("c.a", [true, true]), ("c.*", [true, false]), ("c.key", [false; 2]), (">", [false; 2])] {
        assert_eq!([false, true].map(|group| hall.check_subscription(&pattern(text), group).allowed), expected);
    }
    assert!(hall.needs_filter(&pattern("c.*")) && !hall.needs_filter(&pattern("c.a")));
    assert!(!all.check_subscription(&pattern("$MQTT.>"), false).allowed && !all.may(Subscribe, "$node.load"));
}

#[test]
fn a_new_realm_has_no_default_user() {
    let node = node("");
    for origin in [Loopback, Encrypted, Plaintext] {
        fails(admit(&node, 1, origin), &format!("sinew grant NAME --peer {}", key(1)));
        for login in [Login::Anonymous, Login::token(""), Login::token("admin.admin")] {
            fails(node.access().admit(&login, origin, at(0)), "missing or wrong");
        }
    }
    assert!(admit(&node, 1, Owner).unwrap().may(Serve, "a"));
    assert!(admit(&node, 201, Encrypted).unwrap().may(Subscribe, "$node.load"));
    assert!(Access::unrestricted().admit(&Login::Anonymous, Plaintext, at(0)).unwrap().may(Publish, "a"));
}

#[test]
fn the_origin_counts_only_for_keys_without_a_line() {
    let mut node = node(PLANT);
    let local = admit(&node, 9, Loopback).unwrap();
    assert!(local.may(Subscribe, "news") && !local.may(Publish, "news"));
    assert!([2, 3, 9, 200].iter().all(|n| admit(&node, *n, Encrypted).is_err()));
    assert!(!admit(&node, 1, Owner).unwrap().may(Subscribe, "news"));
    revoke(&mut node, "hall");
    for origin in [Owner, Loopback, Encrypted] {
        fails(admit(&node, 1, origin), "revoked");
    }
    revoke(&mut node, key(201));
    assert!(admit(&node, 201, Encrypted).is_ok(), "the operator cannot be locked out");
}

#[test]
fn empty_rules_allow_nothing() {
    for fields in ["", ", publish = []", ", role = 'none'", ", deny = { call = ['a'] }"] {
        let node = node(&format!("clients.a = {{ key = '@1'{fields} }}\nroles.none = {{}}"));
        fails(admit(&node, 1, Owner), "line 3 allows nothing");
    }
}

#[test]
fn a_narrowed_role_applies_at_the_next_generation() {
    let mut node = node(PLANT);
    let before = node.generation();
    change(&mut node, |list| list.role(&name("sensor"), &Rules::default()));
    assert!(node.generation() > before && !admit(&node, 1, Encrypted).unwrap().may(Subscribe, "c.a"));
}

#[test]
fn unknown_fields_grant_nothing_but_still_revoke() {
    let text = text(
        "clients.a = { key = '@1', publish = ['>'], tenant = 'x' }
        roles.r = { publish = ['>'], deny = { purge = ['>'] } }
        clients.b = { key = '@2', role = 'r', call = ['>'] }
        nodes.n = { key = '@3', role = 'r' }
        invites.i = { key = '@4', nodes = true, site = 'x' }
        revoked.@5 = { why = 1, at = 'today' }
        clients.c = { fingerprint = 'x' }
        sites.a = {}
        sites.b = {}
        clients.d = { key = '@6', call = ['>'] }",
    );
    fails(realm_key(1).sign_first(&text.parse().unwrap(), &note()), "line 3: unknown field \"tenant\"");
    let mut node = empty_node();
    node.offer(&reference_head(&text, 0), &text).unwrap();
    fails(admit(&node, 1, Owner), "line 3 has a field");
    fails(admit(&node, 2, Owner), "line 4 has a field");
    fails(node.access().admit_node(key(3), None, true, at(0)), "line 6 has a field");
    fails(node.access().admit_node(key(9), Some(&certificate(4, "n")), true, at(0)), "line 7 has a field");
    fails(admit(&node, 5, Owner), "revoked");
    assert!(admit(&node, 6, Encrypted).is_ok());
}

#[test]
fn a_certificate_is_bound_to_key_name_realm_and_scope() {
    let (node, good) = (node(PLANT), certificate(3, "dev-1"));
    assert!(certified(&node, &good, at(1 << 40)).unwrap().may(Publish, "s.dev-1.t"), "no expiry by default");
    let mut renamed = good.clone();
    renamed.name = name("dev-2");
    let other = format!("plant {}", key(8)).parse().unwrap();
    let other = Invite::new(SecretKey::from_seed([3; 32]), other, Version::default(), vec![]).unwrap();
    for (bad, why) in [
        (renamed, "was changed"),
        (other.certify(name("dev-1"), key(9), None), "another realm"),
        (invite(3).certify(name("dev-1"), key(8), None), "another key"),
        (certificate(3, "device-1"), "does not start with"),
        (certificate(3, "dev-0"), "name of another client"),
        (certificate(4, "day-1"), "not for a client"),
        (certificate(1, "hall-1"), "not for a client"),
        (certificate(8, "dev-1"), "not in the list"),
    ] {
        fails(certified(&node, &bad, at(0)), why);
    }
    fails(node.access().admit_node(key(9), Some(&good), true, at(0)), "not for a node");
    fails(node.access().admit_node(key(1), None, true, at(0)), "not a node");
}

#[test]
fn revoking_name_key_or_invite_ends_reissued_certificates_too() {
    for (target, holder) in [("dev-1", "dev-1"), ("dev", "dev-1"), (&key(9).to_string(), "dev-1"), ("dev-0", "dev-0")] {
        let mut node = node(PLANT);
        revoke(&mut node, target);
        for until in [None, Some(at(9))] {
            fails(certified(&node, &invite(3).certify(name(holder), key(9), until), at(0)), "revoked");
        }
    }
}

#[test]
fn dates_use_the_later_of_clock_and_list() {
    let (node, epoch) = (node(&format!("{PLANT}\nopen = {}", at(-1))), Timestamp::from_unix(0));
    let until = |seconds| invite(3).certify(name("dev-1"), key(9), Some(at(seconds)));
    fails(certified(&node, &until(-1), epoch), "was valid until");
    fails(certified(&node, &until(5), at(5)), "was valid until");
    assert_eq!(certified(&node, &until(5), epoch).unwrap().expires(), Some(at(5)));
    assert!(node.access().admit(&Login::Key(key(1), None), Encrypted, epoch).is_ok());
}

#[test]
fn members_outlive_their_invite_and_expired_invites_do_not_accumulate() {
    let (mut node, member) = (node(PLANT), certificate(4, "host1"));
    let join = |known, clock| node.access().admit_node(key(9), Some(&member), known, at(clock));
    assert_eq!([join(false, 99), join(true, 100)], [Ok(NodeAdmission::Line(7)); 2]);
    fails(join(false, 100), "sinew invite");
    let mut forged = member.clone();
    forged.key = key(8);
    let (members, draft) = ([forged, member.clone()], node.access().draft().unwrap());
    let revoked = node.access().enrol(draft.revoke("day", at(50)).unwrap(), &members, at(50)).unwrap();
    assert!(revoked.by_key(key(9)).is_none(), "a revoked invite gives nobody a line");
    let draft = node.access().enrol(draft, &members, at(100)).unwrap();
    assert!(draft.get("invites.day").is_none() && draft.by_key(key(8)).is_none());
    assert_eq!(draft.get("nodes.host1-2").unwrap().1.key(), Some(key(9)));
    change(&mut node, |_| Ok(draft));
    assert!(node.access().admit_node(key(9), Some(&member), false, at(999)).is_ok());
}

#[test]
fn an_expelled_node_cannot_return_with_a_new_key() {
    let mut node = node(PLANT);
    revoke(&mut node, "host1");
    fails(node.access().admit_node(key(2), None, true, at(0)), "revoked");
    fails(node.access().admit_node(key(9), Some(&certificate(4, "new")), true, at(0)), "revoked");
    assert!(certified(&node, &certificate(3, "dev-1"), at(0)).is_ok());
}

#[test]
fn an_open_list_refuses_only_the_revoked_and_reports_the_rest() {
    let mut node = node(PLANT);
    change(&mut node, |list| list.open(Some(at(60)))?.revoke("dev-0", at(0)));
    let [hall, stranger] = [1, 9].map(|n| admit(&node, n, Encrypted).unwrap());
    for client in [&hall, &stranger] {
        assert!(client.may(Serve, "a") && client.check(Serve, "a").reason.is_refusal());
        assert_eq!(client.expires(), Some(at(60)));
    }
    assert_eq!(stranger.tolerated(), Some(Refusal::UnknownKey(key(9))));
    assert_eq!(node.access().admit(&Login::token("hall.x"), Plaintext, at(0)).unwrap().id(), None);
    fails(admit(&node, 5, Encrypted), "revoked");
    fails(node.access().admit_node(key(5), None, false, at(0)), "revoked");
    assert_eq!([59, 60].map(|s| node.access().admit_node(key(9), None, false, at(s)).is_ok()), [true, false]);
    assert_eq!([59, 60].map(|s| node.access().node_expires(None, at(s))), [Some(at(60)), None]);
    change(&mut node, |list| list.close());
    assert!(admit(&node, 9, Encrypted).is_err());
}

#[test]
fn secrets_need_tls_unless_the_line_says_plain() {
    let (secret, credential) = Credential::generate_secret([7; 32]);
    let (mut node, token) = (node(PLANT), format!("plug.{secret}"));
    let login = Login::token(&token);
    assert!(!format!("{login:?}").contains(&secret));
    for plain in [false, true] {
        let client = Client {
            credential,
            rotation: None,
            role: Some(name("sensor")),
            rules: Rules::default(),
            plain,
            user: None,
        };
        change(&mut node, |list| list.grant(&name("plug"), &client));
        let admitted =
            [Loopback, Encrypted, Plaintext].map(|origin| node.access().admit(&login, origin, at(0)).is_ok());
        assert_eq!(admitted, [true, true, plain]);
    }
    for wrong in ["plug.", "plug.x", &secret, &format!("hall.{secret}")] {
        fails(node.access().admit(&Login::token(wrong), Owner, at(0)), "wrong");
    }
    let id = node.access().admit(&login, Encrypted, at(0)).unwrap().id().unwrap();
    revoke(&mut node, "plug");
    assert!(node.access().is_revoked(id));
    fails(node.access().admit(&login, Owner, at(0)), "revoked");
}

#[test]
fn nkeys_and_keys_are_not_interchangeable() {
    let node = node(&format!("{PLANT}\nclients.n = {{ {}, role = 'sensor' }}", Credential::Nkey(key(7))));
    let login = |n, signed: &str, nonce: &str, origin| {
        let field = Credential::Nkey(key(n)).to_string();
        let signature = &data_encoding::BASE64URL_NOPAD.encode(&raw_signature(n, signed));
        let login = Login::Nkey { nkey: field.split('"').nth(1).unwrap(), nonce: nonce.as_bytes(), signature };
        node.access().admit(&login, origin, at(0))
    };
    let nonce = "a fresh nonce";
    assert!(login(7, nonce, nonce, Encrypted).unwrap().may(Publish, "s.n.t"));
    fails(login(7, nonce, nonce, Plaintext), "plain = true");
    for (n, signed, nonce) in [(7, "an older nonce", nonce), (7, "", ""), (1, nonce, nonce), (201, nonce, nonce)] {
        fails(login(n, signed, nonce, Owner), "wrong");
    }
    fails(admit(&node, 7, Owner), "wrong");
    fails(signed(&node).list().add_node(&name("n"), key(7)), "same key");
}

#[test]
fn a_client_refuses_false_nodes_and_replaced_lists() {
    let (mut node, mut client) = (node(PLANT), NodeVerifier::new(realm(), Version::default()));
    let proof = |node: &Spread, line| signed(node).prove(line).unwrap().to_string();
    for (n, line, issuer, clock, valid) in [
        (2, 5, None, 0, true),
        (9, 5, None, 0, false),
        (1, 4, None, 0, false),
        (9, 7, Some(4), 0, true),
        (8, 7, Some(4), 0, false),
        (9, 7, Some(8), 0, false),
        (9, 6, Some(3), 0, false),
        (9, 7, Some(4), 99, true),
        (9, 7, Some(4), 100, false),
    ] {
        let certificate = issuer.map(|issuer| certificate(issuer, "dev-1"));
        assert_eq!(client.verify(key(n), &proof(&node, line), certificate.as_ref(), at(clock)).is_ok(), valid);
    }
    let old = proof(&node, 5);
    change(&mut node, |list| list.add_node(&name("host2"), key(8))?.revoke("host1", at(0)));
    client.verify(key(8), &proof(&node, 5), None, at(100)).unwrap();
    assert_eq!([160, 161].map(|clock| client.verify(key(2), &old, None, at(clock))), [Ok(()), Err(Error::Outdated)]);
}
