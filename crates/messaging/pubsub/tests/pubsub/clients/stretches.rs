//! Each step of the dispatch has the same result for a mixed run as for its messages sent singly.

use std::fmt::Debug;

use sinew_pubsub::{Acknowledge, Leader, StoredTopics};
use sinew_wire::{Features, Policy};

use super::*;

const TOPICS: [&str; 6] = ["a.1", "a.2", "a.2", "a.3", "a.1", "a.4"];

/// Publishes [`TOPICS`], each with the same header and id. Returns the outcome, which must be the same both ways.
fn both_ways<T: PartialEq + Debug>(
    header: Option<(&'static str, &str)>,
    id: Option<&'static str>,
    outcome: impl Fn(&dyn Fn(&mut Client)) -> T,
) -> T {
    let options = |count| Options {
        headers: header.iter().cycle().take(count).map(|(key, value)| (*key, (*value).to_owned())).collect(),
        ids: id.into_iter().cycle().take(count).collect(),
        ..Options::default()
    };

    let singly = outcome(&|client| TOPICS.iter().for_each(|topic| client.publish_with(topic, &[topic], options(1))));
    assert_eq!(outcome(&|client| client.publish_mixed_with(&TOPICS, &options(TOPICS.len()))), singly);
    singly
}

fn member(service: &Service, pattern: &str) -> Client {
    let client = service.client_with(2, Features::OURS);
    client.subscribe_with(1, pattern, in_group);
    client
}

fn store(service: &Service) {
    let stream = ("a.*".parse().expect("a pattern"), Acknowledge::WhenStored);
    service.hub.set_stored_topics(StoredTopics::new([stream], Leader::Current, false));
}

#[tokio::test]
async fn an_id_counts_for_its_own_topic() {
    let fresh = both_ways(None, Some("id"), |publish| {
        let service = service();
        let client = member(&service, "a.*");
        publish(&mut service.client(1));
        received(&client)
    });
    assert_eq!(fresh, ["a.1", "a.2", "a.3", "a.4"]);
}

#[tokio::test]
async fn spans_sightings_and_taps_name_each_topic() {
    let header = ("traceparent", "00-11111111111111111111111111111111-2222222222222222-01");
    let (spans, last, tapped) = both_ways(Some(header), None, |publish| {
        let service = service();
        let client = member(&service, "a.*");
        let recording = service.hub.record();
        let mut tap = service.hub.tap("a.*".parse().expect("a pattern"), 10, Instant::now());
        service.metrics.spans.want(true);
        publish(&mut service.client(1));
        assert_eq!(received(&client), TOPICS);

        let mut tapped = Vec::new();
        tap.take(Instant::now(), |heard| tapped.push(heard.topic.to_string()));
        let spans: Vec<_> = service.metrics.spans.take().items.iter().map(|span| span.name.to_string()).collect();
        (spans, TOPICS.map(|topic| recording.last(topic, Instant::now()).expect("is noted").seq), tapped)
    });

    assert_eq!(spans, TOPICS.repeat(2));
    assert_eq!(last, [5, 3, 3, 4, 5, 6]);
    assert_eq!(tapped, TOPICS);
}

#[tokio::test]
async fn each_message_is_stored_once_under_its_topic() {
    let stored = both_ways(None, None, |publish| {
        let mut mesh = Mesh::new(2);
        mesh.nodes.iter().for_each(|node| store(&node.service));
        let far = member(&mesh.nodes[1].service, "a.*");
        mesh.join();
        publish(&mut mesh.nodes[0].service.client(1));
        mesh.settle();
        assert_eq!(received(&far), TOPICS);

        let mut topics = Vec::new();
        for part in mesh.nodes.iter().flat_map(|node| node.service.hub.intake().take()) {
            topics.extend(Entries::new(part.slice().block()).map(|_| part.slice().run().topic.to_string()));
        }
        topics
    });
    assert_eq!(stored, TOPICS);
}

#[tokio::test]
async fn each_request_leads_back_to_its_node() {
    let requests = both_ways(Some(("reply-to", "_INBOX.me.1")), None, |publish| {
        let mut mesh = Mesh::new(2);
        let [(_answers, mut asker), (far, responder)] = [0, 1].map(|node| session(&mesh.nodes[node].service, 100));
        responder.subscribe(1, "a.*");
        mesh.join();
        publish(&mut asker);
        mesh.settle();
        drain(&far)
    });
    assert_eq!(requests, TOPICS.map(|topic| format!("{topic}[1]_R.6464646464646464._INBOX.me.1")));
}

#[tokio::test]
async fn shares_requests_and_stored_messages_stay_in_one_frame() {
    for kind in ["share", "reply-to", "stored"] {
        let mut mesh = Mesh::new(2);
        let far = mesh.nodes[1].service.client(2);
        far.subscribe_with(1, "a.*", |spec| spec.group = (kind == "share").then(|| "workers".into()));
        if kind == "stored" {
            store(&mesh.nodes[0].service);
        }
        mesh.join();

        let (_queue, mut publisher) = session(&mesh.nodes[0].service, 100);
        let headers = vec![(kind, "_INBOX.me.1".to_owned()); TOPICS.len()];
        publisher.publish_mixed_with(&TOPICS, &Options { headers, ..Options::default() });
        mesh.write(0, 1, 1 << 20);
        assert_eq!(mesh.on_the_way(0, 1), 1, "{kind}");
        mesh.settle();
        assert_eq!(received(&far), TOPICS);
    }
}

#[tokio::test]
async fn a_share_fails_over_to_the_members_of_each_topic() {
    for (is_session, is_silent) in [(false, false), (false, true), (true, false), (true, true)] {
        let (moved, kept) = both_ways(None, None, |publish| {
            let service = service();
            let (queue, of_session) = session(&service, 100);
            let first = if is_session { of_session } else { service.client_with(3, Features::OURS) };
            let subscription = first.subscribe_with(1, "a.*", in_group);
            publish(&mut service.client(1));

            let others = ["a.1", "a.3"].map(|topic| member(&service, topic));
            match is_silent {
                true => first.set_silent(true),
                false => service.hub.end(&subscription),
            }
            (others.each_ref().map(received), subscription.queued() + drain(&queue).len())
        });

        assert_eq!(moved, [vec!["a.1", "a.1"], vec!["a.3"]]);
        assert_eq!(kept, if is_silent { 3 } else { 0 });
    }
}

#[tokio::test]
async fn a_blocked_share_follows_the_members_and_has_the_timeout_for_each_message() {
    let taken = both_ways(None, None, |publish| {
        let service = service();
        let mut publisher = service.client(1);
        let slow = service.client_with(3, Features::OURS);
        slow.subscribe_with(1, "a.*", |spec| {
            in_group(spec);
            spec.policy = Policy::Block;
            spec.buffer = 1;
        });

        let mut now = Instant::now();
        publish(&mut publisher);
        let other = member(&service, "a.2");
        let mut taken = Vec::new();
        for _ in TOPICS {
            now += Duration::from_secs(3);
            publisher.publisher.advance(now);
            taken.extend(received(&slow));
        }
        [taken, received(&other)]
    });
    assert_eq!(taken, [vec!["a.1", "a.3", "a.1", "a.4"], vec!["a.2", "a.2"]]);
}

#[tokio::test]
async fn a_member_with_policy_latest_keeps_each_topic() {
    let seen = both_ways(None, None, |publish| {
        let service = service();
        let client = service.client_with(2, Features::OURS);
        client.subscribe_with(1, "a.*", |spec| {
            in_group(spec);
            spec.policy = Policy::Latest;
        });
        publish(&mut service.client(1));
        client.read()
    });
    assert_eq!(seen.iter().filter(|seen| matches!(seen, Seen::Message { .. })).count(), 4);
}
