//! Which list wins between two nodes, and what survives of the other.

use sinew_access::*;

use crate::support::*;

/// Updates `node` from `source` and returns the update.
fn pull(node: &mut Spread, source: &mut Spread) -> String {
    let update = source.receive(key(0), &node.request()).unwrap().unwrap();
    assert_eq!(node.receive(key(0), &update), Ok(None));
    update
}

#[test]
fn the_first_list_must_come_from_the_realm_and_be_as_new_as_the_invite() {
    let mut newcomer = Spread::new(key(0), realm(), Version { signer: 1, list: 2 });
    let stranger = RecoveryCode::from_seed([1; 32]).realm_key("plant", 9, [2; 32]).unwrap();
    let foreign = stranger.sign_first(&list(""), &note()).unwrap();
    fails(newcomer.offer(&foreign.head().to_string(), &foreign.list().to_string()), "another realm");
    let mut source = node("");
    assert!(!offer(&mut newcomer, signed(&source)));
    change(&mut source, Ok);
    assert!(offer(&mut newcomer, signed(&source)));
    assert!(!offer(&mut newcomer, signed(&node("open = true"))));
}

#[test]
fn only_changed_lines_are_sent_and_repeats_change_nothing() {
    let mut a = node(&(0..500).map(|n| format!("roles.r{n} = {{}}\n\n")).collect::<String>());
    let mut b = a.clone();
    revoke(&mut a, key(1));
    let update = pull(&mut b, &mut a);
    assert!(update.len() < 1000 && b.access().is_revoked(key(1)), "{update}");
    let generation = b.generation();
    assert_eq!((b.receive(key(0), &update), b.generation()), (Ok(None), generation));
    fails(b.receive(key(0), &format!("update \0{}\0{}", signed(&a).head(), "=0 999\n".repeat(999))), "damaged");
}

#[test]
fn revocations_survive_a_lost_list_and_a_restart() {
    let (mut loser, mut winner) = (node("revoked.@1 = {}"), node("clients.a = { key = '@1', call = ['>'] }"));
    change(&mut winner, Ok);
    pull(&mut loser, &mut winner);
    let mut restarted = empty_node();
    restarted.restore(&[&loser.access().carried().next().unwrap().to_string()]).unwrap();
    assert!(offer(&mut restarted, signed(&loser)));
    pull(&mut winner, &mut restarted);
    fails(admit(&winner, 1, Origin::Encrypted), "revoked");
    change(&mut winner, Ok);
    pull(&mut loser, &mut winner);
    assert!(loser.access().is_revoked(key(1)) && loser.access().carried().len() == 0);
}

#[test]
fn recovery_ends_the_old_key_with_its_lists_and_revocations() {
    let entries = "clients.a = { key = '@1', call = ['>'] }";
    let mut thief = node(entries);
    revoke(&mut thief, "a");
    let mut node = thief.clone();
    assert!(offer(&mut node, &realm_key(2).sign_first(&list(entries), &note()).unwrap()));
    change(&mut thief, Ok);
    assert!(!offer(&mut node, signed(&thief)));
    node.restore(&[&signed(&thief).prove(3).unwrap().to_string()]).unwrap();
    assert_eq!([1, 201, 202].map(|n| admit(&node, n, Origin::Encrypted).is_ok()), [true, false, true]);
    fails(node.access().sign_next(&realm_key(1), signed(&node).list(), &note()), "not the current realm key");
}

#[test]
fn at_the_bound_a_node_refuses_the_list_instead_of_forgetting_revocations() {
    let mut full = node(&(0..=MAX_CARRIED).map(|n| format!("revoked.d-{n} = {{}}\n")).collect::<String>());
    let (mut other, before) = (node(""), full.request());
    change(&mut other, Ok);
    fails(full.offer(&signed(&other).head().to_string(), &signed(&other).list().to_string()), "acl merge");
    assert_eq!(full.request(), before);
    change(&mut other, |newest| signed(&full).list().merge(&list(""), &newest));
    assert!(offer(&mut full, signed(&other)));
}
