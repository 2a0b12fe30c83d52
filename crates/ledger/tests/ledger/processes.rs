//! Real operators with liars, crashes and outages. `benches/store/ledger` has the long versions.

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use sinew_client::{CallError, Client, Identity};

use crate::consortium::{Consortium, LEDGER, NAMES, PATIENCE, SINEW, append, stream, text, try_append, until};

async fn honest_clients(all: &Consortium) -> Vec<Client> {
    vec![all.client(0).await, all.client(1).await, all.client(2).await]
}

/// The streams are equal, and have each entry once, at the index of its receipt.
async fn assert_streams(clients: &[Client], receipts: &[Value]) {
    let index = |receipt: &Value| receipt["index"].as_u64().unwrap();
    let last = receipts.iter().map(index).max().unwrap();
    let first = stream(&clients[0], last).await;
    for client in &clients[1..] {
        assert_eq!(stream(client, last).await, first);
    }
    for receipt in receipts {
        let places = first.iter().zip(1..).filter(|(entry, _)| **entry == receipt["id"].as_str().unwrap().as_bytes());
        assert_eq!(places.map(|(_, index)| index).collect::<Vec<u64>>(), [index(receipt)]);
    }
}

/// Appends at a, b and c in turn: at least once for each turn of the proposers, and until a's report of d satisfies `seen`.
async fn append_until(all: &Consortium, clients: &[Client], receipts: &mut Vec<Value>, seen: impl Fn(&Value) -> bool) {
    let least = receipts.len() + 9;
    until("the liar to be noticed", async || {
        receipts.push(append(clients[receipts.len() % 3].clone(), receipts.len().to_string()).await);
        let status = all.status("a", "a report", |_| true).await;
        (receipts.len() >= least && seen(&status["operators"][3])).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_second_proposal_or_vote_is_proven() {
    for (lie, kind) in [("two-proposals", "proposal"), ("two-votes", "pre")] {
        let (mut all, mut receipts) = (Consortium::new().await, Vec::new());
        NAMES[..3].iter().for_each(|name| all.run(name, ""));
        all.run("d", &format!("--lie {lie}"));
        let clients = honest_clients(&all).await;
        append_until(&all, &clients, &mut receipts, |liar| !liar["signed_twice"].is_null()).await;
        assert_streams(&clients, &receipts).await;

        for name in &NAMES[..3] {
            let status =
                all.status(name, "the proof", |status| !status["operators"][3]["signed_twice"].is_null()).await;
            assert!((0..3).all(|honest| status["operators"][honest]["signed_twice"].is_null()));
        }
        let status = text(&all.command(LEDGER.as_ref(), "status l --dir c").output().unwrap());
        assert!(status.contains("SIGNED TWICE") && status.contains(&format!("d signed two {kind}")), "{status}");
        let json = all.command(LEDGER.as_ref(), "status l --dir c --json").output().unwrap().stdout;
        fs::write(all.path("status.json"), &json).unwrap();
        assert!(all.succeeds("verify status.json --operators operators").contains("it is proven that d signed two"));
        let mut framed: Value = serde_json::from_slice(&json).unwrap();
        framed["operators"][1]["signed_twice"] = framed["operators"][3]["signed_twice"].clone();
        fs::write(all.path("status.json"), framed.to_string()).unwrap();
        all.fails("verify status.json --operators operators", "the proof against b is false");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_forger_a_flood_silence_and_a_stopped_node_change_nothing() {
    let (mut all, mut receipts) = (Consortium::new().await, Vec::new());
    NAMES[..3].iter().for_each(|name| all.run(name, ""));
    let clients = honest_clients(&all).await;

    all.run("d", "--lie forged-entry");
    append_until(&all, &clients, &mut receipts, |liar| liar["last_invalid"].to_string().contains("not signed by"))
        .await;
    all.kill("d");
    all.run("d", "--lie flood");
    append_until(&all, &clients, &mut receipts, |liar| liar["dropped"].as_u64() > Some(200)).await;
    all.kill("d");
    all.run("d", "--lie silence");
    append_until(&all, &clients, &mut receipts, |liar| !liar["silent_secs"].is_null()).await;

    // A stopped node grants no credit, so the outbox to it fills up.
    let node = Pid::from_child(&all.processes["d-node"]);
    kill_process(node, Signal::STOP).unwrap();
    let mut large = 0;
    until("a full outbox", async || {
        large += 1;
        try_append(&clients[0], &format!("large {large}"), &[0; 64 << 10], PATIENCE).await.unwrap();
        (all.status("a", "a report", |_| true).await["operators"][3]["unsent"] != 0).then_some(())
    })
    .await;
    receipts.push(append(clients[1].clone(), "last".to_owned()).await);
    assert_streams(&clients, &receipts).await;
    assert_eq!(receipts.last().unwrap()["index"], receipts.len() + large, "a forged entry is in the ledger");
}

#[tokio::test]
async fn kills_make_nobody_sign_twice_and_a_latecomer_catches_up() {
    let mut all = Consortium::new().await;
    // Without d, no round ends unless a takes part. So a restarts in the middle of rounds that are still open.
    NAMES[1..3].iter().for_each(|name| all.run(name, ""));
    let (mut clients, mut receipts) = (honest_clients(&all).await, Vec::new());
    let mut calls = tokio::task::JoinSet::new();
    for kill in 0..12 {
        all.run("a", &format!("--die-at {}", 1 + kill));
        let end = until("the kill", async || {
            while let Some(receipt) = calls.try_join_next() {
                receipts.push(receipt.unwrap());
            }
            if calls.len() < 3 {
                let number = receipts.len() + calls.len();
                calls.spawn(append(clients[number % 2].clone(), number.to_string()));
            }
            all.processes.get_mut("a").unwrap().try_wait().unwrap()
        });
        assert_eq!(end.await.signal(), Some(9), "{}", all.log("a"));
        all.processes.remove("a");
    }
    all.run("a", "");
    receipts.extend(calls.join_all().await);
    let many: tokio::task::JoinSet<_> =
        (0..200).map(|number| append(clients[2].clone(), format!("many {number}"))).collect();
    receipts.extend(many.join_all().await);

    all.run("d", "");
    clients.push(all.client(3).await);
    assert_streams(&clients, &receipts).await;
    for name in NAMES {
        let status = all.status(name, "all entries", |status| status["entries"] == receipts.len()).await;
        let is_clean = |row: &Value| row["signed_twice"].is_null() && row["invalid"] == 0;
        assert!(status["operators"].as_array().unwrap().iter().all(is_clean), "{status}");
    }
}

fn refusal(result: Result<Value, CallError>) -> String {
    match result {
        Err(CallError::Application { code, body, .. }) => format!("{code} {}", String::from_utf8_lossy(&body)),
        other => format!("{other:?}"),
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn it_stops_without_a_quorum_and_stores_an_id_once() {
    let mut all = Consortium::new().await;
    NAMES[..2].iter().for_each(|name| all.run(name, ""));
    let client = all.client(0).await;
    let reason = "3 of the 4 operators are needed, but c, d are silent";
    let says_why =
        async || refusal(try_append(&client, "x", b"x", Duration::from_secs(2)).await).contains(reason).then_some(());
    until("a call that learns the reason", says_why).await;
    all.status("a", "the stop", |status| status["stopped"] == reason && status["waiting"] == 1).await;
    all.fails("status l --dir a", "stopped: ");
    assert!(refusal(try_append(&client, "x", b"other", PATIENCE).await).starts_with("409"));
    assert!(refusal(try_append(&client, "~x", b"", PATIENCE).await).starts_with("400"));
    assert!(refusal(try_append(&client, "y", &[0; 65_537], PATIENCE).await).starts_with("413"));
    all.fails("run l --dir a --identity a.id", "another sinew-ledger is running");

    // The entry is decided although its caller gave up and its operator crashed.
    all.kill("a");
    all.fails("status l --dir a", "is not running");
    all.run("a", "");
    all.run("c", "");
    assert_eq!(stream(&client, 1).await, [b"x"]);
    all.kill("a");
    all.run("a", "");
    let receipts = [append(client.clone(), "x".to_owned()).await, append(client.clone(), "y".to_owned()).await];
    assert_eq!((&receipts[0]["index"], &receipts[1]["index"]), (&1.into(), &2.into()));
    assert!(refusal(try_append(&client, "x", b"other", PATIENCE).await).starts_with("409"));

    for header in ["Id", "Nats-Msg-Id"] {
        let again = client.calling("ledger.l.append").deadline(PATIENCE).header(header, "x").send(b"x".to_vec()).await;
        assert_eq!(again.unwrap().json::<Value>().unwrap()["index"], 1, "{header}");
    }

    // A foreign message in the stream is reported, and a removed stream is filled again.
    stream(&client, 2).await;
    client.message("ledger.l.entries").payload("foreign").durable().await.unwrap();
    append(client.clone(), "z".to_owned()).await;
    all.status("a", "the problem", |status| status["stream"]["problem"].to_string().contains("remove the stream"))
        .await;
    client.stream("ledger-l").remove().await.unwrap();
    assert_eq!(stream(&client, 3).await, [b"x", b"y", b"z"]);

    // So is one that is removed while nothing is appended.
    all.status("a", "the copy", |status| status["stream"]["entries"] == 3).await;
    client.stream("ledger-l").remove().await.unwrap();
    assert_eq!(stream(&client, 3).await, [b"x", b"y", b"z"]);
}

#[tokio::test]
async fn many_entries_are_copied_as_a_run_and_a_late_run_is_not_repeated() {
    let mut all = Consortium::new().await;
    NAMES.iter().for_each(|name| all.run(name, ""));
    let clients = honest_clients(&all).await;
    let mut receipts = vec![append(clients[0].clone(), "first".to_owned()).await];
    stream(&clients[0], 1).await;
    let many: tokio::task::JoinSet<_> = (0..99).map(|number| append(clients[0].clone(), number.to_string())).collect();
    receipts.extend(many.join_all().await);
    all.status("a", "the copy", |status| status["stream"]["entries"] == 100).await;
    // However the entries were batched, a new stream gets them all at once.
    clients[0].stream("ledger-l").remove().await.unwrap();
    assert_streams(&clients, &receipts).await;
    let message = clients[0].stream("ledger-l").get(50).await.unwrap().unwrap();
    assert_eq!((message.id(), message.headers().get("operator")), (None, Some(&b"a"[..])));

    // As if a had died just after it sent entry 101 without an id.
    all.kill("a");
    receipts.push(append(clients[1].clone(), "late".to_owned()).await);
    fs::write(all.path("a/copying"), format!("sinew-ledger copying 1 {:020}\n", 101)).unwrap();
    all.run("a", "");
    let waits = |status: &Value| status["stream"]["problem"].to_string().contains("may still arrive");
    all.status("a", "the wait", |status| status["entries"] == 101 && waits(status)).await;
    let late = clients[0].message("ledger.l.entries").header("operator", "b").payload("late");
    assert_eq!(late.durable().await.unwrap().seq, 101);
    receipts.push(append(clients[0].clone(), "last".to_owned()).await);
    assert_streams(&clients, &receipts).await;
}

#[tokio::test]
async fn an_operator_with_a_mistyped_key_in_its_file_is_told_to_compare_it() {
    let mut all = Consortium::new().await;
    let key = |name: &str| Identity::load_or_create(&all.path(name)).unwrap().peer_id().to_string();
    let mistyped = fs::read_to_string(all.path("operators")).unwrap().replace(&key("d.id"), &key("other.id"));
    fs::write(all.path("mistyped"), mistyped).unwrap();
    fs::remove_dir_all(all.path("a")).unwrap();
    all.succeeds("new l --dir a --operators mistyped");
    NAMES.iter().for_each(|name| all.run(name, ""));
    let (client, mut count) = (all.client(1).await, 0);
    let hint = "check that all have the same names and keys in their file `operators`";
    let status = |name| text(&all.command(LEDGER.as_ref(), &format!("status l --dir {name}")).output().unwrap());
    until("the hint", async || {
        count += 1;
        append(client.clone(), count.to_string()).await;
        (status("a").contains(hint) && all.log("a").contains(hint)).then_some(())
    })
    .await;

    // To the others, a is one liar, and that is no reason to doubt their file.
    let call = tokio::spawn(append(all.client(0).await, "x".to_owned()));
    all.status("b", "a's invalid entry", |status| status["operators"][0]["invalid"] != 0).await;
    call.abort();
    assert!(!status("b").contains(hint), "{}", status("b"));
}

#[tokio::test]
async fn status_fails_if_nodes_are_down_or_the_operator_hangs() {
    let mut all = Consortium::new().await;
    NAMES.iter().for_each(|name| all.run(name, ""));
    append(all.client(0).await, "x".to_owned()).await;
    all.kill("c-node");
    all.kill("d-node");
    let reason = "3 of the 4 operators are needed, but c, d cannot be reached";
    all.status("a", "the stop", |status| status["stopped"] == reason).await;

    kill_process(Pid::from_child(&all.processes["a"]), Signal::STOP).unwrap();
    let hangs = async || {
        all.command(LEDGER.as_ref(), "status l --dir a").output().ok().filter(|out| text(out).contains("hangs"))
    };
    assert_eq!(until("an old report", hangs).await.status.code(), Some(1));
}

#[tokio::test]
async fn the_printed_permissions_suffice_under_access_lists() {
    let mut all = Consortium::empty();
    let sinew = |all: &Consortium, arguments: &str| {
        let output = all.command(&SINEW, arguments).output().unwrap();
        assert!(output.status.success(), "{arguments}: {}", text(&output));
    };
    sinew(&all, "realm new a --at 127.0.0.1:1 --dir secrets");
    sinew(&all, "realm join secrets/join --data-dir a-node");
    NAMES.iter().for_each(|name| all.start_node(name, "tls://127.0.0.1:0"));
    let printed = all.create().await.remove(0);
    let grants = printed.lines().filter_map(|line| line.strip_prefix("sinew ")).map(|line| line.replace('\'', ""));
    for grant in grants.chain(["grant app --call ledger.l.append --subscribe ledger.l.entries".to_owned()]) {
        sinew(&all, &format!("{grant} --server {}", all.servers[0]));
    }
    NAMES[..3].iter().for_each(|name| all.run(name, ""));
    let identity = Identity::load(&all.path("app.id")).unwrap();
    let app = Client::builder().server(&all.servers[0]).identity(identity).connect().await.unwrap();
    let receipts = [append(app.clone(), "x".to_owned()).await, append(all.client(1).await, "y".to_owned()).await];
    assert_streams(&[app.clone(), all.client(2).await], &receipts).await;
    assert!(app.message("ledger.l.entries").payload("foreign").durable().await.is_err());

    // An operator that is stopped says so to open calls, and later ones are not told that they are denied.
    all.kill("c");
    let open = tokio::spawn(async move { try_append(&app, "z", b"z", PATIENCE).await });
    // An older report may still show "x" or "y" as waiting.
    all.status("a", "the open call", |status| status["entries"] == 2 && status["waiting"] == 1).await;
    kill_process(Pid::from_child(&all.processes["a"]), Signal::TERM).unwrap();
    let told = refusal(open.await.unwrap());
    assert!(told.starts_with("504") && told.contains("is being stopped"), "{told}");
    assert!(all.processes.remove("a").unwrap().wait().unwrap().success());
    let call = format!("call --identity app.id --server {} ledger.l.append z", all.servers[0]);
    let later = all.command(&SINEW, &call).output().unwrap();
    assert!(later.status.code() == Some(4) && text(&later).contains("nobody provides it"), "{}", text(&later));
}

#[test]
fn the_demo_ends_with_equal_streams() {
    let demo = Consortium::empty().succeeds(&format!("demo --lie two-votes --exit --sinew {}", SINEW.display()));
    assert!(demo.contains("The streams of acme, bolt, cargo are equal") && demo.contains("is final"), "{demo}");
}
