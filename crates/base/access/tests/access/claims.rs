//! Conditions, roles and patterns by the claims of a token.

use std::sync::Arc;

use proptest::prelude::*;
use sinew_access::Origin::Encrypted;
use sinew_access::Verb::{Manage, Publish, Subscribe};
use sinew_access::*;

use crate::size::size;
use crate::support::*;

const STORED: &str = include_str!("stored/claims.toml");
const REQUIRED: [(&str, &str); 2] = [("org.id", "8"), ("active", "true")];

fn lines() -> &'static str {
    STORED.splitn(3, '\n').last().unwrap()
}

fn log_in(node: &Spread, login: &str, pairs: &[(&str, &str)]) -> Result<Arc<Permissions>, Refusal> {
    let mut claims = String::new();
    pairs.iter().for_each(|(path, value)| Claims::encode(path, value, &mut claims));
    node.access().admit(&Login::Issued(login, Claims::new(&claims)), Encrypted, at(0))
}

fn member(pairs: &[(&str, &str)]) -> Result<Arc<Permissions>, Refusal> {
    log_in(&node(lines()), "web:anna", &[&REQUIRED, pairs].concat())
}

#[test]
fn a_stored_list_with_claims_keeps_its_meaning() {
    let node = node(lines());
    fails(log_in(&node, "web:anna", &REQUIRED[..1]), "lacks the claims");
    fails(log_in(&node, "web:anna", &[("org.id", "9"), ("active", "true")]), "lacks the claims");
    fails(log_in(&node, "web:anna", &[("org.id", "8\0active\0true")]), "lacks the claims");
    fails(log_in(&node, "web:gone", &REQUIRED), "revoked");

    let operator = member(&[("groups", "red"), ("groups", "/a.b"), ("realm_access.roles", "/ops")]).unwrap();
    assert_eq!(operator.allowed_texts(Publish), ["=2fa=2eb.>", "red.>"]);
    assert!(operator.may(Manage, "a") && operator.may(Subscribe, "news.blue") && !operator.may(Subscribe, "news.red"));

    // Without the claim, its allow grants nothing and its deny applies to every value.
    let plain = member(&[]).unwrap();
    assert!(plain.allowed_texts(Publish).is_empty() && !plain.may(Manage, "a") && !plain.may(Subscribe, "news.blue"));
}

#[test]
fn claims_stand_only_in_fields_that_older_nodes_do_not_know() {
    let list: List = STORED.parse().unwrap();
    let Some((_, Entry::Role(name, rules, _))) = list.get("roles.member") else { panic!("the role is missing") };
    assert_eq!(list.role(name, rules).unwrap().to_string(), STORED);

    for field in ["claimed", "require", "role_by", "fill", "audience_claim"] {
        assert!(FIELDS.contains(&field) && list.lines_with(field) == 1, "{field}");
    }
    fails(STORED.replace("claimed", "personal").parse::<List>(), "write claimed.publish");
    fails(STORED.replace("{ room =", "{ rooms =").parse::<List>(), "needs fill = { room =");
}

#[test]
fn a_saved_login_has_only_the_claims_that_its_line_uses() {
    let user = member(&[("groups", "red"), ("name", "Anna")]).unwrap();
    let id = ring::digest::digest(&ring::digest::SHA256, b"sinew issued 1\nweb:anna");
    let saved = [&[1], id.as_ref(), b"\x03web:anna\0org.id\x008\0active\0true\0groups\0red\0"].concat();
    assert_eq!(user.saved_login(), saved);

    let (login, origin) = Login::from_saved(&saved).unwrap();
    assert!(node(lines()).access().admit(&login, origin, at(0)).unwrap().is_equivalent(&user));

    let under =
        |condition: &str| node(&lines().replace("active = true", condition)).access().admit(&login, origin, at(0));
    under("later = true").unwrap();
    fails(under("active = false"), "lacks the claims");
}

#[test]
fn a_further_role_takes_nothing_away() {
    let node = node(
        "roles.worker = { subscribe = ['jobs.>'] }\n\
        roles.auditor = { subscribe = ['live.>'], read = ['audit.>'], consume = [] }\n\
        issuers.a = { issuer = 'https://a.example', audience = 'a', role = 'worker', role_by.group.x = 'auditor' }",
    );
    let user = log_in(&node, "a:anna", &[("group", "x")]).unwrap();

    for (topic, expected) in [("jobs.>", [true, true]), ("audit.>", [true, false]), ("live.>", [false, false])] {
        let topics = [topic.parse().unwrap()];
        let target = Target { topics: &topics, consumer: "c", ..Target::stream("s") };
        assert_eq!([Operation::Read, Operation::Consume].map(|row| user.grants(row, target)), expected, "{topic}");
    }
}

#[test]
fn the_patterns_of_one_token_have_a_bound() {
    let groups: Vec<_> = (0..=2048).map(|number| number.to_string()).collect();
    let pairs: Vec<_> = groups.iter().map(|group| ("groups", group.as_str())).collect();
    member(&pairs[1..]).unwrap();
    fails(member(&pairs), "4096 patterns");
}

#[test]
fn a_revocation_by_the_id_of_one_line_holds_on_all_lines_of_its_issuer() {
    let mut node = node(
        "roles.a = { publish = ['a'] }\n\
        issuers.web = { issuer = 'https://a.example', audience = 'web', role = 'a' }\n\
        issuers.mail = { issuer = 'https://a.example', audience = 'mail', claim = 'email', role = 'a' }\n\
        issuers.other = { issuer = 'https://b.example', audience = 'web', role = 'a' }",
    );
    let id = log_in(&node, "web:7", &[]).unwrap().id().unwrap();
    revoke(&mut node, id);

    fails(log_in(&node, "mail:a@b", &[("sub", "7")]), "revoked");
    log_in(&node, "mail:7", &[("sub", "8")]).unwrap();
    log_in(&node, "other:7", &[("sub", "7")]).unwrap();

    revoke(&mut node, "mail:c@d");
    change(&mut node, |list| list.to_string().replace("issuers.mail", "# issuers.mail").parse());
    fails(log_in(&node, "web:9", &[("email", "c@d")]), "revoked");
}

#[test]
fn a_new_line_for_a_shared_issuer_must_name_the_customer() {
    for (fields, is_enough) in [
        ("role = 'a'", false),
        ("role = 'a', require.ref = 'refs/heads/main'", false),
        ("role = 'a', role_by.repository.'acme/shop' = 'a'", false),
        ("role_by.repository.'acme/shop' = 'a'", true),
        ("role = 'a', require.repository_owner = 'acme'", true),
    ] {
        let issuer = "issuer = 'https://token.actions.githubusercontent.com', audience = 'a'";
        let new = list(&format!("roles.a = {{ publish = ['a'] }}\nissuers.ci = {{ {issuer}, {fields} }}"));
        assert_eq!(new.check_new_issuers(&list("")).is_ok(), is_enough, "{fields}");
        new.check_new_issuers(&new).unwrap();
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(size(32, 256)))]

    #[test]
    fn two_groups_never_share_a_room(groups in ["[2ae=._/*>$#+ {}ü\n]{1,3}", "[2ae=._/*>$#+ {}ü\n]{1,3}"]) {
        let [ours, theirs] = groups.each_ref().map(|group| member(&[("groups", group)]).unwrap());
        let topic = ours.allowed_texts(Publish)[0].replace(".>", ".a");

        prop_assert!(ours.may(Publish, &topic) && !topic.starts_with(['$', '_']) && topic.split('.').count() == 2);
        prop_assert_eq!(theirs.may(Publish, &topic), groups[0] == groups[1]);
    }
}
