//! A realm called `plant` with numbered keys.

use std::fmt::Debug;
use std::sync::Arc;

use sinew_access::*;
use sinew_wire::PeerId;

/// Seconds after the time at which all lists are signed.
pub(crate) fn at(seconds: i64) -> Timestamp {
    Timestamp::from_unix((1_800_000_000 + seconds) as u64)
}

pub(crate) fn key(n: u8) -> PeerId {
    SecretKey::from_seed([n; 32]).public()
}

pub(crate) fn name(text: &str) -> Name {
    text.parse().unwrap()
}

pub(crate) fn realm_key(number: u8) -> RealmKey {
    RecoveryCode::from_seed([200; 32]).realm_key("plant", number.into(), [200 + number; 32]).unwrap()
}

pub(crate) fn realm() -> Realm {
    realm_key(1).realm().clone()
}

pub(crate) fn note() -> Note {
    Note::new("anna@laptop", at(0), "test")
}

pub(crate) fn invite(n: u8) -> Invite {
    Invite::new(SecretKey::from_seed([n; 32]), realm(), Version { signer: 1, list: 1 }, vec!["host1".into()]).unwrap()
}

/// A list whose `entries` start on line 3. `@1` to `@9` stand for keys.
pub(crate) fn text(entries: &str) -> String {
    let text = format!("version = 0\nrealm = \"plant\"\n{entries}\n");
    (1..=9).fold(text, |text, n| text.replace(&format!("@{n}"), &key(n).to_string()))
}

pub(crate) fn list(entries: &str) -> List {
    text(entries).parse().unwrap()
}

pub(crate) fn empty_node() -> Spread {
    Spread::new(key(0), realm(), Version::default())
}

pub(crate) fn offer(node: &mut Spread, signed: &SignedList) -> bool {
    node.offer(&signed.head().to_string(), &signed.list().to_string()).unwrap()
}

pub(crate) fn node(entries: &str) -> Spread {
    let mut node = empty_node();
    assert!(offer(&mut node, &realm_key(1).sign_first(&list(entries), &note()).unwrap()));
    node
}

pub(crate) fn signed(node: &Spread) -> &SignedList {
    node.access().signed().unwrap()
}

/// Runs an operator's command against `node`.
pub(crate) fn change(node: &mut Spread, edit: impl FnOnce(List) -> Result<List, Error>) {
    let list = edit(node.access().draft().unwrap()).unwrap();
    let signed = node.access().sign_next(&realm_key(1), &list, &note()).unwrap();
    assert!(offer(node, &signed));
}

pub(crate) fn revoke(node: &mut Spread, target: impl ToString) {
    change(node, |list| list.revoke(&target.to_string(), at(0)));
}

pub(crate) fn admit(node: &Spread, n: u8, origin: Origin) -> Result<Arc<Permissions>, Refusal> {
    node.access().admit(&Login::Key(key(n), None), origin, at(0))
}

#[track_caller]
pub(crate) fn fails<T: Debug>(result: Result<T, impl ToString>, expected: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(expected), "{error:?} lacks {expected:?}");
}

pub(crate) fn raw_signature(n: u8, message: &str) -> Vec<u8> {
    ring::signature::Ed25519KeyPair::from_seed_unchecked(&[n; 32]).unwrap().sign(message.as_bytes()).as_ref().to_vec()
}

/// A second implementation of `access.sig`, from its documentation. It signs any text, as a later version might.
pub(crate) fn reference_head(text: &str, version: u64) -> String {
    fn tree(lines: &[&str]) -> Vec<u8> {
        let input = if let [line] = lines {
            [&[0], line.as_bytes()].concat()
        } else {
            let (left, right) = lines.split_at(lines.len().next_power_of_two() / 2);
            [vec![1], tree(left), tree(right)].concat()
        };
        ring::digest::digest(&ring::digest::SHA256, &input).as_ref().to_vec()
    }
    let sign = |n, text: &str| bs58::encode(raw_signature(n, text)).into_string();
    let (root, signer, lines) = (key(200), key(201), text.lines().collect::<Vec<_>>());
    let body = format!(
        "sinew access list 1\nrealm plant {root}\nsigner 1 {signer} {}\nlist {version} {} {} after\n\
         by anna@laptop 2027-01-15T08:00:00Z test\n",
        sign(200, &format!("sinew signer 1\nplant {root} 1 {signer}")),
        lines.len(),
        data_encoding::HEXLOWER.encode(&tree(&lines)),
    );
    format!("{body}signature {}\n", sign(201, &body))
}
