//! Feeds one input to every decoder. The fuzz target `access` includes this file too.

use std::sync::LazyLock;

use sinew_access::introduction::{Hello, Verdict};
use sinew_access::report::{AccessError, NodeReport, NodeState};
use sinew_access::request::{Introduction, JoinAnswer, Request};
use sinew_access::*;
use sinew_wire::channel::Assembler;
use sinew_wire::{Frame, FrameKind};

/// A node, and one valid text of each format.
static SAMPLES: LazyLock<(Realm, Spread, Vec<String>)> = LazyLock::new(|| samples().unwrap());

fn samples() -> Result<(Realm, Spread, Vec<String>), Error> {
    let (code, secret) = (RecoveryCode::from_seed([1; 32]), SecretKey::from_seed([3; 32]));
    let (key, id, now) = (code.realm_key("plant", 1, [2; 32])?, secret.public(), Timestamp::from_unix(9));
    let (realm, note) = (key.realm().clone(), Note::new("a", now, "b"));
    let (password, credential) = Credential::generate_secret([4; 32]);
    let list = format!(
        "version = 1\nrealm = 'plant'\nroles.r = {{ call = ['{{name}}.>'], deny.call = ['*.b'] }} # c\n\
         invites.d = {{ key = '{id}', role = 'r', until = 2030-01-01T00:00:00Z }}\nrevoked.d-2 = {{}}\n\
         clients.s = {{ {credential}, role = 'r', plain = true }}\nclients.n = {{ nkey = '{NKEY}' }}\n"
    );
    let first = key.sign_first(&list.parse()?, &note)?;
    let mut node = Spread::new(id, realm.clone(), Version::default());
    node.offer(&first.head().to_string(), &first.list().to_string())?;
    let (mut ahead, second) = (node.clone(), node.access().sign_next(&key, first.list(), &note)?);
    ahead.offer(&second.head().to_string(), &second.list().to_string())?;
    let (update, proof) = (ahead.receive(id, &node.request())?.unwrap(), first.prove(5).unwrap());
    let invite = Invite::new(secret, realm.clone(), Version::default(), vec!["host".into()])?;
    let certificate = invite.certify("d-1".parse()?, realm.root(), Some(Timestamp::from_unix(99)));
    let mut texts = vec![String::new(), list, format!("{update}\0{proof}"), proof.to_string(), ahead.request()];
    texts.extend([second.head().to_string(), certificate.to_string(), format!("s.{password}"), now.to_string()]);
    texts.extend([invite.reveal(), code.reveal(), key.reveal(), format!("{:76}plant host", "")]);
    texts.push(InviteFile { name: "d".parse()?, until: Some(now), invite: invite.clone() }.reveal());
    texts.push(RealmKeyFile { key, nodes: vec!["a".into()], servers: vec!["b".into()] }.reveal());
    texts.push(["s", "a@b", "a_b"].map(|user| format!("{user}:$6$AAAA${}==\n", "A".repeat(86))).concat());
    texts.push(JoinFile { invite, list: Some((first.head().to_string(), first.list().to_string())) }.reveal());
    texts.push(format!("$7$101$AAAA${}==", "A".repeat(86)));
    let report = NodeReport::new(id, "n".into(), Some(certificate.clone()), NodeState::Answered);
    let hello = Hello::Node { certificate: Box::new(certificate.clone()), sync: node.request() };
    let join = Request::Join(Introduction { certificate, mesh: vec!["m".into()], sync: node.request() });
    texts.extend([serde_json::json!({ "Ok": [report] }).to_string(), serde_json::json!(join).to_string()]);
    let verdict = Verdict::Admitted { sync: update, confirmed: true };
    texts.extend([serde_json::json!(hello).to_string(), serde_json::json!(verdict).to_string()]);
    Ok((realm, node, texts))
}

const NKEY: &str = "UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4";

/// The first four bytes choose a valid sample and a range in it; the rest replaces that range. Random text alone would
/// not reach the code behind a signature.
pub(crate) fn exercise(input: &[u8]) {
    let [sample, high, low, length, insert @ ..] = input else { return };
    let (realm, node, samples) = &*SAMPLES;
    let sample = samples[usize::from(*sample) % samples.len()].as_bytes();
    let (start, rest) = sample.split_at(usize::from(u16::from_be_bytes([*high, *low])) % (sample.len() + 1));
    let bytes = [start, insert, rest.get(usize::from(*length)..).unwrap_or_default()].concat();
    let text = &*String::from_utf8_lossy(&bytes);
    let (id, now, access) = (realm.root(), Timestamp::from_unix(0), node.access());
    let original = access.signed().unwrap().list();

    if let Ok(list) = text.parse::<List>() {
        assert!(list.entries().eq(list.to_string().parse::<List>().unwrap().entries()));
        let _ = (original.merge(original, &list), list.revoke("s", now));
        let _ = (list.new_warnings(original), list.check_new_revocations(original));
        let _ = list.explain("s", Verb::Call, &"s.a".parse().unwrap());
    }
    if let Ok(certificate) = text.parse::<Certificate>() {
        assert_eq!(certificate.to_string().parse().as_ref(), Ok(&certificate));
        let admitted = access.admit(&Login::Key(certificate.key, Some(&certificate)), Origin::Encrypted, now);
        assert!(admitted.is_err() || samples.contains(&certificate.to_string()));
    }
    exercise_files(text, original);
    exercise_channel(&bytes);
    let nkey = |nkey, signature| Login::Nkey { nkey, nonce: &[0; 16], signature };
    for login in [Login::token(text), nkey(text, ""), nkey(NKEY, text)] {
        assert!(access.admit(&login, Origin::Owner, now).is_err() || samples.iter().any(|sample| sample == text));
    }
    let _ = (text.parse::<Invite>(), text.parse::<RecoveryCode>(), text.parse::<RealmKey>(), text.parse::<Realm>());
    let _ = (text.parse::<JoinFile>(), Credential::parse_password(text));
    let _ = (text.parse::<Timestamp>(), text.parse::<Verb>(), text.parse::<Revoked>());
    assert!(NodeVerifier::new(realm.clone(), Version::default()).verify(id, text, None, now).is_err());

    // With a correct checksum, to reach the fields of an invite.
    let payload = &bytes[..bytes.len().min(128)];
    let checksum = ring::digest::digest(&ring::digest::SHA256, &[b"sinew1", payload].concat());
    let code = format!("sinew1{}", bs58::encode([payload, &checksum.as_ref()[..4]].concat()).into_string());
    assert!(code.parse::<Invite>().ok().is_none_or(|invite| invite.reveal() == code));

    let mut node = node.clone();
    let _ = (node.receive(id, text), node.offer(text, text), node.restore(&[text]));
    assert_eq!(original.diff(node.access().signed().unwrap().list()), []);
    assert_eq!(node.access().carried().len(), 0);
}

fn exercise_files(text: &str, list: &List) {
    if let Ok(file) = text.parse::<PasswordFile>() {
        let mut names = std::collections::BTreeSet::new();
        assert!(file.users(list).into_iter().all(|user| names.insert(user.name)), "two users share a name");
    }
    if let Ok(written) = text.parse::<InviteFile>().map(|file| file.reveal()) {
        assert_eq!(written.parse::<InviteFile>().unwrap().reveal(), written);
    }
    if let Ok(written) = text.parse::<RealmKeyFile>().map(|file| file.reveal()) {
        assert_eq!(written.parse::<RealmKeyFile>().unwrap().reveal(), written);
    }
}

/// The JSON and the frames of the access channel, and the JSON of introductions.
fn exercise_channel(bytes: &[u8]) {
    let _ = (serde_json::from_slice::<Request>(bytes), serde_json::from_slice::<JoinAnswer>(bytes));
    let _ = serde_json::from_slice::<Result<Vec<NodeReport>, AccessError>>(bytes);
    let _ = (serde_json::from_slice::<Hello>(bytes), serde_json::from_slice::<Verdict>(bytes));
    let mut assembler = Assembler::default();
    for body in bytes.split(|byte| *byte == b'\n') {
        let Ok(message) = assembler.push(Frame { kind: FrameKind::Mesh, body, allocation: None, is_split: false }, 16)
        else {
            break;
        };
        assert!(message.is_none_or(|message| message.len() <= 16));
    }
}
