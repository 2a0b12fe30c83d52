use parking_lot::Mutex;
use sinew_access::{
    Access, Decision, DenialSink, List, Login, Note, Origin, Permissions, RecoveryCode, SecretKey, SharedAccess,
    Spread, Timestamp, Verb, Version,
};
use sinew_observe::DropReason;
use sinew_pubsub::ClientState;
use sinew_wire::{Features, Policy};

use super::*;

const ALL: &str = r#"publish = [">"], subscribe = [">"]"#;
const NOT_SECRET: &str = r#"publish = ["a.open"], subscribe = ["a.>"], deny = { subscribe = ["a.secret"] }"#;

fn key() -> PeerId {
    SecretKey::from_seed([1; 32]).public()
}

fn today() -> Timestamp {
    Timestamp::from_unix(1_800_000_000)
}

/// A list with one client, on line 3.
fn list(rules: &str) -> List {
    let text = format!("version = 0\nrealm = \"plant\"\nclients.hall = {{ key = \"{}\", {rules} }}\n", key());
    text.parse().expect("a list")
}

fn sign(list: &List) -> Access {
    let realm_key = RecoveryCode::from_seed([2; 32]).realm_key("plant", 1, [3; 32]).expect("a key");
    let signed = realm_key.sign_first(list, &Note::new("test", today(), "test")).expect("signed");
    let mut node = Spread::new(key(), realm_key.realm().clone(), Version::default());
    node.offer(&signed.head().to_string(), &signed.list().to_string()).expect("accepted");
    node.access().clone()
}

fn admit(rules: &str) -> Arc<Permissions> {
    sign(&list(rules)).admit(&Login::Key(key(), None), Origin::Encrypted, today()).expect("admitted")
}

#[derive(Debug, Clone, Default)]
struct Refusals(Arc<Mutex<Vec<String>>>);

impl DenialSink for Refusals {
    fn record(&self, _: &Arc<Permissions>, verb: Verb, subject: &str, decision: Decision<'_>) {
        self.0.lock().push(format!("{verb} {subject}: {}", decision.reason));
    }
}

/// The client of the list.
struct Hall {
    client: Client,
    permit: Permit,
    access: SharedAccess,
    refusals: Refusals,
}

impl Hall {
    fn new(service: &Service, rules: &str) -> Self {
        let refusals = Refusals::default();
        let permit = Permit::new(admit(rules), Some(Box::new(refusals.clone())));
        let client = service.client_of(ClientState::new(Features::OURS, permit.clone()), key(), 1);
        Self { client, permit, access: SharedAccess::unrestricted(), refusals }
    }

    fn change(&self, service: &Service, rules: &str) {
        self.permit.replace(admit(rules));
        self.access.replace(sign(&list(rules)));
        service.hub.access_changed(&self.access);
    }

    fn refusals(&self) -> Vec<String> {
        self.refusals.0.lock().clone()
    }
}

fn retained() -> Options {
    Options { retain: true, ..Options::default() }
}

#[tokio::test]
async fn a_denied_run_is_dropped_reported_and_credited() {
    let service = service();
    let (mut hall, (all, _)) = (Hall::new(&service, NOT_SECRET), viewer(&service, ">", "0"));
    hall.client.publish_with("b", &["1"], Options { retain: true, ..wants(Wants::Confirmed) });
    assert_eq!(received(&hall.client), ["denied b", "Denied"]);
    assert_eq!(hall.refusals(), ["publish b: line 3 does not allow it"]);
    assert_eq!((hall.client.publisher.take_processed(), service.hub.retained_values()), (9, 0));

    hall.client.publisher.barrier(1);
    (0..3).for_each(|_| hall.client.publish("b", &["2"]));
    assert_eq!(received(&hall.client), ["Pong { nonce: 1 }", "denied b"], "once for each flush");

    let mut old = service.client_of(ClientState::new(Features::default(), hall.permit.clone()), key(), 2);
    old.publish_with("b", &["3"], wants(Wants::Queued));
    assert_eq!(received(&old), ["0 of 1"]);
    old.publish("_R.6464646464646464.b", &["4"]);
    old.publish("a.open", &["5"]);
    assert_eq!(received(&all), ["5"]);
    assert_eq!(service.dropped(DropReason::Denied), 6);
}

const MIXED: [&str; 5] = ["a.open", "a.secret", "a.open", "a.secret", "a.open"];

#[tokio::test]
async fn each_topic_of_a_mixed_run_needs_the_permission_also_after_a_wait() {
    let service = service();
    let mut hall = Hall::new(&service, ALL);
    let slow = service.client_with(2, Features::OURS);
    slow.subscribe_with(1, "a.*", |spec| {
        spec.policy = Policy::Block;
        spec.buffer = 1;
    });

    hall.client.publish_mixed(&MIXED);
    hall.change(&service, NOT_SECRET);
    hall.client.publish_mixed(&MIXED);
    for _ in 0..6 {
        hall.client.publisher.advance(Instant::now());
        assert_eq!(slow.payloads(1), ["a.open"]);
    }

    assert!(!hall.client.publisher.is_blocked());
    assert_eq!(service.dropped(DropReason::Denied), 4);
    assert_eq!(received(&hall.client), ["denied a.secret"]);
}

#[tokio::test]
async fn each_request_of_a_mixed_run_allows_its_own_reply() {
    let service = service();
    let hall =
        Hall::new(&service, r#"publish = ["a.open"], subscribe = ["ask.*"], replies = { max = 1, seconds = 600 }"#);
    let (queue, mut responder) = session_as(&service, hall.permit.clone(), 100);
    responder.subscribe(1, "ask.*");
    let mut asker = service.client_with(2, Features::OURS);
    asker.subscribe(1, "a.*");

    let headers = ["a.1", "a.2"].map(|to| ("reply-to", to.to_owned())).to_vec();
    asker.publish_mixed_with(&["ask.1", "ask.2"], &Options { headers, ..Options::default() });
    assert!(queue.pop_mixed(usize::MAX, usize::MAX, Instant::now()).is_some());

    responder.publish_mixed(&["a.open", "a.1", "a.3", "a.2", "a.1", "a.open"]);
    assert_eq!(received(&asker), ["a.open", "a.1", "a.2", "a.open"]);
}

#[tokio::test]
async fn a_deny_filters_a_mixed_run_also_in_a_queue() {
    let service = service();
    let hall = Hall::new(&service, ALL);
    let (queue, session) = session_as(&service, hall.permit.clone(), 100);
    hall.client.subscribe(1, "a.>");
    session.subscribe(1, "a.>");

    let mut publisher = service.client(2);
    publisher.publish_mixed(&MIXED);
    hall.change(&service, NOT_SECRET);
    publisher.publish_mixed(&MIXED);

    let mut topics = Vec::new();
    while let Some(Queued::Messages { slice, .. }) = queue.pop_mixed(usize::MAX, usize::MAX, Instant::now()) {
        topics.extend(slice.topics().map(|(topic, ..)| topic.to_owned()));
    }
    assert_eq!(topics, ["a.open"; 6]);
    assert_eq!(received(&hall.client), ["a.open"; 6]);
}

#[tokio::test]
async fn a_deny_filters_retained_live_and_forwarded_messages() {
    let mut mesh = Mesh::new(2);
    let hall = Hall::new(&mesh.nodes[0].service, NOT_SECRET);
    let [mut near, mut far] = [0, 1].map(|node| mesh.nodes[node].service.client(1));
    near.publish_with("a.secret", &["retained"], retained());
    hall.client.subscribe_with(1, "a.>", |spec| spec.last = true);
    mesh.join();
    near.publish("a.secret", &["live"]);
    far.publish_with("a.secret", &["forwarded"], wants(Wants::Confirmed));
    far.publish("a.open", &["open"]);
    mesh.settle();
    assert_eq!(received(&hall.client), ["open"]);
    assert_eq!(received(&far), ["0 of 0"]);
    assert_eq!(hall.refusals(), ["subscribe a.secret: line 3 denies a.secret"]);

    hall.change(&mesh.nodes[0].service, ALL);
    near.publish("a.secret", &["allowed now"]);
    assert_eq!(received(&hall.client), ["allowed now"]);
}

#[tokio::test]
async fn a_subscription_needs_a_covering_pattern_and_a_group_no_overlapping_deny() {
    let service = service();
    let hall = Hall::new(&service, NOT_SECRET);
    for pattern in [">", "a.secret", "_INBOX.>", "$demand.a.secret"] {
        assert!(matches!(try_subscribe(&service, &hall.client, pattern, |_| {}), Err(SubscribeError::Denied(_))));
    }
    assert!(try_subscribe(&service, &hall.client, "a.*", in_group).is_err());
    assert_eq!(hall.refusals().iter().filter(|refusal| refusal.contains("line 3")).count(), 5);
    hall.client.subscribe(1, "$demand.a.open");
    assert_eq!(received(&hall.client), ["5000 20 nobody"]);
}

#[tokio::test(start_paused = true)]
async fn narrowed_permissions_stop_queued_held_and_blocked_messages() {
    let service = service();
    let (hall, mut publisher) = (Hall::new(&service, ALL), service.client(1));
    let (queue, shared) = session_as(&service, hall.permit.clone(), 100);
    shared.subscribe(1, "a.>");
    hall.client.subscribe_with(1, "a.>", |spec| (spec.policy, spec.buffer) = (Policy::Block, 1));
    hall.client.subscribe_with(2, "a.>", |spec| spec.every = interval("1s"));
    publisher.publish("a.secret", &["1", "2"]);
    hall.change(&service, NOT_SECRET);
    assert_eq!(received(&hall.client), NOTHING);
    publisher.publisher.advance(Instant::now());
    wait(2_000).await;
    assert_eq!(received(&hall.client), NOTHING);
    publisher.publish("a.open", &["3"]);
    assert_eq!(received(&hall.client), ["3", "3"]);
    assert_eq!(drain(&queue), ["3[1]"]);
}

#[tokio::test]
async fn jobs_fail_over_only_to_members_that_may_receive_them() {
    let service = service();
    let (hall, mut first, last) = (Hall::new(&service, ALL), service.client(1), service.client(2));
    let member = hall.client.subscribe_with(1, "a.*", in_group);
    let leaving = first.subscribe_with(1, "a.*", in_group);
    first.publish("a.secret", &["job", "job"]);
    last.subscribe_with(1, "a.*", in_group);
    hall.change(&service, NOT_SECRET);
    service.hub.unsubscribe(&leaving);
    assert_eq!(received(&last), ["job"]);
    assert!(member.recheck().is_err());
    service.hub.end(&member);
    assert_eq!(received(&last), ["job"]);
    assert_eq!(received(&hall.client), NOTHING);
}

#[tokio::test]
async fn a_narrowed_publisher_loses_its_blocked_runs_and_retained_values() {
    let service = service();
    let (mut hall, slow) = (Hall::new(&service, ALL), service.client(1));
    slow.subscribe_with(1, "b", |spec| (spec.policy, spec.buffer) = (Policy::Block, 1));
    hall.client.publish_with("a.open", &["stays"], retained());
    hall.client.publish_with("b", &["1", "blocked"], retained());
    hall.client.publish("b", &["waiting"]);
    hall.change(&service, NOT_SECRET);
    assert_eq!(received(&slow), ["1"]);
    hall.client.publisher.advance(Instant::now());
    assert_eq!(received(&slow), ["missed 1"]);
    slow.subscribe_with(2, ">", |spec| spec.last = true);
    assert_eq!(received(&slow), ["stays"]);
}

#[tokio::test]
async fn a_revoked_publisher_on_an_outdated_node_reaches_nobody_here() {
    let mut mesh = Mesh::new(2);
    let (mut hall, (all, _)) = (Hall::new(&mesh.nodes[0].service, ALL), viewer(&mesh.nodes[1].service, ">", "0"));
    mesh.join();
    let revoked = sign(&list(ALL).revoke("hall", today()).expect("revoked"));
    mesh.nodes[1].service.hub.access_changed(&SharedAccess::new(revoked));
    hall.client.publish_with("a", &["1"], wants(Wants::Queued));
    mesh.nodes[0].service.client(1).publish("a", &["2"]);
    mesh.settle();
    assert_eq!(received(&all), ["2"]);
    assert_eq!(received(&hall.client), ["0 of 1"]);
}

#[tokio::test]
async fn an_inbox_needs_no_permission_and_belongs_to_its_first_login() {
    let service = service();
    let (queue, mut owner) = session_as(&service, Permit::new(admit(NOT_SECRET), None), 100);
    let (_other_queue, other) = session(&service, 100);
    let inbox = owner.subscribe(1, "_INBOX.me.*");
    assert!(matches!(try_subscribe(&service, &other, "_INBOX.me.1", |_| {}), Err(SubscribeError::Denied(_))));
    assert!(try_subscribe(&service, &owner, "_INBOX.*.1", |_| {}).is_err());
    owner.publish("_INBOX.me.1", &["reply"]);
    owner.publish_with("_INBOX.me.1", &["stored"], retained());
    assert_eq!(drain(&queue), ["reply[1]"]);
    service.hub.unsubscribe(&inbox);
    assert!(try_subscribe(&service, &other, "_INBOX.me.1", |_| {}).is_ok());
}

/// A login with another key than that of [`Hall`], which may do everything.
fn other_login() -> Permit {
    let other = SecretKey::from_seed([9; 32]).public();
    let text = format!("version = 0\nrealm = \"plant\"\nclients.other = {{ key = \"{other}\", {ALL} }}\n");
    let access = sign(&text.parse().expect("a list"));
    Permit::new(access.admit(&Login::Key(other, None), Origin::Encrypted, today()).expect("admitted"), None)
}

#[tokio::test]
async fn a_reply_reaches_only_the_login_that_asked() {
    let service = service();
    let (asked, asker) = session_as(&service, Permit::new(admit(ALL), None), 100);
    let (same_login, (overheard, monitor)) = (Hall::new(&service, ALL), session_as(&service, other_login(), 100));
    let inbox = asker.subscribe(1, "_INBOX.me.*");
    same_login.client.subscribe(1, ">");
    monitor.subscribe(1, ">");
    monitor.subscribe(2, "_INBOX.>");
    monitor.subscribe_with(3, "_INBOX.me.1", in_group);
    let mut responder = service.client(2);
    responder.publish("_INBOX.me.1", &["salary"]);
    assert_eq!(drain(&asked), ["salary[1]"]);
    assert_eq!(received(&same_login.client), ["salary"]);
    service.hub.unsubscribe(&inbox);
    responder.publish("_INBOX.me.2", &["late"]);
    responder.publish("news", &["public"]);
    assert_eq!(drain(&overheard), ["public[1]"]);
}

#[tokio::test]
async fn a_reply_does_not_leave_the_node_of_its_inbox() {
    let mut mesh = Mesh::new(2);
    let (asked, asker) = session_as(&mesh.nodes[0].service, Permit::new(admit(ALL), None), 100);
    let (overheard, monitor) = session_as(&mesh.nodes[1].service, other_login(), 100);
    asker.subscribe(1, "_INBOX.me.*");
    monitor.subscribe(1, ">");
    monitor.subscribe(2, "_INBOX.me.*");
    mesh.join();
    let mut responder = mesh.nodes[0].service.client(2);
    responder.publish("_INBOX.me.1", &["salary"]);
    responder.publish("news", &["public"]);
    mesh.settle();
    assert_eq!(drain(&asked), ["salary[1]"]);
    assert_eq!(drain(&overheard), ["public[1]"]);
}

#[tokio::test]
async fn an_inbox_belongs_to_one_login_in_the_whole_realm() {
    let mut mesh = Mesh::new(3);
    // The owner has connected before its node had the list.
    let permit = Permit::unrestricted();
    let (asked, asker) = session_as(&mesh.nodes[0].service, permit.clone(), 100);
    let (overheard, monitor) = session_as(&mesh.nodes[1].service, other_login(), 100);
    let (copies, same_login) = session_as(&mesh.nodes[2].service, Permit::new(admit(ALL), None), 100);
    let inbox = asker.subscribe(1, "_INBOX.me.*");
    monitor.subscribe(1, ">");
    monitor.subscribe(2, "_INBOX.>");
    permit.replace(admit(ALL));
    mesh.nodes[0].service.hub.access_changed(&SharedAccess::new(sign(&list(ALL))));
    mesh.join();
    let squat = |mesh: &Mesh| try_subscribe(&mesh.nodes[1].service, &monitor, "_INBOX.me.7", |_| {});
    assert!(matches!(squat(&mesh), Err(SubscribeError::Denied(_))));
    let second = same_login.subscribe(1, "_INBOX.me.*");
    mesh.share_interest();
    for node in 0..3 {
        mesh.nodes[node].service.client(2).publish("_INBOX.me.1", &["salary"]);
    }
    mesh.settle();
    assert_eq!([drain(&asked), drain(&copies)], [["salary[1]"; 3]; 2]);
    assert_eq!(drain(&overheard), NOTHING);

    mesh.nodes[0].service.hub.unsubscribe(&inbox);
    mesh.nodes[2].service.hub.unsubscribe(&second);
    mesh.share_interest();
    assert!(squat(&mesh).is_ok());
}

#[tokio::test]
async fn a_contested_inbox_gets_only_what_is_addressed_to_its_node() {
    let mut mesh = Mesh::new(3);
    let (asked, asker) = session_as(&mesh.nodes[0].service, Permit::new(admit(ALL), None), 100);
    let (overheard, rival) = session_as(&mesh.nodes[1].service, other_login(), 100);
    asker.subscribe(1, "_INBOX.me.*");
    rival.subscribe(1, "_INBOX.me.*");
    mesh.join();
    mesh.nodes[2].service.client(2).publish("_INBOX.me.1", &["for whom?"]);
    for node in [1, 2] {
        mesh.nodes[node].service.client(3).publish("_R.6464646464646464._INBOX.me.1", &["reply"]);
    }
    mesh.settle();
    assert_eq!(drain(&asked), ["reply[1]"; 2]);
    assert_eq!(drain(&overheard), NOTHING);
}

#[tokio::test]
async fn a_deny_applies_to_inboxes_and_the_list_explains_it() {
    const RULES: &str = r#"call = ["a"], deny = { publish = ["_INBOX.no.>"], subscribe = ["_INBOX.no.>", "*.*.x"] }"#;
    let service = service();
    let (queue, mut denied) = session_as(&service, Permit::new(admit(RULES), None), 100);
    for (name, allowed) in [("_INBOX.no.1", false), ("_INBOX.yes.1", true)] {
        assert_eq!(denied.publisher.check(&name.parse().expect("a topic")).is_ok(), allowed, "{name}");
        assert_eq!(try_subscribe(&service, &denied, name, |_| {}).is_ok(), allowed, "{name}");
        for verb in [Verb::Publish, Verb::Subscribe] {
            assert_eq!(
                list(RULES).explain("hall", verb, &name.parse().expect("a pattern")).0,
                allowed,
                "{verb} {name}"
            );
        }
    }
    denied.subscribe(2, "_INBOX.me.*");
    let mut responder = service.client(2);
    responder.publish("_INBOX.me.x", &["hidden"]);
    responder.publish("_INBOX.me.y", &["reply"]);
    assert_eq!(drain(&queue), ["reply[2]"]);
}

#[tokio::test]
async fn a_resumed_inbox_is_released_when_it_ends() {
    let service = service();
    let (client, now) = (Hall::new(&service, ALL).client, Instant::now());
    let (origin, inbox) = (client.publisher.origin(), "_INBOX.$me.*");
    service.hub.suspend(&client.subscribe(1, inbox), origin, now);
    let spec = SubscriptionSpec::new(1, inbox.parse().expect("a pattern"));
    let resumed = service.hub.resume(spec, (origin, Some(0)), &client.state, now, || {}).expect("allowed");
    assert!(try_subscribe(&service, &service.client(2), inbox, |_| {}).is_err());
    service.hub.unsubscribe(&resumed);
    assert!(try_subscribe(&service, &service.client(2), inbox, |_| {}).is_ok());
}

#[tokio::test]
async fn a_value_that_arrived_before_its_permission_is_repaired_later() {
    let service = service();
    let (hall, repair) = (Hall::new(&service, NOT_SECRET), repair::repair_with(key(), "b", "1"));
    for (rules, values) in [(NOT_SECRET, 0), (ALL, 1)] {
        hall.change(&service, rules);
        repair(&service);
        assert_eq!(service.hub.retained_stats().values, values);
    }
}
