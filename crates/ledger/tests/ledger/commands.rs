//! `new`, `export` and `verify`, and the files in `stored`. Those were written by the commit that introduced format 1:
//! never regenerate them. Operator a had 6 entries, a proof against d, and a seventh entry in an open round.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use data_encoding::BASE64;
use serde_json::Value;
use sinew_client::Identity;
use sinew_ledger::{Header, Kind, Roster, Statement};

use crate::consortium::{Consortium, NAMES, append, stream};

const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/ledger/stored");

fn identity(number: usize) -> Identity {
    Identity::from_seed([number as u8; 32])
}

fn with_keys() -> Consortium {
    let all = Consortium::empty();
    for (number, name) in NAMES.iter().enumerate() {
        let path = all.path(&format!("{name}.id"));
        fs::write(&path, identity(number).reveal()).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
    }
    all
}

fn copy(all: &Consortium, files: &[&str], into: &str) {
    fs::create_dir_all(all.path(into)).unwrap();
    for file in files {
        fs::copy(Path::new(STORED).join(file), all.path(into).join(file)).unwrap();
    }
}

fn stored() -> Consortium {
    let all = with_keys();
    copy(&all, &["operators", "export.jsonl", "receipt.json", "status.json"], "");
    copy(&all, &["operators", "batches", "journal"], "a");
    all
}

#[tokio::test]
async fn a_directory_of_format_1_continues() {
    let mut all = with_keys();
    NAMES.iter().for_each(|name| all.start_node(name, "tls://127.0.0.1:0"));
    all.create().await;
    copy(&all, &["batches", "journal"], "a");
    // One operator's batches serve any other.
    copy(&all, &["batches"], "b");
    NAMES[..3].iter().for_each(|name| all.run(name, ""));
    assert_eq!(stream(&all.client(2).await, 7).await[5..], [&b"5"[..], b"open"]);
    assert_eq!(append(all.client(0).await, "2".to_owned()).await["index"], 2);
    all.status("a", "the old proof", |status| !status["operators"][3]["signed_twice"].is_null()).await;
}

#[test]
fn documents_of_version_1_verify() {
    let all = stored();
    assert_eq!(all.succeeds("export l --dir a"), fs::read_to_string(all.path("export.jsonl")).unwrap());
    let found = all.succeeds("verify receipt.json export.jsonl status.json --operators operators");
    assert!(
        found.contains("entry 3 of l is final") && found.contains("6 entries of l") && found.contains("d signed two")
    );
    fs::write(all.path("entry"), "6").unwrap();
    all.succeeds("verify receipt.json --entry entry --operators operators");
    all.fails("verify receipt.json --entry operators --operators operators", "entry 3 differs");
    all.fails("verify operators --operators operators", "no receipt, export or status");
}

#[test]
fn verify_names_a_changed_a_removed_and_a_moved_entry() {
    let all = stored();
    let lines: Vec<_> = fs::read_to_string(all.path("export.jsonl")).unwrap().lines().map(str::to_owned).collect();
    let at = |index: u64| lines.iter().position(|line| line.contains(&format!("\"index\":{index},"))).unwrap();
    let finds = |reason: &str, change: &dyn Fn(&mut Vec<String>)| {
        let mut changed = lines.clone();
        change(&mut changed);
        fs::write(all.path("changed"), changed.join("\n")).unwrap();
        all.fails("verify changed receipt.json --operators operators", reason);
    };
    let replace = |line: &mut String, from: &str, to: &str| *line = line.replace(from, to);
    finds("entry 4 is not the one", &|lines| replace(&mut lines[at(4)], "\"text\":\"3", "\"text\":\"4"));
    finds("entry 4 is not the one", &|lines| replace(&mut lines[at(4)], "\"operator\":\"a", "\"operator\":\"b"));
    finds("entry 4 is missing", &|lines| _ = lines.remove(at(4)));
    finds("entry 4 is missing or out of place", &|lines| lines.swap(at(4), at(5)));
    finds("entry 4 is not the one", &|lines| {
        lines.swap(at(4), at(5));
        replace(&mut lines[at(4)], "\"index\":5", "\"index\":4");
        replace(&mut lines[at(5)], "\"index\":4", "\"index\":5");
    });
    finds("from entry 2, is missing", &|lines| _ = lines.drain(at(1) + 1..=at(2)));
    finds("it is not what a, b, c", &|lines| replace(&mut lines[1], "\"count\":1", "\"count\":2"));
    finds("in this ledger", &|lines| replace(&mut lines[0], "\"l\"", "\"other\""));
    finds("cut short before entry 3", &|lines| lines.truncate(at(2) + 1));
    finds("a receipt proves entry 3", &|lines| {
        lines.truncate(at(2) + 1);
        lines.push("{\"end\":{\"entries\":2}}".to_owned());
    });
}

#[test]
fn verify_refuses_a_changed_receipt_and_names_those_who_signed_a_fork() {
    let all = stored();
    let receipt: Value = serde_json::from_slice(&fs::read(all.path("receipt.json")).unwrap()).unwrap();
    let write = |change: &dyn Fn(&mut Value)| {
        let mut changed = receipt.clone();
        change(&mut changed);
        fs::write(all.path("changed"), serde_json::to_string_pretty(&changed).unwrap()).unwrap();
    };
    for (field, value) in [("index", Value::from(5)), ("id", "other".into()), ("sha256", "0".repeat(64).into())] {
        write(&|receipt| receipt[field] = value.clone());
        all.fails("verify changed --operators operators", "is not the one that the operators signed");
    }
    write(&|receipt| receipt["batch"]["signatures"].as_object_mut().unwrap().retain(|name, _| name.as_str() < "c"));
    all.fails("verify changed --operators operators", "too few operators have signed");

    // More than f liars can fork a ledger, but not deny it.
    let roster = Roster::parse("l", &fs::read_to_string(all.path("operators")).unwrap()).unwrap();
    write(&|receipt| {
        let batch = &mut receipt["batch"];
        batch["bundles"] = "0".repeat(64).into();
        let header: Header = serde_json::from_value(batch.clone()).unwrap();
        let kind: Kind = serde_json::from_value(batch["kind"].clone()).unwrap();
        let vote = Statement::new(kind, header.height, batch["round"].as_u64().unwrap() as u32, Some(header.hash()));
        for (number, name) in NAMES.iter().enumerate() {
            batch["signatures"][name] =
                BASE64.encode(&vote.sign(&roster.signer(identity(number)).unwrap()).signature).into();
        }
    });
    all.succeeds("verify changed --operators operators");
    all.fails("verify export.jsonl changed --operators operators", "another final batch here\na signed two");
}

#[test]
fn a_torn_end_is_dropped_and_other_damage_refused() {
    let all = stored();
    let (path, run) = (all.path("a/batches"), "run l --dir a --identity a.id");
    let whole = fs::read(&path).unwrap();
    fs::write(&path, [&whole[..], &[0; 100]].concat()).unwrap();
    assert!(all.succeeds("export l --dir a").ends_with("{\"end\":{\"entries\":6}}\n"));
    fs::write(&path, &whole[..whole.len() - 1]).unwrap();
    assert!(!all.succeeds("export l --dir a").contains("\"index\":6"));
    all.fails(run, "batches are missing");
    for at in [90, 150] {
        let mut damaged = whole.clone();
        damaged[at] ^= 1;
        fs::write(&path, damaged).unwrap();
        all.fails(run, "is damaged at byte 88");
    }
    fs::write(&path, whole).unwrap();
    all.fails("run l --dir a --identity b.id", "belongs to another ledger, operator or version");
    all.fails("run other --dir a --identity a.id", "belongs to another ledger, operator or version");
    fs::remove_file(all.path("a/journal")).unwrap();
    all.fails(run, "journal is missing");
}

#[test]
fn new_refuses_what_cannot_work() {
    let all = stored();
    let operators = fs::read_to_string(all.path("operators")).unwrap();
    let first = operators.lines().next().unwrap();
    for (text, reason) in [
        (operators.replacen(first, "", 1), "it names 3 operators, but a ledger has 4, 7, 10 or 13"),
        (format!("{operators}e{first}"), "line 5: an earlier line, that of a, has the same name or key"),
        (operators.replacen("12D3", "", 1), "is not a key"),
        (operators.replacen("tls://", "ftp://", 1), "line 1"),
        ("a b".to_owned(), "expected NAME KEY SERVER"),
    ] {
        fs::write(all.path("wrong"), text).unwrap();
        all.fails("new l --operators wrong", reason);
    }
    all.fails("new a.b --operators operators", "is not a name");
    all.fails("new l --dir a --operators operators", "already holds a ledger");
    all.fails("status l", "holds no ledger");

    // The id does not depend on the order of the lines, on comments or on servers.
    let reordered: String = operators.lines().rev().map(|line| line.replace("tls:", "quic:") + " # note\n").collect();
    fs::write(all.path("reordered"), reordered).unwrap();
    assert!(
        all.succeeds("new l --operators reordered").contains(&Roster::parse("l", &operators).unwrap().id().to_string())
    );
}
