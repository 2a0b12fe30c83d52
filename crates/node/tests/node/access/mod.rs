//! Nodes with an access list, in the process of the test. `.ci/access` covers faults that need separate processes.

mod introductions;
mod storage;
mod support;

use crate::common::{page, start};
use sinew_access::InviteScope;
use sinew_access::report::{AccessError, NodeState};
use sinew_link::Identity;
use sinew_node::Node;
use support::*;

async fn has_peers(node: &Node, count: usize) {
    eventually("the number of peers", async || node.peers().len() == count).await;
}

async fn shows(node: &Node, path: &str, text: &str) {
    eventually(text, async || page(node, path).await.1.contains(text)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_join_by_invite_and_a_large_change_closes_a_connection_on_another_node() {
    let mut operator = Operator::new("");
    let (first, _a) = operator.node(None).await;
    let ((second, _b), (third, _c)) = tokio::join!(operator.node(Some(&first)), operator.node(Some(&first)));
    tokio::join!(has_peers(&second, 2), has_peers(&third, 2));
    assert!(page(&first, "/metrics").await.1.contains("sinew_access_denied_total{action=\"join\"} 0"));
    let device = operator.device(&third, "dev-1", None).await.unwrap();

    let comments: String = (0..40).map(|n| format!("# {n:4000}\n")).collect();
    let list = format!("{}{comments}", operator.signed().list().revoke("dev-1", after(0)).unwrap()).parse().unwrap();
    let reports = channel(&second, SOCKET).await.dry_run(&list).await.unwrap();
    assert_eq!(reports.iter().map(|report| report.state).collect::<Vec<_>>(), [NodeState::Answered; 3]);
    let closing: Vec<_> =
        reports.iter().flat_map(|report| &report.would_close).map(|one| one.name.as_deref()).collect();
    assert_eq!(closing, [Some("dev-1")]);

    assert!(operator.change(&second, |_| Ok(list)).await);
    expect_goodbye(device, "denied: this identity is revoked").await;
    shows(&third, "/metrics", "sinew_access_closed_total 1").await;
    let log = channel(&first, SOCKET).await.log().await.unwrap();
    assert!(log.contains("\n+ roles.r"), "{log}");
    operator.device(&third, "dev-2", None).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_without_an_invite_cannot_read_the_list_or_reach_the_overlay() {
    let mut operator = Operator::new("");
    let (node, _dir) = operator.node(None).await;
    let mut stranger = channel(&node, NETWORK).await;
    let head = operator.signed().head().to_string();
    let errors = [
        stranger.sync(&mut operator.spread).await.err(),
        stranger.status().await.err(),
        stranger.log().await.err(),
        stranger.stored(&head).await.err(),
    ];
    assert!(errors.iter().all(|error| matches!(error, Some(AccessError::Denied(_)))), "{errors:?}");

    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path());
    (config.realm, config.mesh.bootstrap) = ("plant".into(), node.mesh_addresses());
    let outsider = start(config).await;
    eventually("a refusal", async || !page(&node, "/metrics").await.1.contains("access_overlay_refused_total 0")).await;
    assert_eq!((node.peers().len(), outsider.peers().len()), (0, 0));

    // Even with a line, a node that has not joined is a member only while the list is open.
    operator.change(&node, |list| list.add_node(&"x".parse()?, outsider.peer_id())?.open(None)).await;
    has_peers(&node, 1).await;
    operator.change(&node, |list| list.close()).await;
    has_peers(&node, 0).await;
    let denied = channel(&node, SOCKET).await.denied().await.unwrap().remove(0).denied;
    assert!(denied[0].enforced && denied[0].reason.contains("does not enforce"), "{denied:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_invite_keeps_its_members_over_a_restart_and_admits_no_new_one() {
    let mut operator = Operator::new("");
    let (first, dir) = operator.node(None).await;
    let (second, _b) = operator.node(Some(&first)).await;
    has_peers(&first, 1).await;
    let (key, until) = (operator.invite(3, None).key(), Some(after(0)));
    operator.change(&first, |list| list.add_invite(&"web".parse()?, key, &InviteScope::Nodes, until)).await;
    shows(&second, "/metrics", "sinew_access_version 2").await;

    first.shutdown().await;
    operator.change(&second, |list| list.revoke("dev-1", after(0))).await;
    let first = start(config(dir.path())).await;
    has_peers(&first, 1).await;
    assert!(operator.device(&first, "dev-1", None).await.unwrap_err().contains("revoked"));

    let (late, _c) = operator.node(Some(&first)).await;
    shows(&late, "/readyz", "the invite was valid until").await;
    assert_eq!(late.access_state(), "waiting");
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_end_with_their_certificate_or_the_open_period() {
    let mut operator = Operator::new("open = true");
    let (node, _dir) = operator.node(None).await;
    let (listed, unlisted) = (Identity::generate(), Identity::generate());
    let _listed = connect(&node, NETWORK, &listed, None).await.unwrap();
    let tolerated = connect(&node, NETWORK, &unlisted, None).await.unwrap();
    let line = format!("clients.c = {{ key = '{}', role = 'r' }}", listed.peer_id());
    operator.change(&node, |list| format!("{list}{line}").parse()).await;
    let rows = channel(&node, SOCKET).await.denied().await.unwrap().remove(0).denied;
    assert_eq!(rows.iter().map(|row| (row.key, row.enforced)).collect::<Vec<_>>(), [(Some(unlisted.peer_id()), false)]);

    let device = operator.device(&node, "dev-1", Some(after(4))).await.unwrap();
    operator.change(&node, |list| list.open(Some(after(2)))).await;
    tokio::join!(
        expect_goodbye(tolerated, "access: the realm does not know"),
        expect_goodbye(device, "was valid until")
    );
    shows(&node, "/metrics", "sinew_access_closed_total 2").await;
}
