//! `{user}` and `{client}` in patterns.

use std::sync::Arc;

use proptest::prelude::*;
use sinew_access::Verb::Publish;
use sinew_access::*;

use crate::support::*;

fn rules(allowed: &[&str], denied: &[&str]) -> Rules {
    let rules = allowed.iter().fold(Rules::default(), |rules, pattern| rules.allow(Publish, pattern).unwrap());
    denied.iter().fold(rules, |rules, pattern| rules.deny(Publish, pattern).unwrap())
}

fn client(user: &str, rules: Rules) -> Client {
    let (_, credential) = Credential::generate_secret([1; 32]);
    Client { credential, rotation: None, role: None, rules, plain: false, user: Some(user.to_owned()) }
}

fn log_in(user: &str, id: Option<&str>, rules: Rules) -> (Spread, Arc<Permissions>) {
    let node = node(&client(user, rules).line(&name("line")));
    let login = Login::Secret { name: user, secret: &Credential::generate_secret([1; 32]).0 };
    let permissions = node.access().admit_as(&login, id, Origin::Encrypted, at(0)).unwrap();
    // A change of the list must not lose the identifier.
    let permissions = node.access().readmit(&permissions, at(0));
    (node, permissions)
}

#[test]
fn a_login_and_a_client_identifier_are_one_token_as_in_an_mqtt_topic() {
    for (text, token) in [
        ("hall", "hall"),
        ("john.doe", "john//doe"),
        ("anna@example.com", "anna@example//com"),
        ("Living Room", "Living/20Room"),
        ("*", "/2a"),
        (">", "/3e"),
        ("{name}", "{name}"),
    ] {
        let (_, permissions) = log_in(text, Some(text), rules(&["u.{user}", "c.{client}", "n.{name}"], &[]));
        let allowed: Vec<_> = permissions.allowed(Publish).map(|(_, pattern)| pattern.to_string()).collect();
        assert_eq!(allowed, ["n.line".to_owned(), format!("u.{token}"), format!("c.{token}")]);
    }
    let (_, permissions) = log_in("a", Some("$kv"), rules(&["{client}.>"], &[]));
    assert!(permissions.may(Publish, "/24kv.b.c") && !permissions.may(Publish, "$kv.b.c"));
}

#[test]
fn an_identifier_that_fits_no_token_is_allowed_nothing_and_denied_everything() {
    for id in [None, Some(""), Some("+"), Some("#"), Some("a//b"), Some(&"x".repeat(600))] {
        let (_, permissions) = log_in("a", id, rules(&["own.{client}.>", "all.>"], &["all.{client}.set"]));
        assert_eq!(permissions.allowed(Publish).count(), 1, "{id:?}");
        assert!(permissions.may(Publish, "all.b.get") && !permissions.may(Publish, "all.b.set"), "{id:?}");
    }
}

#[test]
fn retained_values_and_explanations_allow_for_any_identifier() {
    let (node, permissions) = log_in("a.b", Some("plug"), rules(&["d.{user}.{client}"], &[]));
    let publisher = permissions.id().unwrap();
    assert!(node.access().may_retain(publisher, "d.a//b.lamp") && !node.access().may_retain(publisher, "d.c.lamp"));
    let explained = signed(&node).list().explain("a.b", Publish, &"d.a//b.lamp".parse().unwrap());
    assert_eq!(explained, (true, "line 3 allows d.a//b.*; it depends on the MQTT client identifier".to_owned()));
}

#[test]
fn the_new_placeholders_stand_only_in_a_field_that_older_nodes_do_not_know() {
    let line = client("a", rules(&["a.{name}", "b.{user}"], &["b.*.{client}"])).line(&name("line"));
    let personal = r#"personal = { publish = ["b.{user}"], deny = { publish = ["b.*.{client}"] } }"#;
    assert!(line.ends_with(&format!(r#"publish = ["a.{{name}}"], {personal} }}"#)), "{line}");
    fails(text("roles.a = { deny.call = ['{user}'] }").parse::<List>(), r#"personal.deny.call = ["{user}"]"#);
    fails(text("roles.anonymous = { personal.call = ['{user}'] }").parse::<List>(), "cannot use");
    fails(list("roles.a = { personal.deny.later = ['a'] }").check_fields(), "personal.deny.later");
}

#[test]
fn an_imported_login_gets_the_patterns_of_its_name_too() {
    let (_, permissions) = log_in("a.b", None, rules(&["s.{name}.>"], &["s.{name}.x"]).also_for_login("a.b"));
    let may = ["s.line.y", "s.a//b.y", "s.a//b.x", "s.a.b"].map(|topic| permissions.may(Publish, topic));
    assert_eq!(may, [true, true, false, false]);
}

proptest! {
    #[test]
    fn two_identifiers_never_share_a_topic(ids in [r"[a2e0./*> $+#]{1,3}", r"[a2e0./*> $+#]{1,3}"]) {
        let node = node("roles.anonymous = { personal.publish = ['{client}'] }");
        let [first, second] = [&ids[0], &ids[1]].map(|id| {
            let permissions = node.access().admit_as(&Login::Anonymous, Some(id), Origin::Encrypted, at(0)).unwrap();
            permissions.allowed(Publish).next().map(|(_, pattern)| pattern.clone())
        });
        prop_assert!(first.iter().all(|pattern| pattern.is_literal() && !pattern.as_str().starts_with('$')));
        prop_assert!(ids[0] == ids[1] || first.is_none() || first != second);
    }
}

#[test]
fn a_stored_list_with_personal_rules_keeps_its_meaning() {
    let realm = "plant 12D3KooWLj8xMNrd1Y7USDVLfNAcvnC3Jk2Scju46ocEqoeAgfVc".parse().unwrap();
    let mut node = Spread::new(key(0), realm, Version::default());
    assert!(node.offer(include_str!("stored/access.sig"), include_str!("stored/access.toml")).unwrap());
    let may = |topic: &str| signed(&node).list().explain("john.doe", Publish, &topic.parse().unwrap()).0;
    assert!(may("d.john//doe.plug.state") && !may("d.john//doe.plug.set") && !may("d.john_doe.plug.state"));
    assert!(node.access().has_password("john.doe"));
}
