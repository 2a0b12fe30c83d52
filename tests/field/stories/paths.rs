//! Scripted stories about the path that traffic takes.

use std::time::Duration;

use sinew_peers::Path;

use crate::network::{HostId, NatKind};
use crate::plan::Plan;
use crate::realm::Realm;
use crate::runner::scripted;
use crate::truth::truth;

const FAR: HostId = 0;
const NEAR: HostId = 1;
const HOME: HostId = 2;
const PHONE: HostId = 3;

/// Two public servers with the default settings, and two sites with the same private range that cannot punch a hole.
/// The program at home reads the messages of the phone.
fn two_servers() -> Plan {
    let mut plan = Plan::behind(&[NatKind::HomeRouter, NatKind::HomeRouter, NatKind::Symmetric]);
    plan.sites[FAR].distance = Duration::from_millis(40);
    plan.sites[NEAR].nat = None;
    plan.hosts[NEAR].is_daemon = true;
    plan.hosts[FAR].is_relay = false;
    plan.has_light_traffic = true;
    plan
}

/// The relay between the home and the phone, as the node at home shows it.
fn relay() -> Option<HostId> {
    let truth = truth();
    let (_, run) = truth.members().find(|(_, run)| run.host == HOME)?;
    run.relays.get(&PHONE).copied()
}

#[track_caller]
fn expect_move(realm: &mut Realm, to: HostId, seconds: u64) {
    for _ in 0..seconds {
        if relay() == Some(to) {
            return;
        }
        realm.wait(1);
    }
    assert_eq!(relay(), Some(to));
}

#[track_caller]
fn expect_stay(realm: &mut Realm, at: HostId, seconds: u64) {
    for _ in 0..seconds {
        realm.wait(1);
        assert_eq!(relay(), Some(at));
    }
}

/// No fault happens, so the rules allow no gap, no failed call and no warning during the move.
fn move_to_a_late_server(plan: Plan, early: HostId, late: HostId) -> Realm {
    let mut realm = Realm::new(Plan { bootstrap: vec![early], ..plan });
    realm.start_all([early, HOME, PHONE]);
    expect_move(&mut realm, early, 30);

    realm.start(late);
    expect_move(&mut realm, late, 40);
    expect_stay(&mut realm, late, 35);
    realm
}

/// The first home has a daemon, whose client port serves the mesh. The second has an embedded node.
#[test]
fn a_link_between_two_homes_takes_the_punched_hole() {
    scripted(|| {
        let mut plan = Plan::behind(&[NatKind::HomeRouter; 3]);
        plan.hosts[1].is_daemon = true;
        plan.hosts[3].is_daemon = true;
        plan.hosts[1].sources = vec![2, 3];
        plan.has_light_traffic = true;

        let mut realm = Realm::running(plan);
        realm.wait(30);
        let paths = truth().members().find(|(_, run)| run.host == 1).map(|(_, run)| run.paths.clone()).unwrap();
        assert_eq!([paths.get(&2), paths.get(&3)], [Some(&Path::Quic); 2]);
        realm.finish();
    });
}

#[test]
fn traffic_moves_to_a_nearer_server_without_loss() {
    scripted(|| drop(move_to_a_late_server(two_servers(), FAR, NEAR)));
}

#[test]
#[ignore = "slow"]
fn a_relay_server_is_preferred_to_a_nearer_server() {
    scripted(|| {
        let mut plan = two_servers();
        plan.hosts[FAR].is_relay = true;
        move_to_a_late_server(plan, NEAR, FAR).finish();
    });
}

#[test]
#[ignore = "slow"]
fn traffic_returns_to_the_nearer_server_after_its_restart() {
    scripted(|| {
        let mut realm = Realm::running(two_servers());
        expect_move(&mut realm, NEAR, 30);

        realm.kill(NEAR);
        expect_move(&mut realm, FAR, 60);
        realm.start(NEAR);
        expect_move(&mut realm, NEAR, 90);
        realm.finish();
    });
}

/// The home reaches no server, and so the phone's messages come through another home.
#[test]
#[ignore = "slow"]
fn a_node_behind_a_nat_carries_traffic_only_while_no_server_can() {
    scripted(|| {
        let mut plan = Plan::behind(&[NatKind::HomeRouter; 3]);
        plan.hosts[0].is_relay = false;
        plan.has_light_traffic = true;

        let mut realm = Realm::running(plan);
        realm.cut(&[HOME], &[0, PHONE]);
        realm.cut(&[0, PHONE], &[HOME]);
        expect_move(&mut realm, 1, 90);

        realm.heal();
        realm.cut(&[HOME], &[PHONE]);
        realm.cut(&[PHONE], &[HOME]);
        expect_move(&mut realm, 0, 120);
    });
}
