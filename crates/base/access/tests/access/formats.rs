//! Signatures, proofs and the texts that people copy.

use sinew_access::*;

use crate::support::*;

fn saved_on_windows(text: impl ToString) -> String {
    format!("\u{feff}{}", text.to_string().replace('\n', "\r\n"))
}

#[test]
fn heads_match_the_documented_format_and_every_line_has_a_proof() {
    let realm = realm();
    for extra in 0..16 {
        let node = node(&(0..extra).map(|n| format!("roles.r{n} = {{}}\n")).collect::<String>());
        let signed = signed(&node);
        assert_eq!(signed.head().to_string(), reference_head(&signed.list().to_string(), 1));
        for (line, entry) in signed.list().entries() {
            let proof = signed.prove(line).unwrap().to_string();
            assert_eq!(LineProof::verify(&realm, &proof).unwrap().entry(), entry);
            let moved = proof.replacen(&line.to_string(), &(line + 1).to_string(), 1);
            for wrong in [moved, proof.replacen('\n', "\n#", 1)] {
                fails(LineProof::verify(&realm, &wrong), "changed after signing");
            }
        }
        assert!(signed.prove(0).is_none() && signed.prove(extra + 4).is_none());
    }
}

#[test]
fn any_damaged_byte_keeps_the_node_closed_until_it_gets_a_valid_list() {
    let (source, mut node) = (node("open = true"), empty_node());
    let (head, list) = (signed(&source).head().to_string(), signed(&source).list().to_string());
    let damage =
        |text: &str, at: usize| format!("{}{}{}", &text[..at], char::from(text.as_bytes()[at] ^ 2), &text[at + 1..]);
    assert!((0..head.len()).all(|at| node.offer(&damage(&head, at), &list).is_err()));
    assert!((0..list.len()).all(|at| node.offer(&head, &damage(&list, at)).is_err()));
    fails(node.offer(&reference_head(&list, 2), &list), "changed after signing");
    fails(admit(&node, 201, Origin::Owner), "no valid access list");
    fails(node.access().admit_node(key(1), None, true, at(0)), "no valid access list");
    assert_eq!(node.offer(&saved_on_windows(head), &saved_on_windows(list)), Ok(true));
    assert!(admit(&node, 1, Origin::Encrypted).is_ok());
}

#[test]
fn the_largest_head_fits_its_bound() {
    let key = RecoveryCode::from_seed([1; 32]).realm_key(&"r".repeat(64), u32::MAX, [2; 32]).unwrap();
    let note = Note::new(&"a b".repeat(99), at(1 << 40), &format!("\n{}", "é".repeat(999)));
    let list = List::new(key.realm()).to_string().replace("= 0", "= 9000000000000000000").parse().unwrap();
    let first = key.sign_first(&list, &note).unwrap();
    let mut node = Spread::new(key.secret().public(), key.realm().clone(), Version::default());
    offer(&mut node, &first);
    for step in 1..20 {
        let next = node.access().sign_next(&key, signed(&node).list(), &note).unwrap();
        assert!(offer(&mut node, &next));
        assert_eq!(next.head().includes(first.head()), step <= 16);
    }
}

#[test]
fn secrets_survive_copying_and_detect_truncation() {
    let text = invite(1).reveal();
    let wrapped: Invite = saved_on_windows(format!(" {}\n  {}\n", &text[..70], &text[70..])).parse().unwrap();
    assert_eq!((wrapped.reveal(), wrapped.realm()), (text.clone(), &realm()));
    (0..text.len()).for_each(|end| fails(text[..end].parse::<Invite>(), "copy it again"));
    let code: RecoveryCode = saved_on_windows(RecoveryCode::from_seed([200; 32]).reveal()).parse().unwrap();
    let file = code.realm_key("plant", 1, [201; 32]).unwrap().reveal();
    assert_eq!(saved_on_windows(&file).parse::<RealmKey>().unwrap().reveal(), realm_key(1).reveal());
    fails(file.replace("signer 1", "signer 2").parse::<RealmKey>(), "damaged");
    assert_eq!(format!("{code:?}"), format!("RecoveryCode(SecretKey(for {}))", key(200)));
}

#[test]
fn certificates_match_the_documented_format() {
    for (until, date) in [(None, ""), (Some(at(0)), " 2027-01-15T08:00:00Z")] {
        let claim = format!("by {}{date}", key(2));
        let signature = bs58::encode(raw_signature(1, &format!("sinew certificate 1 {}\n{claim}", key(200))));
        let text = format!("{claim} by {} {}", key(1), signature.into_string());
        let certificate = invite(1).certify(name("by"), key(2), until);
        assert_eq!(certificate.to_string(), text);
        assert_eq!(saved_on_windows(text + "\n").parse(), Ok(certificate));
    }
}

#[test]
fn nkeys_have_the_checksum_of_nats() {
    let nkey = "UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4";
    assert_eq!(Credential::parse_nkey(nkey).unwrap().to_string(), format!("nkey = \"{nkey}\""));
    fails(Credential::parse_nkey(&nkey.replace("RCS", "RSC")), "mistyped");
}
