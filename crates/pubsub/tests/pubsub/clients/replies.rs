use sinew_wire::Refusal;

use super::*;

/// The reply prefix of node 0.
const PREFIX: &str = "_R.6464646464646464.";

#[tokio::test]
async fn a_reply_reaches_a_subscription_that_its_node_has_not_announced() {
    let mut mesh = Mesh::new(2);
    let [(answers, mut asker), (near, observer), (far, mut responder)] =
        [0, 0, 1].map(|node| session(&mesh.nodes[node].service, 100));
    observer.subscribe(1, "ask");
    responder.subscribe(1, "ask");
    responder.subscribe(2, "_INBOX.>");
    mesh.join();
    asker.subscribe(1, "_INBOX.me.*");
    assert!(mesh.nodes[0].service.hub.interest().take(10).is_empty());
    asker.subscribe(2, "mine");
    let headers = ["_INBOX.me.1", "elsewhere", "mine"].map(|to| ("reply-to", to.to_owned())).to_vec();
    asker.publish_with("ask", &["1", "2", "3"], Options { headers, ..Options::default() });
    mesh.flow();
    assert_eq!(drain(&near), ["1[1]_INBOX.me.1", "2[1]elsewhere", "3[1]mine"]);
    assert_eq!(drain(&far), [format!("1[1]{PREFIX}_INBOX.me.1"), "2[1]elsewhere".into(), format!("3[1]{PREFIX}mine")]);

    responder.publish(&format!("{PREFIX}_INBOX.me.1"), &["one"]);
    responder.publish(&format!("{PREFIX}mine"), &["three"]);
    responder.publish("mine", &["not announced yet"]);
    responder.publish("_R.0000000000000000.mine", &["unknown node"]);
    mesh.flow();
    asker.publish(&format!("{PREFIX}mine"), &["local"]);
    assert_eq!(drain(&answers), ["one[1]", "three[2]", "local[2]"]);
    assert_eq!(drain(&far), NOTHING);
}

#[tokio::test]
async fn internal_names_stay_closed_behind_a_reply_prefix() {
    let mesh = Mesh::new(1);
    let service = &mesh.nodes[0].service;
    let mut tap = service.hub.tap("$live.>".parse().expect("a pattern"), 10, Instant::now());
    let (_queue, mut client) = session(service, 100);
    for topic in ["$live.x", "$demand.x", &format!("{PREFIX}$live.x")] {
        assert_eq!(client.publisher.check(&topic.parse().expect("a topic")), Err(Refusal::Reserved));
        client.publish(topic, &["1"]);
    }
    tap.take(Instant::now(), |message| panic!("{message:?}"));
    assert_eq!(try_subscribe(service, &client, "$live.>", |_| {}).err(), Some(SubscribeError::Reserved));
}

#[tokio::test]
async fn open_reserved_names_cross_nodes() {
    let mut mesh = Mesh::new(2);
    let (client, _) = viewer(&mesh.nodes[1].service, "$SRV.>", "0");
    mesh.join();
    mesh.nodes[0].service.client(1).publish("$SRV.PING", &["1"]);
    mesh.flow();
    assert_eq!(received(&client), ["1"]);
}
