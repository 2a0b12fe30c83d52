//! Parsing, editing and merging.

use sinew_access::*;
use sinew_wire::PeerId;

use crate::support::*;

#[test]
fn mistakes_name_the_line_and_the_cause() {
    for (line, cause) in [
        ("clients.a = { key = '@1', role = 'senser' }", "there is no role \"senser\""),
        ("[clients.a]", "table headers"),
        ("roles.a = { publish = [", "on one line"),
        ("roles = { a = {}, b = {} }", "on one line"),
        ("roles.a = { publish = 'a' }", "must be a list"),
        ("roles.a = { deny = ['a'] }", "must be a table"),
        ("roles.a = { call = ['a..b'] }", "call pattern"),
        ("roles.a = { deny.call = ['{nmae}'] }", "only placeholder"),
        (&format!("roles.a = {{ call = ['{}a'] }}", "{name}.".repeat(20)), "longest name"),
        ("roles.local = { call = ['{name}'] }", "cannot use {name}"),
        ("clients.'#' = { key = '@1' }", "not a name"),
        ("clients.'>' = { key = '@1' }", "not a name"),
        ("clients.'a.b' = { key = '@1' }", "not a name"),
        ("clients.a = {}", "needs a key"),
        ("clients.a = { secret = 'hunter2' }", "never the secret itself"),
        ("clients.a = { key = '@1', plain = true }", "only to a secret"),
        ("revoked.12D3KooWcut = {}", "52 characters"),
        ("invites.a = { key = '@1', nodes = true, role = 'r' }", "either"),
        ("invites.a = { key = '@1', nodes = true, until = 2027-01-01 }", "in UTC"),
        (
            "invites.a-b = { key = '@1', role = 'r' }\ninvites.a = { key = '@2', role = 'r' }\nroles.r = {}",
            "same names",
        ),
        ("open = 2027-01-01T00:00:00+02:00", "in UTC"),
        ("open = 'false'", "without quotes"),
        ("'version' = 1", "already defined on line 1"),
        ("# \u{202e}", "invisible character"),
        (&"#".repeat(MAX_LINE_BYTES + 1), "limit of 4096"),
    ] {
        let result = text(line).parse::<List>();
        fails(result.clone(), "line 3: ");
        fails(result, cause);
    }
    fails("".parse::<List>(), "needs a line version");
}

#[test]
fn lists_are_bounded() {
    let full = list(&"\n".repeat(MAX_LINES - 3));
    full.revoke(&key(1).to_string(), at(0)).expect("revocations have their own allowance");
    fails(full.open(None), "30001 lines");
    fails(format!("{full}\n").parse::<List>(), "30001 lines");
    fails("#".repeat(MAX_LIST_BYTES).parse::<List>(), "bytes in the access list");
    let id = |n: usize| PeerId::from_public_key(format!("{n:32}").as_bytes().try_into().unwrap());
    let nodes: String = (0..MAX_NODES).map(|n| format!("nodes.n{n} = {{ key = '{}' }}\n", id(n))).collect();
    fails(list(&nodes).add_node(&name("more"), key(1)), "2049 nodes");
}

#[test]
fn edits_keep_comments_and_order() -> Result<(), Error> {
    let old = list("# roles\nroles.r = { call = ['#'] }  # why\n\nclients.a = { key = '@1' } # stolen\n# end");
    let rules = Rules::default().deny(Verb::Call, "x.y")?.allow(Verb::Call, "x.>")?;
    let client = |n| Client {
        rotation: None,
        user: None,
        credential: Credential::Key(key(n)),
        role: Some(name("r")),
        rules: Rules::default(),
        plain: false,
    };
    let new = old.role(&name("r"), &rules)?.grant(&name("b"), &client(2))?.revoke("a", at(0))?;
    let expected = r#"# roles
roles.r = { call = ["x.>"], deny = { call = ["x.y"] } }  # why

clients.b = { key = "@2", role = "r" }
# end
revoked.@1 = { was = "clients.a", at = 2027-01-15T08:00:00Z } # stolen"#;
    assert_eq!(new.to_string(), text(expected));
    assert!(new.to_string().parse::<toml::Table>().is_ok());
    let diff: String = old.diff(&new).iter().map(ToString::to_string).collect();
    let starts: Vec<_> = diff.lines().map(|line| &line[..9]).collect();
    assert_eq!(starts, ["- roles.r", "+ roles.r", "- clients", "+ clients", "+ revoked"]);

    fails(new.grant(&name("c"), &client(1)), "revoked permanently");
    fails(new.grant(&name("b"), &client(3)), "exists with another key");
    fails(new.revoke("typo", at(0)), "is not a key");
    let twice = new.add_invite(&name("b"), key(3), &InviteScope::Nodes, Some(at(9)))?;
    fails(twice.revoke("b", at(0)), "clients.b or invites.b");
    assert!(twice.revoke("invites.b", at(0))?.get("clients.b").is_some());
    Ok(())
}

#[test]
fn a_change_loses_rights_unless_it_only_adds_some() {
    let changes = [
        ("", "roles.a = { call = ['x'] }", false),
        ("", "nodes.n = { key = '@2' }", false),
        ("", "open = true", false),
        ("roles.a = { call = ['x'] }", "roles.a = { call = ['x', 'y'] } # more", false),
        ("clients.a = { key = '@1', call = ['x'] }", "clients.a = { key = '@1', call = ['x'], serve = ['y'] }", false),
        ("", "revoked.@1 = {}", true),
        ("open = true", "", true),
        ("roles.a = { call = ['x', 'y'] }", "roles.a = { call = ['x'] }", true),
        ("clients.a = { key = '@1', call = ['x'] }", "clients.a = { key = '@2', call = ['x'] }", true),
        ("clients.a = { key = '@1', call = ['x'] }", "", true),
    ];
    for (before, after, loses) in changes {
        assert_eq!(list(before).loses_rights_in(&list(after)), loses, "{before} to {after}");
    }
}

#[test]
fn a_merge_takes_both_sides_or_names_the_conflict() {
    let base = list("# old\nroles.a = {}\nroles.b = {}");
    let ours =
        list("# old\nroles.a = { call = ['x'] }\nroles.b = {}\nnodes.n = { key = '@2' }\nrevoked.@1 = { at = 1 }");
    let theirs = list("roles.a = {}\n# new\nroles.c = {}\nrevoked.@1 = { at = 2 }\nrevoked.@2 = {}");
    let merged = "roles.a = { call = ['x'] }\n# new\nroles.c = {}\nrevoked.@1 = { at = 1 }\nrevoked.@2 = {}";
    assert_eq!(ours.merge(&base, &theirs).unwrap().to_string(), text(merged));
    for other in ["roles.a = { call = ['y'] }", ""] {
        fails(ours.merge(&base, &list(other)), "both versions changed roles.a:");
    }
    let uses_b = base.add_invite(&name("i"), key(3), &InviteScope::Role(name("b")), None).unwrap();
    fails(uses_b.merge(&base, &theirs), "no role \"b\"");
}

#[test]
fn a_stale_edit_cannot_overwrite_a_newer_one() {
    let mut node = node("");
    let base = signed(&node).list().clone();
    change(&mut node, |list| list.add_node(&name("a"), key(1)));
    let stale = base.add_node(&name("b"), key(2)).unwrap();
    fails(node.access().sign_next(&realm_key(1), &stale, &note()), "based on version 1, but the realm has 2");
    change(&mut node, |newest| stale.merge(&base, &newest));
    assert_eq!(base.diff(signed(&node).list()).len(), 2);
}

#[test]
fn neither_undo_nor_an_edit_lifts_a_revocation() {
    let mut node = node("clients.a = { key = '@1', call = ['>'] }");
    let first = signed(&node).list().clone();
    change(&mut node, |list| list.revoke("a", at(0))?.open(None));
    let undone = node.access().undo(&first);
    change(&mut node, |_| undone);
    assert!(node.access().is_revoked(key(1)) && !node.access().is_open(at(0)));
    change(&mut node, |_| first.to_string().replace("version = 1", "version = 3").parse());
    assert!(node.access().is_revoked(key(1)) && signed(&node).list().by_key(key(1)).is_none());
}

#[test]
fn a_pattern_that_looks_mistyped_gets_one_warning_when_it_is_added() {
    let denying = |pattern: &str| list(&format!("roles.r = {{ deny.subscribe = [{pattern:?}] }}"));
    for (pattern, advice) in [
        ("hr/data", "hr.data?"),
        ("/a/+/#", "/.a.*.>?"),
        ("hr.#", "hr.>?"),
        ("a,b", "comma"),
        ("a.%u", "{name}"),
        ("'a'", "quotes"),
    ] {
        let warnings = denying(pattern).new_warnings(&list(""));
        assert!(matches!(&warnings[..], [only] if only.contains(advice)), "{warnings:?}");
        assert!(denying(pattern).new_warnings(&denying(pattern)).is_empty());
    }
    for pattern in ["a.{name}.>", "/.a", "spBv1//0.x", "Living/20Room", "c++"] {
        assert!(denying(pattern).new_warnings(&list("")).is_empty(), "{pattern}");
    }
}

#[test]
fn only_a_certificate_is_revoked_by_name() {
    let base = "roles.r = {}\ninvites.d = { key = '@1', role = 'r' }\nclients.a = { key = '@2' }\n\
                clients.d-1 = { key = '@3' }\nrevoked.old-1 = {}";
    let check = |subject| list(&format!("{base}\nrevoked.{subject} = {{}}")).check_new_revocations(&list(base));
    assert_eq!(["d-2", "@2", "a", "d", "d-1"].map(|subject| check(subject).is_ok()), [true, true, false, false, false]);
}

#[test]
fn a_recovery_continues_the_numbering_even_after_the_highest_version() {
    let recover = |newest| realm_key(2).sign_first(&list("").continuing_after(newest).unwrap(), &note()).unwrap();
    assert_eq!([61, u64::MAX / 2].map(|newest| recover(newest).list().version()), [62, 1 << 32]);
}

#[test]
fn the_replaced_line_of_a_revocation_is_read_as_toml() {
    let list = list(r#"revoked.@1 = {was='clients.a'} # was = "clients.b""#);
    assert_eq!(["clients.a", "clients.b"].map(|id| list.was_revoked(id)), [true, false]);
}

#[test]
fn a_deny_rule_is_distinguished_from_a_missing_permission() {
    let list = list(r#"clients.a = { key = "@1", subscribe = ["t.>"], deny = { subscribe = ["t.secret"] } }"#);
    for (subject, denied) in [("t.secret", true), ("t.*", true), ("t.open", false), ("other", false), (">", false)] {
        assert_eq!(list.denies("a", Verb::Subscribe, &subject.parse().unwrap()), denied, "{subject}");
    }
}
