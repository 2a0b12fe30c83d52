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
    asker.subscribe(1, "_INBOX.me.1");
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

#[tokio::test]
async fn an_inbox_gets_messages_and_replies_from_every_node() {
    let mut mesh = Mesh::new(3);
    let [(_, mut asker), (requests, mut responder), (answers, owner)] =
        [0, 1, 2].map(|node| session(&mesh.nodes[node].service, 100));
    responder.subscribe(1, "ask");
    let inbox = owner.subscribe(1, "_INBOX.me.*");
    mesh.join();
    let headers = vec![("reply-to", "_INBOX.me.1".to_owned())];
    asker.publish_with("ask", &["1"], Options { headers, ..Options::default() });
    responder.publish("_INBOX.me.1", &["plain"]);
    mesh.flow();
    assert_eq!(drain(&requests), ["1[1]_INBOX.me.1"]);
    assert_eq!(drain(&answers), ["plain[1]"]);

    let (copies, second) = session(&mesh.nodes[0].service, 100);
    second.subscribe(1, "_INBOX.me.2");
    mesh.nodes[0].service.hub.interest().hurry();
    mesh.share_interest();
    responder.publish(&format!("{PREFIX}_INBOX.me.2"), &["both"]);
    mesh.flow();
    assert_eq!([drain(&answers), drain(&copies)], [["both[1]"], ["both[1]"]]);

    mesh.nodes[2].service.hub.unsubscribe(&inbox);
    mesh.share_interest();
    assert!(!responder.publisher.has_subscribers(&"_INBOX.me.1".parse().expect("a topic")));
}

#[tokio::test(start_paused = true)]
async fn an_inbox_for_one_request_is_announced_only_if_it_lasts() {
    let service = service();
    let ((_queue, client), interest) = (session(&service, 100), service.hub.interest());
    let brief = client.subscribe(1, "_INBOX.brief");
    client.subscribe(2, "_INBOX.lasting");
    assert!(interest.take(10).is_empty());
    service.hub.unsubscribe(&brief);
    interest.changed().await;
    let announced: Vec<_> = interest.take(10).iter().map(|(pattern, _)| pattern.to_string()).collect();
    assert_eq!(announced, ["$inbox.0.lasting"]);
}

#[tokio::test]
async fn a_subscription_that_other_nodes_could_not_learn_of_is_refused() {
    let service = service();
    let (_queue, client) = session(&service, 100);
    let subscribe = |pattern: &str, group: Option<usize>| {
        try_subscribe(&service, &client, pattern, |spec| spec.group = group.map(|group| group.to_string().into()))
    };

    for (more, longest) in [("x", "x".repeat(488)), (".x", ["x"; 30].join("."))] {
        assert!(subscribe(&format!("_INBOX.{longest}"), None).is_ok());
        assert!(matches!(subscribe(&format!("_INBOX.{longest}{more}"), None), Err(SubscribeError::Invalid(_))));
    }

    assert!((0..1_024).chain([0]).all(|group| subscribe("a", Some(group)).is_ok()));
    assert!(matches!(subscribe("a", Some(1_024)), Err(SubscribeError::Invalid(_))));
}

#[tokio::test]
async fn a_pattern_without_room_in_the_record_gets_gap_notices_and_is_announced_later() {
    let service = service();
    let client = service.client_with(1, sinew_wire::Features::UNCOUNTED_GAPS);
    let announce = |has_room| {
        let taken = service.hub.interest().take(10);
        taken.iter().for_each(|(pattern, _)| service.hub.note_announced(pattern, has_room));
        taken.iter().map(|(pattern, _)| pattern.to_string()).collect::<Vec<_>>()
    };
    let gap = || Seen::Control(Control::Lagged { subscription: 2, missed: 0 });

    let first = client.subscribe(1, "first");
    announce(true);
    client.subscribe(2, "second");
    announce(false);
    assert_eq!(client.read(), [gap()]);
    assert!(matches!(try_subscribe(&service, &client, "third", |_| {}), Err(SubscribeError::Limit { .. })));

    service.hub.unsubscribe(&first);
    assert_eq!([announce(true), announce(true)], [["first"], ["second"]]);
    assert_eq!(client.read(), [gap()]);
    client.subscribe(3, "third");
}
