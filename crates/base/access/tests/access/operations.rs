//! The table of operations, and the fields that narrow or limit a line.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_access::*;

use crate::support::*;

fn permissions(fields: &str) -> Arc<Permissions> {
    let roles = r#"roles.base = { subscribe = ["o.>"], quota = { rate = 1000, streams = 2 } }"#;
    admit(&node(&format!("{roles}\nclients.a = {{ key = \"@1\", {fields} }}")), 1, Origin::Encrypted).unwrap()
}

#[test]
fn the_manual_has_the_table() {
    let row = |operation: &Operation| {
        let needs: Vec<_> = operation.needs().iter().map(ToString::to_string).collect();
        format!("| `{operation}` | {} | {} |\n", operation.description(), needs.join(", "))
    };
    let table: String = Operation::ALL.iter().map(row).collect();

    let manual = std::fs::read_to_string("../../../docs/reference/permissions.md").unwrap();
    assert!(manual.contains(&format!("---|\n{table}\n")), "permissions.md needs these rows:\n{table}");
}

#[test]
fn read_and_consume_follow_subscribe_unless_a_line_has_them() {
    let topics = ["o.>".parse().unwrap()];
    let target = Target { topics: &topics, consumer: "c", ..Target::stream("o") };
    for (fields, expected) in [
        (r#"role = "base""#, "subscribe read consume add-consumer"),
        (r#"include = ["base"], consume = []"#, "subscribe read"),
        (r#"role = "base", consume = ["o.other"]"#, "subscribe read"),
        (r#"role = "base", read = []"#, "subscribe"),
        (r#"role = "base", deny = { read = [">"] }"#, "subscribe"),
        // A pattern whose placeholder has no value must not bring the default back.
        (r#"role = "base", personal = { read = ["o.{client}"] }"#, "subscribe"),
        (r#"read = ["o.>"]"#, "read consume add-consumer"),
        (r#"read = ["o.>"], deny = { subscribe = [">"] }"#, ""),
        (r#"consume = ["o.c"]"#, "consume"),
        (r#"consume = ["o.c"], deny = { subscribe = ["o.secret"] }"#, ""),
    ] {
        let permissions = permissions(fields);
        let asked = ["subscribe", "read", "consume", "add-consumer"].into_iter();
        let allowed: Vec<_> = asked.filter(|name| permissions.grants(name.parse().unwrap(), target)).collect();
        assert_eq!(allowed.join(" "), expected, "{fields}");
    }
}

#[test]
fn an_owner_in_consume_allows_only_own_consumers_queues_and_managed_streams() {
    let line = permissions(r#"subscribe = ["o.>", "$queue.q.>"], manage = ["m"], consume = ["$own.{name}"]"#);
    assert_eq!(line.consumer_owners().collect::<Vec<_>>(), ["$own.a"]);

    // What it may do with another's consumer, and with its own.
    for (stream, consumer, topic, expected) in [
        ("o", "c", "o.>", [false, true]),
        ("o", "workers", "o.>", [false, true]),
        ("o", "workers", "$queue.q.>", [false, true]),
        ("hr", "a", "hr.>", [false, false]),
        ("q", "workers", "$queue.q.>", [true, true]),
        ("r", "workers", "$queue.r.>", [false, false]),
        ("m", "c", "o.>", [true, true]),
        ("m", "c", "hr.>", [false, false]),
    ] {
        let topics = [topic.parse().unwrap()];
        let target = |is_own| Target { topics: &topics, consumer, is_own, ..Target::stream(stream) };
        let allowed = [false, true].map(|is_own| line.grants(Operation::Consume, target(is_own)));
        assert_eq!(allowed, expected, "{stream}.{consumer} on {topic}");
    }

    let topics = ["o.>".parse().unwrap()];
    let own = Target { topics: &topics, consumer: "c", is_own: true, ..Target::stream("o") };
    for fields in [r#"consume = []"#, r#"consume = ["$own.{name}"], deny = { consume = [">"] }"#] {
        assert!(!permissions(&format!("role = 'base', {fields}")).grants(Operation::Consume, own), "{fields}");
    }
}

#[test]
fn a_stored_list_with_the_fields_of_0_1_3_is_written_as_it_was_read() {
    let stored = include_str!("stored/rights.toml");
    let list: List = stored.parse().unwrap();
    list.check_fields().unwrap();

    for (_, entry) in list.entries() {
        if let Entry::Role(name, rules, _) = entry {
            assert_eq!(list.role(name, rules).unwrap().to_string(), stored);
        }
    }
    assert_eq!(["read", "quota", "manage_prefix"].map(|field| list.lines_with(field)), [1; 3]);

    let may_manage = |stream| list.explain_operation("local", Operation::Remove, Target::stream(stream)).0;
    assert_eq!(["team-a", "team", "team-audit-1"].map(may_manage), [true, false, false]);
}

#[test]
fn mistakes_in_these_fields_are_named() {
    for (fields, problem) in [
        (r#"manage = ["team-*"]"#, r#"write manage_prefix = ["team-"]"#),
        (r#"manage_prefix = ["$"]"#, "the start of a stream's name"),
        (r#"consume = ["orders"]"#, "STREAM.CONSUMER"),
        (r#"include = ["local"]"#, "includes others"),
        (r#"quota = { rate = "1MiB" }"#, "without a unit"),
        ("quota = { retained = 5 }", "can only be 0"),
        ("quota = { sockets = 5 }", "unknown field"),
    ] {
        fails(
            text(&format!("roles.local = {{ {fields} }}")).parse::<List>().and_then(|list| list.check_fields()),
            problem,
        );
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the start of virtual time")]
fn a_login_sends_at_the_rate_of_its_own_line() {
    let permissions = permissions(r#"role = "base", quota = { rate = 100 }"#);
    assert_eq!(permissions.quota(Quota::Streams), Some(2));

    let permit = Permit::new(permissions, None);
    let start = Instant::now();
    let passed = (0..1_000).filter(|step| permit.spend(10, start + Duration::from_millis(step * 10)).is_ok());
    assert_eq!(passed.count(), 110, "ten seconds, and one at once");
}
