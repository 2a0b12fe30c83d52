//! What idle nodes cost, and what they still notice.

use std::time::Duration;

use crate::kernel;
use crate::network::{Link, NatKind};
use crate::plan::Plan;
use crate::realm::Realm;
use crate::rules::idle::{check_bytes, check_crash};
use crate::runner::{play_seeds, scripted, variable};
use crate::truth::{Phase, truth};

const CRASH_KNOWN: Duration = Duration::from_secs(10);

/// Between a host with this link and one with a cable, a round trip takes 600 ms.
const THIN: Link = Link { delay: Duration::from_millis(300), loss: 0.1, ..Link::radio(64) };

/// The first host has the listeners that its invite names.
fn running(mut plan: Plan) -> Realm {
    plan.hosts[0].is_daemon = true;
    Realm::running(plan)
}

fn idle(plan: Plan) -> Realm {
    running(Plan { is_idle: true, ..plan })
}

/// A round trip between any two hosts takes 200 ms, and their links lose a few packets.
fn far_apart(count: usize) -> Plan {
    let mut plan = Plan::local(count);
    plan.hosts
        .iter_mut()
        .for_each(|host| host.link = Link { delay: Duration::from_millis(50), loss: 0.005, ..Link::CABLE });
    plan
}

#[test]
fn a_node_among_five_uses_40_megabytes_a_day() {
    scripted(|| {
        let mut realm = idle(Plan::local(5));
        realm.wait(30);
        check_bytes(&mut realm, 120, 0..5, 40);
    });
}

#[test]
#[ignore = "slow"]
fn nodes_become_quiet_when_their_traffic_ends() {
    scripted(|| {
        let mut realm = running(Plan::local(5));
        truth().phase = Phase::Ending;
        realm.wait(60);

        // These nodes also keep their links, compare retained values, and republish their services in the DHT.
        check_bytes(&mut realm, 300, 0..5, 60);
    });
}

#[test]
#[ignore = "slow"]
fn a_phone_behind_a_nat_uses_60_megabytes_a_day() {
    scripted(|| {
        // A public server, a phone, and three hosts in one home.
        let mut plan = Plan::behind(&[NatKind::Symmetric, NatKind::HomeRouter]);
        plan.hosts[1].link = Link::MOBILE;
        plan.hosts.extend([plan.hosts[2].clone(), plan.hosts[2].clone()]);

        let mut realm = idle(plan);
        realm.wait(240);
        // The phone's traffic depends on which packets are lost. A quarter of an hour gives from 45 to 64 MB a day.
        check_bytes(&mut realm, 3_600, 1..5, 60);
        check_crash(&mut realm, &[1], CRASH_KNOWN);
    });
}

#[test]
#[ignore = "slow"]
fn a_node_among_sixteen_uses_60_megabytes_a_day() {
    scripted(|| {
        let mut realm = idle(Plan::local(16));
        realm.wait(120);
        check_bytes(&mut realm, 300, 0..16, 60);
    });
}

#[test]
#[ignore = "slow"]
fn a_node_among_forty_uses_60_megabytes_a_day() {
    scripted(|| {
        let mut realm = idle(Plan::local(40));
        check_bytes(&mut realm, 90, 0..40, 60);
    });
}

#[test]
fn a_crash_is_known_within_ten_seconds() {
    scripted(|| check_crash(&mut idle(far_apart(3)), &[1], CRASH_KNOWN));
}

#[test]
#[ignore = "slow"]
fn the_crash_of_most_nodes_is_known_within_ten_seconds() {
    scripted(|| check_crash(&mut idle(far_apart(10)), &[1, 2, 3, 4, 5, 6, 7, 8], CRASH_KNOWN));
}

#[test]
#[ignore = "slow"]
fn a_crash_in_a_large_realm_is_known_within_ten_seconds() {
    scripted(|| check_crash(&mut idle(far_apart(20)), &[1], CRASH_KNOWN));
}

#[test]
#[ignore = "slow"]
fn nodes_that_exchange_traffic_know_of_a_crash_within_six_seconds() {
    scripted(|| check_crash(&mut running(Plan::local(3)), &[1], Duration::from_secs(6)));
}

#[test]
fn no_node_is_declared_down_at_20_percent_loss() {
    scripted(|| stay_up(Link { loss: 0.2, ..Link::MOBILE }));
}

#[test]
fn no_node_is_declared_down_at_10_percent_loss_on_a_thin_and_far_link() {
    scripted(|| stay_up(THIN));
}

/// The handshakes of the join fill the link for longer than a suspicion usually lasts.
#[test]
#[ignore = "slow"]
fn no_node_is_declared_down_while_it_joins_over_a_thin_and_far_link() {
    play_seeds(0..10, |_| {
        let mut plan = Plan::local(3);
        plan.hosts[2].link = THIN;
        idle(plan);
    });
}

/// The last host gets this link once the nodes have met, and has its delay from the start. `SINEW_HOURS` and
/// `SINEW_NODES` set the length of the story and the size of the realm.
fn stay_up(link: Link) {
    let count = variable("SINEW_NODES").unwrap_or(3);
    let mut plan = Plan::local(count);
    plan.hosts[count - 1].link = Link { delay: link.delay, ..Link::MOBILE };

    let mut realm = idle(plan);
    kernel::with(|kernel| kernel.network.ports[count - 1].link = link);
    realm.wait(variable("SINEW_HOURS").map_or(180, |hours: u64| hours * 3_600));
    assert!(truth().runs.iter().all(|run| run.peers.len() == count - 1), "the nodes have not met");
}
