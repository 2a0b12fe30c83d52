//! Links and nodes that are lost, and come back.

use std::sync::Arc;

use sinew_observe::DropReason;
use sinew_wire::PublishResult;

use super::{acked, confirm_all, direct, pattern, report, results};
use crate::support::Client;
use crate::support::mesh::Mesh;

#[tokio::test]
async fn a_lost_node_settles_everything() {
    let mut mesh = Mesh::new(3);
    let group = |spec: &mut sinew_pubsub::SubscriptionSpec| spec.group = Some("g".into());
    let dead = mesh.nodes[1].service.client(2);
    dead.subscribe(1, "a");
    dead.subscribe_with(2, "jobs", group);
    mesh.join();
    let mut publisher = mesh.nodes[0].service.client(1);
    // One is taken and not confirmed, one on its way, one queued.
    publisher.publish_with("a", &["1"], acked());
    mesh.settle();
    publisher.publish_with("a", &["2"], acked());
    mesh.write(0, 1, 1 << 20);
    publisher.publish("a", &["in flight"]);
    mesh.write(0, 1, 1 << 20);
    mesh.disconnect(0, 1);
    publisher.publish_with("a", &["3"], acked());
    publisher.publish("a", &["queued"]);
    publisher.publish_with("jobs", &["job"], acked());
    assert!(!mesh.remote(0, 1).is_idle());
    let remote = Arc::clone(mesh.remote(0, 1));

    // Another member joins the group in time.
    let heir = mesh.nodes[2].service.client(3);
    heir.subscribe_with(1, "jobs", group);
    mesh.share_interest();
    mesh.remove(1);
    let outcomes = |client: &Client| -> Vec<_> {
        let counts = |r: PublishResult| (r.first_seq, r.matched, r.delivered, r.dropped, r.unknown);
        let mut all: Vec<_> = results(client).into_iter().map(counts).collect();
        all.sort_unstable();
        all
    };
    assert_eq!(outcomes(&publisher), [(1, 1, 0, 0, 1), (2, 1, 0, 0, 1), (4, 1, 0, 1, 0)]);
    mesh.settle();
    assert_eq!(confirm_all(&heir), 1, "the job went to the other member");
    mesh.settle();
    assert_eq!(outcomes(&publisher), [(6, 1, 1, 0, 0)]);
    // Two are in flight and two queued. The one taken earlier does not count as lost.
    assert_eq!(mesh.nodes[0].service.dropped(DropReason::NodeGone), 4);
    assert!(remote.is_idle());
    assert_eq!(remote.stats().patterns, 0);
    publisher.publish_with("a", &["4"], report());
    assert_eq!(results(&publisher)[0].matched, 0);
    assert!(!mesh.nodes[0].service.hub.set_remote_interest(&remote, &pattern("a"), Some(direct(1))));
}

#[tokio::test]
async fn a_node_that_started_anew_loses_what_was_in_flight_and_gets_the_rest() {
    let mut mesh = Mesh::new(2);
    let there = mesh.nodes[1].service.client(2);
    there.subscribe(1, "a");
    mesh.join();
    let mut publisher = mesh.nodes[0].service.client(1);
    publisher.publish("a", &["1"]);
    mesh.settle();
    publisher.publish_with("a", &["2"], acked());
    mesh.write(0, 1, 1 << 20);
    mesh.disconnect(0, 1);
    publisher.publish("a", &["3"]);
    // The new incarnation has no state about us.
    mesh.meet(1, 0);
    mesh.connect(0, 1);
    let result = results(&publisher)[0];
    assert_eq!((result.matched, result.unknown), (1, 1));
    assert_eq!(mesh.nodes[0].service.dropped(DropReason::NodeGone), 1);
    mesh.settle();
    assert_eq!(there.payloads(1), ["1", "3"]);
    publisher.publish("a", &["4"]);
    mesh.connect(0, 1);
    mesh.settle();
    assert_eq!(there.payloads(1), ["4"]);
}

/// This works even if nothing was ever acknowledged.
#[tokio::test]
async fn a_node_that_knows_us_anew_is_told_apart_from_the_first_frame_on() {
    let mut mesh = Mesh::new(2);
    let there = mesh.nodes[1].service.client(2);
    there.subscribe(1, "a");
    mesh.share_interest();
    mesh.connect(0, 1);
    let mut publisher = mesh.nodes[0].service.client(1);
    publisher.publish_with("a", &["1"], acked());
    mesh.write(0, 1, 1 << 20);
    mesh.read(0, 1, usize::MAX);
    // The other node removes us and adds us again.
    mesh.meet(1, 0);
    mesh.connect(0, 1);
    mesh.settle();
    assert_eq!(confirm_all(&there), 1, "once");
    mesh.settle();
    let result = results(&publisher)[0];
    assert_eq!((result.matched, result.delivered, result.unknown), (1, 0, 1));
    publisher.publish_with("a", &["2"], acked());
    mesh.settle();
    assert_eq!(confirm_all(&there), 1);
    mesh.settle();
    let result = results(&publisher)[0];
    assert_eq!((result.matched, result.delivered), (1, 1));
}

#[tokio::test]
async fn an_older_link_takes_nothing_any_more() {
    let mut mesh = Mesh::new(2);
    let there = mesh.nodes[1].service.client(2);
    there.subscribe(1, "a");
    mesh.join();
    let remote = Arc::clone(mesh.remote(0, 1));
    let old = remote.outgoing().expect("is up");
    let mut publisher = mesh.nodes[0].service.client(1);
    publisher.publish("a", &["1"]);
    // The node is still scheduled on the old link, whose writer has not noticed the new one.
    let (received, window) = (mesh.inbound(1, 0).received(), mesh.inbound(1, 0).window());
    let new = remote.link_up(received, window);
    let mut batch = sinew_connection::WriteBatch::default();
    assert_eq!(old.collect(mesh.now, &mut batch, 1 << 20), sinew_connection::Next::Wait);
    assert_eq!(batch.bytes(), 0);
    // The old link ends late, which must not end the new one.
    remote.link_down(&old);
    assert!(remote.stats().up);
    assert_eq!(new.collect(mesh.now, &mut batch, 1 << 20), sinew_connection::Next::Write);
    remote.link_down(&new);
    mesh.connect(0, 1);
    mesh.settle();
    assert_eq!(there.payloads(1), ["1"]);
}

#[tokio::test]
async fn work_for_a_node_without_a_link_asks_for_one() {
    let mut mesh = Mesh::new(2);
    mesh.nodes[1].service.client(2).subscribe(1, "a");
    mesh.share_interest();
    let remote = Arc::clone(mesh.remote(0, 1));
    let mut waiting = Box::pin(remote.has_work());
    assert!(futures_poll(&mut waiting).is_none());
    let mut publisher = mesh.nodes[0].service.client(1);
    publisher.publish("a", &["1"]);
    assert!(futures_poll(&mut waiting).is_some());
    mesh.join();
    let mut waiting = Box::pin(remote.has_work());
    assert!(futures_poll(&mut waiting).is_none(), "all was taken");
    publisher.publish("a", &["2"]);
    mesh.write(0, 1, 1 << 20);
    assert!(futures_poll(&mut waiting).is_none(), "a link is up");
    mesh.disconnect(0, 1);
    assert!(futures_poll(&mut waiting).is_some(), "what became of it is not known");
}

fn futures_poll<F: Future + Unpin>(future: &mut F) -> Option<F::Output> {
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    match std::pin::Pin::new(future).poll(&mut context) {
        std::task::Poll::Ready(output) => Some(output),
        std::task::Poll::Pending => None,
    }
}

/// At level acked a job is done at least once while any member of its queue group is alive.
#[tokio::test]
async fn acknowledged_jobs_of_a_killed_node_go_to_others() {
    for restarts in [false, true] {
        let mut mesh = Mesh::new(3);
        let members = [1, 2].map(|node| mesh.nodes[node].service.client(2));
        for member in &members {
            member.subscribe_with(1, "jobs", |spec| spec.group = Some("workers".into()));
        }
        let audience = mesh.nodes[1].service.client(3);
        audience.subscribe(1, "jobs");
        mesh.join();
        let mut publisher = mesh.nodes[0].service.client(1);
        publisher.publish_with("jobs", &["1", "2", "3", "4"], acked());
        // The one part has arrived and was taken, the other is on its way.
        mesh.settle();
        publisher.publish_with("jobs", &["5", "6", "7", "8"], acked());
        mesh.write(0, 1, 1 << 20);
        if restarts {
            mesh.remove(1);
        } else {
            mesh.away(0, 1);
        }
        mesh.settle();
        assert_eq!(confirm_all(&members[1]), 8);
        mesh.settle();
        let results = results(&publisher);
        let tally = |result: &PublishResult| (result.matched, result.delivered, result.dropped, result.unknown);
        // The outcome for the direct subscription is unknown.
        assert_eq!(results.iter().map(tally).collect::<Vec<_>>(), [(8, 4, 0, 4); 2]);
    }
}
