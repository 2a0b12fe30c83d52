//! Searches across nodes with real overlays.

use std::time::{Duration, Instant};

use sinew_search::{ABOUT, Question, Ranking};
use sinew_services::find::AnnounceSpec;
use sinew_wire::codec;
use sinew_wire::find::FoundRows;

use super::alone::{UNRESTRICTED, owner, spec};
use super::overlay::{Node, TIMEOUT, beside_a_bare_one, config, nodes};
use crate::permits::permit;

/// Announces a service on `node`, and enters it in the directory of `searcher`.
fn describe(searcher: &Node, node: &Node, session: u64, name: &str, about: &str) {
    let spec = AnnounceSpec { metadata: vec![(ABOUT.into(), about.into())], ..spec(1, name) };
    node.discovery.announce(&UNRESTRICTED, owner(session), spec).expect("has room");
    searcher.discovery.remote_changed(node.id(), name, Some(1));
}

fn names(found: &FoundRows) -> Vec<&str> {
    found.rows.iter().map(|row| row.name.as_str()).collect()
}

#[tokio::test]
async fn each_search_asks_a_node_once_and_sees_its_current_services() {
    let [here, there] = &nodes(2).await[..] else { unreachable!() };
    let search = async |text| here.discovery.search(&UNRESTRICTED, text, TIMEOUT).await.expect("runs");
    describe(here, here, 1, "both", "Weighs parcels");
    describe(here, there, 1, "both", "Weighs parcels");
    describe(here, there, 2, "remote", "Prints a label");
    let found = search("weigh").await;
    assert_eq!((names(&found), found.rows[0].instances, found.missing), (vec!["both"], 2, 0));
    assert_eq!(names(&search("label").await), ["remote"]);
    describe(here, there, 2, "remote", "Prints a stamp");
    assert_eq!(names(&search("stamp").await), ["remote"]);
    there.discovery.session_lost(2);
    assert_eq!(search("stamp").await.rows, []);
    assert_eq!(there.discovery.stats().asks_answered, 4);
}

#[tokio::test]
async fn denied_services_neither_appear_nor_displace_allowed_ones() {
    let [here, there] = &nodes(2).await[..] else { unreachable!() };
    (10..90).for_each(|n| describe(here, there, n, &format!("label.n{n}"), "Label"));
    describe(here, here, 1, "label.local", "Label");
    describe(here, there, 2, "parcels.print", "Prints a label");
    describe(here, there, 3, "parcels.secret", "Prints a label");
    let (client, refusals) = permit("call = ['parcels.>'], deny = { call = ['*.secret'] }");
    let found = here.discovery.search(&client, "label", TIMEOUT).await.expect("runs");
    assert_eq!((names(&found), found.missing), (vec!["parcels.print"], 0));
    assert!(refusals.0.lock().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_an_invalid_answer_or_none_is_reported_as_missing() {
    let (node, mut bare) = beside_a_bare_one(config()).await;
    describe(&node, &node, 1, "local", "Prints a label");
    node.discovery.remote_changed(bare.id(), "label", Some(1));
    let search = async |wait| {
        let found = node.discovery.search(&UNRESTRICTED, "label", wait).await.expect("runs");
        assert_eq!((names(&found), found.missing), (vec!["local"], 1));
    };
    let question = Question::new("label");
    let mut ranking = Ranking::new(&question);
    ranking.add("label", vec![(ABOUT.to_owned(), "\u{1b}[2J".to_owned())]);
    for body in [vec![0xff; 100], vec![0; 65 << 10], codec::encode(&(1_u32, ranking.shortlist()))] {
        tokio::join!(search(TIMEOUT), async { bare.ask().await.reply(body.into()) });
    }
    assert_eq!(node.discovery.stats().answers_refused, 3);
    tokio::join!(search(Duration::from_secs(1)), async { bare.ask().await.reply(vec![0; 17 << 20].into()) });
    let begun = Instant::now();
    search(Duration::ZERO).await;
    assert!((200..5_000).contains(&begun.elapsed().as_millis()));
    assert_eq!(node.discovery.stats().search_nodes_missing, 5);
}
