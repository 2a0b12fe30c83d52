//! Devices with invites of their own, and nodes that save neither their key nor their list.

use sinew_access::introduction::{Hello, Verdict, realm_proof};
use sinew_access::*;

use crate::support::*;

/// The marks are written out, because lists store them.
const HOUSE: &str = "\
invites.all = { key = '@1', nodes = true }
invites.laptop = { key = '@2', nodes = true } # for one device
invites.phone = { key = '@3', nodes = true } # for one device # Anna's
clients.guest = { key = '@4', publish = ['a'] }
nodes.worker = { key = '@9' } # key not saved";

/// Which members are admitted after the revocation. Each is given by its invite, its name and its key.
fn staying<const N: usize>(target: &str, members: [(u8, &str, u8); N]) -> Result<[bool; N], Error> {
    let members = members.map(|(issuer, host, n)| invite(issuer).certify(name(host), key(n), None));
    let mut node = node(HOUSE);
    let list = node.access().revoke(&node.access().draft()?, target, &members, at(0))?;

    change(&mut node, |_| Ok(list));
    Ok(members.map(|member| node.access().admit_node(member.key, Some(&member), true, at(0)).is_ok()))
}

#[test]
fn a_device_is_revoked_whole_by_any_of_its_names() {
    for host in ["laptop", "thinkpad"] {
        for target in ["laptop", "invites.laptop", host, &key(6).to_string()] {
            let members = [(2, host, 5), (2, host, 6), (3, "phone", 7), (1, "pc", 8)];
            assert_eq!(staying(target, members).unwrap(), [false, false, true, true], "{target}");
        }
    }
}

#[test]
fn an_older_line_keeps_no_program_of_a_device() {
    for target in ["laptop", "worker"] {
        assert_eq!(staying(target, [(2, "a", 9), (2, "b", 6), (3, "phone", 7)]).unwrap(), [false, false, true]);
    }
}

#[test]
fn expelling_a_node_of_a_shared_invite_leaves_the_devices() {
    assert_eq!(staying("pc", [(1, "pc", 5), (1, "tv", 6), (2, "laptop", 7)]).unwrap(), [false, false, true]);
}

#[test]
fn a_node_cannot_draw_a_revocation_to_itself_by_its_name() {
    fails(staying("pc", [(2, "pc", 5), (1, "pc", 6)]), "ambiguous");
    fails(staying("guest", [(2, "guest", 5)]), "ambiguous");
    assert_eq!(staying("phone", [(2, "phone", 5), (3, "pixel", 6)]).unwrap(), [true, false]);
}

#[test]
fn marks_are_comments() {
    let marked = list(HOUSE);
    let plain = list(&HOUSE.replace(" # for one device", "").replace(" # key not saved", ""));
    assert!(marked.entries().eq(plain.entries()));
    assert!(marked.is_unsaved_key(key(9)) && !plain.is_unsaved_key(key(9)));

    let again = [2, 3, 3].iter().fold(plain, |list, n| list.mark_device_invite(key(*n)).unwrap());
    assert_eq!(again.mark_unsaved_key(key(9)).unwrap().to_string(), marked.to_string());
}

#[test]
fn an_unconfirmed_list_admits_only_the_owner_and_the_realm_key() {
    let access = node(&format!("{HOUSE}\nopen = true")).access().clone().unconfirmed();
    let refusal = |login, origin| access.admit(&login, origin, at(0)).err();

    for origin in [Origin::Loopback, Origin::Encrypted] {
        assert_eq!(refusal(Login::Key(key(4), None), origin), Some(Refusal::ListUnconfirmed));
        assert_eq!(refusal(Login::token("guest.x"), origin), Some(Refusal::ListUnconfirmed));
        assert_eq!(refusal(Login::Key(key(201), None), origin), None);
    }
    assert_eq!(refusal(Login::Anonymous, Origin::Encrypted), Some(Refusal::ListUnconfirmed));
    assert_eq!(refusal(Login::Anonymous, Origin::Owner), None);
}

#[test]
fn only_an_operator_who_knows_nothing_more_confirms_a_list() {
    let old = node(HOUSE);
    let mut new = old.clone();
    revoke(&mut new, "guest");

    assert!(new.is_as_new_as(&old.request()) && new.is_as_new_as(&new.request()));
    assert!(!old.is_as_new_as(&new.request()) && !old.is_as_new_as(&empty_node().request()));
}

#[test]
fn the_messages_of_an_introduction_are_stable() {
    let proven = format!("sinew introduction 1\nplant {} {} {}", key(200), key(1), key(2));
    let hash = ring::digest::digest(&ring::digest::SHA256, proven.as_bytes());
    assert_eq!(realm_proof(&realm(), key(1), key(2)), data_encoding::HEXLOWER.encode(hash.as_ref()));

    let certificate = invite(1).certify(name("pc"), key(5), None);
    let hello = Hello::Node { certificate: Box::new(certificate.clone()), sync: "r".into() };
    let expected = format!(r#"[{{"Node":{{"certificate":"{certificate}","sync":"r"}}}},"Operator"]"#);
    assert_eq!(serde_json::to_string(&[hello, Hello::Operator]).unwrap(), expected);

    let admitted = Verdict::Admitted { sync: "u".into(), confirmed: true };
    let verdicts = [admitted, Verdict::Revoked("p".into()), Verdict::Refused("r".into()), Verdict::NoList];
    let expected = r#"[{"Admitted":{"sync":"u","confirmed":true}},{"Revoked":"p"},{"Refused":"r"},"NoList"]"#;
    assert_eq!(serde_json::to_string(&verdicts).unwrap(), expected);
}
