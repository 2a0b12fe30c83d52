//! Nodes that find each other, tell what is subscribed where, and forward in one hop.

use std::time::Duration;

use crate::support::{PATIENCE, Seen, Setup, eventually, nodes, realm};
use sinew_access::Permit;
use sinew_link::Identity;
use sinew_peers::Path;
use sinew_wire::Policy;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_reaches_the_subscriber_on_another_node_and_no_node_without_one() {
    let [publishing, listening, idle] = nodes(|setup| {
        // However long the first handshake takes, no other way is tried meanwhile.
        setup.overlay.dials.stagger = PATIENCE;
        setup.overlay.dials.direct_first = PATIENCE;
    })
    .await;
    let mut subscriber = listening.client(1);
    subscriber.subscribe(1, "greetings.*", Policy::DropOldest);
    listening.settled(2).await;

    // No sleep: whoever is settled is known to all.
    let mut publisher = publishing.client(1);
    publisher.publish("greetings.world", &["hello", "again"]).await;
    let Seen::Message { topic, publisher: from, seq, payload, .. } = subscriber.next(1).await else { panic!() };
    assert_eq!((topic.as_str(), seq, payload.as_str()), ("greetings.world", 1, "hello"));
    assert_eq!(from, publishing.peer(), "its publisher, not the node that forwarded it");
    assert_eq!(subscriber.payload(1).await, "again");

    // They may be there before the writer has counted them.
    let counted = || publishing.sees(&listening).is_some_and(|peer| peer.sent_bytes > 0);
    eventually("the link counts", counted).await;
    let peer = publishing.sees(&listening).expect("it is up");
    assert_eq!((peer.interest, peer.dropped, peer.info.region.as_str()), (1, 0, "test"));
    assert_eq!((peer.sent_messages, peer.received_messages), (2, 0));
    assert!(peer.sent_bytes > "helloagain".len() as u64, "the link carried them: {}", peer.sent_bytes);
    assert_eq!(peer.link.expect("it was needed").path, Path::Quic, "the first of its addresses");
    let peer = publishing.sees(&idle).expect("it is up");
    assert_eq!((peer.sent_messages, peer.sent_bytes, peer.link), (0, 0, None), "nobody there listens");
    // What one has sent and what the other has taken are the same, message for message and byte for byte, whatever the
    // two links' ends still say to each other meanwhile.
    let is_same = || {
        let (sent, taken) = (publishing.sees(&listening), listening.sees(&publishing));
        let (sent, taken) = (sent.expect("it is up"), taken.expect("it is up"));
        (taken.received_messages, taken.sent_messages) == (2, 0) && sent.sent_bytes == taken.received_bytes
    };
    eventually("both count the same", is_same).await;
    let same = || publishing.metrics.peer_bytes_out.get() == listening.metrics.peer_bytes_in.get();
    eventually("and so do the metrics", same).await;
    assert!(publishing.metrics.peer_bytes_out.get() >= publishing.sees(&listening).expect("it is up").sent_bytes);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_does_not_confirm_forgetting_a_node_that_is_still_up_there() {
    let [asking, asked, running] = nodes(|_| {}).await;

    assert!(asking.mesh.forget(&[running.peer()]).await.contains(&asked.peer()));
    assert_eq!(asking.mesh.forget(&[Identity::generate().peer_id()]).await, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interest_comes_and_goes_with_the_subscriptions() {
    let [here, there] = nodes(|_| {}).await;
    let mut subscriber = there.client(1);
    for (number, pattern) in [(1, "a"), (2, "a"), (3, "b.>")] {
        subscriber.subscribe(number, pattern, Policy::DropOldest);
    }
    here.hears_of(&there, 2).await;
    subscriber.unsubscribe(1);
    subscriber.unsubscribe(3);
    here.hears_of(&there, 1).await;
    subscriber.unsubscribe(2);
    here.hears_of(&there, 0).await;
    there.settled(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acknowledged_publish_counts_the_subscribers_of_all_nodes() {
    let [here, there, elsewhere] = nodes(|_| {}).await;
    let (mut near, mut far, mut farther) = (here.client(1), there.client(1), elsewhere.client(1));
    near.subscribe(1, "a", Policy::Block);
    far.subscribe(1, "a", Policy::Block);
    far.subscribe(2, "*", Policy::Block);
    farther.subscribe(1, ">", Policy::Block);
    for node in [&here, &there, &elsewhere] {
        node.settled(2).await;
    }
    let mut publisher = here.client(2);
    let reading = async {
        assert_eq!(near.payload(1).await, "x");
        assert_eq!(far.payload(1).await, "x");
        assert_eq!(far.payload(2).await, "x");
        assert_eq!(farther.payload(1).await, "x");
    };
    let (result, ()) = tokio::join!(publisher.confirmed("a", &["x"]), reading);
    assert_eq!((result.matched, result.delivered, result.dropped), (4, 4, 0), "{result:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_group_of_the_realm_takes_each_message_once() {
    let [here, there, elsewhere] = nodes(|_| {}).await;
    let (mut one, mut other) = (there.client(1), elsewhere.client(1));
    for client in [&mut one, &mut other] {
        client.subscribe_with(1, "jobs", |spec| spec.group = Some("workers".into()));
    }
    there.settled(2).await;
    elsewhere.settled(2).await;
    let mut publisher = here.client(2);
    for job in 0..100 {
        publisher.publish("jobs", &[&job.to_string()]).await;
    }
    let mut jobs = Vec::new();
    while jobs.len() < 100 {
        tokio::select! {
            job = one.payload(1) => jobs.push(job),
            job = other.payload(1) => jobs.push(job),
        }
    }
    jobs.sort_by_key(|job| job.parse::<u32>().expect("a number"));
    assert_eq!(jobs, (0..100).map(|job| job.to_string()).collect::<Vec<_>>());
    assert!(one.has_nothing(1) && other.has_nothing(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_most_queue_groups_of_a_pattern_keep_nobody_else_from_being_heard_of() {
    const GROUPS: u32 = 1_024;
    let [here, there] = nodes(|_| {}).await;
    let mut crowd = there.client(1);
    for number in 1..=GROUPS {
        crowd.subscribe_with(number, "a", |spec| spec.group = Some(format!("{number:04}").into()));
    }
    let mut subscriber = there.client(2);
    subscriber.subscribe(1, "a", Policy::Block);
    there.settled(1).await;
    here.client(1).publish("a", &["x"]).await;
    assert_eq!(subscriber.payload(1).await, "x");
    assert_eq!(crowd.payload(1).await, "x");
    assert_eq!(crowd.payload(GROUPS).await, "x");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_leaves_is_gone_at_once() {
    let [staying, leaving] = nodes(|setup| {
        // Longer than the test's patience, so only a goodbye can remove it in time.
        setup.mesh.membership.suspicion = Duration::from_secs(60);
    })
    .await;
    leaving.client(1).subscribe(1, "a", Policy::DropOldest);
    staying.hears_of(&leaving, 1).await;
    leaving.leave().await;
    staying.meets(0).await;
    assert!(staying.mesh.peers().is_empty() && staying.mesh.lost_peers().is_empty());
    staying.settled(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_queued_goes_out_before_a_node_leaves() {
    let [leaving, staying] = nodes(|_| {}).await;
    let mut subscriber = staying.client(1);
    subscriber.subscribe(1, "a", Policy::Block);
    staying.settled(1).await;
    let mut publisher = leaving.client(1);
    let payloads: Vec<String> = (0..1000).map(|n| n.to_string()).collect();
    let payloads: Vec<&str> = payloads.iter().map(String::as_str).collect();
    publisher.publish("a", &payloads).await;
    let reading = async {
        for payload in &payloads {
            assert_eq!(subscriber.payload(1).await, *payload);
        }
    };
    tokio::join!(leaving.leave(), reading);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_interest_of_a_crashed_node_is_gone_in_time_and_comes_back_with_it() {
    let realm = realm();
    let first = Setup::new(&realm).start().await;
    let setup = Setup::new(&realm).knows(&[&first]);
    let identity = setup.identity.clone();
    // In a runtime of its own, which ends as a process does: nothing of it says a word.
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
    let second = runtime.spawn(setup.start()).await.expect("it starts");
    let peer = second.peer();
    let mut subscriber = second.client(1);
    subscriber.subscribe(1, "a", Policy::DropOldest);
    first.hears_of(&second, 1).await;
    let mut publisher = first.client(1);
    publisher.publish("a", &["x"]).await;
    assert_eq!(subscriber.payload(1).await, "x");

    // A machine that stood still makes anybody suspect for a moment.
    let answers = |node: &crate::support::Node| first.sees(node).is_some_and(|peer| !peer.suspect);
    eventually("it answers", || answers(&second)).await;
    assert!(first.mesh.lost_peers().is_empty());
    runtime.shutdown_background();
    eventually("it does not answer", || first.sees(&second).is_some_and(|peer| peer.suspect)).await;
    let gone = tokio::time::timeout(Duration::from_secs(10), first.meets(0)).await;
    gone.expect("its interest is gone in time");
    let lost = || first.mesh.lost_peers().iter().map(|lost| lost.info.peer).collect::<Vec<_>>();
    eventually("it is shown as lost", || lost() == [peer]).await;
    drop((second, subscriber));
    let result = publisher.confirmed("a", &["the subscriber is lost"]).await;
    assert_eq!((result.matched, result.dropped), (1, 1));

    let again = Setup::new(&realm).knows(&[&first]).with(|setup| setup.identity = identity).start().await;
    assert_eq!(again.peer(), peer);
    let mut subscriber = again.client(1);
    subscriber.subscribe(1, "a", Policy::DropOldest);
    again.meets(1).await;
    again.settled(1).await;
    publisher.publish("a", &["back"]).await;
    assert_eq!(subscriber.payload(1).await, "back");
    assert!(lost().is_empty(), "it is there");
    eventually("it answers again", || answers(&again)).await;
}

/// A board without a clock battery, or a restored machine: the others know a later incarnation than the one that starts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_clock_went_back_is_heard_as_soon_as_any_other() {
    let realm = realm();
    let here = Setup::new(&realm).start().await;
    let mut subscriber = here.client(1);
    subscriber.subscribe(1, "from.there", Policy::Block);
    let identity = Identity::generate();
    let clock = Setup::new(&realm).clock;
    for (n, clock) in [clock, clock - 30_000, 0, clock + 1_000_000_000_000, 1].into_iter().enumerate() {
        let there = Setup::new(&realm).knows(&[&here]).with(|setup| {
            setup.identity = identity.clone();
            setup.clock = clock;
        });
        let there = there.start().await;
        let mut other = there.client(1);
        other.subscribe(1, "from.here", Policy::Block);
        there.hears_of(&here, 1).await;
        there.settled(1).await;
        let instance = n as u64 + 2;
        let (mut to_there, mut to_here) = (here.client(instance), there.client(instance));
        let (there_got, here_got, x, y) = tokio::join!(
            to_there.confirmed("from.here", &["x"]),
            to_here.confirmed("from.there", &["y"]),
            other.payload(1),
            subscriber.payload(1),
        );
        assert_eq!((there_got.delivered, here_got.delivered), (1, 1), "clock {clock}");
        assert_eq!((x.as_str(), y.as_str()), ("x", "y"));
        assert!(here.mesh.blocked().is_empty() && there.mesh.blocked().is_empty());
        // Whether it said goodbye or not.
        if n % 2 == 0 { there.leave().await } else { there.kill().await }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn services_of_other_nodes_are_told_and_untold() {
    let [here, there] = nodes(|_| {}).await;
    let owner = sinew_services::find::Owner { session: 1, peer: there.peer(), instance: 1 };
    let spec = sinew_services::find::AnnounceSpec {
        lease: 1,
        name: "clock".to_owned(),
        ttl: Duration::from_secs(30),
        metadata: Vec::new(),
        procedure: None,
        stamp: Default::default(),
    };
    there.discovery.announce(&Permit::unrestricted(), owner, spec).expect("is granted");
    let listed = |node: &crate::support::Node| {
        node.discovery.list(&Permit::unrestricted(), None, 10).0.iter().map(|row| row.nodes).collect::<Vec<_>>()
    };
    eventually("it is listed elsewhere", || listed(&here) == [1]).await;
    there.leave().await;
    eventually("it is gone with its node", || listed(&here).is_empty()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_nodes_settle() {
    let nodes: [crate::support::Node; 6] = nodes(|_| {}).await;
    let mut clients: Vec<_> = nodes.iter().map(|node| node.client(1)).collect();
    for client in &mut clients {
        client.subscribe(1, "all", Policy::DropOldest);
    }
    for node in &nodes {
        node.settled(5).await;
    }
    clients.push(nodes[0].client(2));
    let publisher = clients.last_mut().expect("just pushed");
    publisher.publish("all", &["x"]).await;
    for client in &mut clients[..6] {
        assert_eq!(tokio::time::timeout(PATIENCE, client.payload(1)).await.expect("it comes"), "x");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_channel_carries_messages_of_any_size_until_its_member_leaves() {
    let [dialling, accepting] = nodes(|_| {}).await;
    let open = async || dialling.mesh.open_channel(accepting.peer(), "test").await;
    assert_eq!(open().await.unwrap_err(), sinew_peers::ChannelError::Unsupported);
    let (accepted, mut incoming) = tokio::sync::mpsc::channel(1);
    accepting.mesh.on_channel("test", move |channel| accepted.try_send(channel).unwrap());
    accepting.mesh.set_tag(sinew_peers::Tag::Roster, Some("yes".to_owned()));
    eventually("the tag", || dialling.mesh.tagged(sinew_peers::Tag::Roster).iter().any(|member| member.value == "yes"))
        .await;

    let (mut ours, mut theirs) = (open().await.unwrap(), incoming.recv().await.unwrap());
    for size in [0, 1, 16_383, 16_384, 1_000_000] {
        let message: bytes::Bytes = (0..size).map(|n| (n % 251) as u8).collect();
        let (sent, received) = tokio::join!(ours.sender.send(message.clone()), theirs.receiver.recv(size));
        assert!(sent.is_ok() && received.unwrap() == message, "{size} bytes");
    }
    ours.sender.send("abc".into()).await.unwrap();
    assert!(theirs.receiver.recv(2).await.unwrap_err().to_string().contains("at most 2 bytes"));
    accepting.leave().await;
    assert!(tokio::time::timeout(PATIENCE, ours.receiver.recv(1)).await.unwrap().is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_message_is_forwarded_after_the_member_has_changed_its_record() {
    let [publishing, listening] = nodes(|_| {}).await;
    let mut subscriber = listening.client(1);
    subscriber.subscribe(1, "a", Policy::DropOldest);
    for value in ["1", "2", "3"] {
        listening.mesh.set_tag(sinew_peers::Tag::Roster, Some(value.to_owned()));
        eventually("the tag", || {
            publishing.mesh.tagged(sinew_peers::Tag::Roster).iter().any(|member| member.value == value)
        })
        .await;
    }
    listening.settled(1).await;
    let mut publisher = publishing.client(1);
    publisher.publish("a", &["first"]).await;
    assert_eq!(subscriber.payload(1).await, "first");
}

/// A node that has failed may be the other side of a partition, so its addresses stay.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_addresses_of_a_node_that_has_left_are_forgotten() {
    let [here, leaving, failing] = nodes(|setup| setup.mesh.membership.forget_down = Duration::from_millis(300)).await;
    let [left, failed] = [&leaving, &failing].map(|node| {
        here.overlay.add_answered(node.peer(), &node.overlay.listen_addresses()[0]);
        node.peer()
    });

    failing.kill().await;
    here.meets(1).await;
    leaving.leave().await;

    eventually("the node that left is forgotten", || here.overlay.answering_host(left).is_none()).await;
    assert!(here.overlay.answering_host(failed).is_some());
    assert_eq!(here.overlay.status().address_book, 1);
}
