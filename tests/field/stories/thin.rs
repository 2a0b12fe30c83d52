//! What joining, returning and retrying cost on a thin link, and how soon a partition heals.

use std::time::Duration;

use crate::kernel::{self, clock::now};
use crate::log::note;
use crate::network::{HostId, Link, NatKind};
use crate::plan::Plan;
use crate::realm::Realm;
use crate::runner::{play_seeds, scripted};
use crate::truth::{Phase, truth};

/// A program looks at its node's members only this often.
const LOOK: Duration = Duration::from_secs(2);

#[test]
#[ignore = "slow"]
fn a_robot_on_a_thin_link_returns_to_a_busy_realm() {
    scripted(|| {
        let mut realm = Realm::running(Plan::local(25));
        realm.set_link(24, Link::radio(128));
        realm.set_in_range(24, false);
        realm.wait(20);
        realm.finish();
    });
}

/// All nodes have a view of the robot's users, and so they all ask it at the same moment.
#[test]
#[ignore = "slow"]
fn a_robot_on_a_thin_link_joins_a_busy_realm() {
    scripted(|| {
        let mut plan = Plan::local(28);
        plan.hosts[27].link = Link::radio(128);

        let mut realm = Realm::new(plan);
        realm.start_all(0..27);
        realm.wait(15);
        realm.start(27);
        realm.wait(100);
        realm.finish();
    });
}

/// No node knows of the firewall, and in a realm of this size, most of these pairs have no connection yet.
#[test]
#[ignore = "slow"]
fn a_robot_on_a_thin_link_and_the_nodes_behind_a_firewall_reach_each_other() {
    scripted(|| {
        let robot = 23;
        let hidden = [17, 18, 19, 20, 21, 22];

        let mut plan = Plan { has_light_traffic: true, ..Plan::local(24) };
        plan.hosts[robot].link = Link::radio(256);
        plan.hosts.iter_mut().for_each(|host| host.sources.clear());
        hidden.iter().for_each(|host| plan.hosts[*host].sources = vec![robot]);
        plan.hosts[robot].sources = hidden.to_vec();

        let mut realm = Realm::new(plan);
        realm.cut(&[robot], &hidden);
        realm.cut(&hidden, &[robot]);
        realm.start_all(0..robot);
        realm.wait(15);
        realm.start(robot);

        let begun = now();
        let working_feeds =
            || truth().runs.iter().flat_map(|run| &run.feeds).filter(|it| !it.received.is_empty()).count();
        while working_feeds() < 2 * hidden.len() {
            assert!(now() < begun + Duration::from_secs(45), "only {} subscriptions work", working_feeds());
            realm.wait(1);
        }
        note(format_args!("all subscriptions work after {:?}", now() - begun));
    });
}

#[test]
#[ignore = "slow"]
fn a_robot_on_a_thin_link_joins_forty_nodes_returns_and_reboots() {
    scripted(|| join_return_and_reboot(Plan::local(40)));
}

#[test]
#[ignore = "slow"]
fn a_robot_behind_a_carriers_nat_joins_returns_and_reboots() {
    let nats = [NatKind::HomeRouter, NatKind::HomeRouter, NatKind::HomeRouter, NatKind::Symmetric];
    play_seeds([0], move |_| join_return_and_reboot(Plan::behind(&nats)));
}

/// The last host has a link of 128 kbit/s.
fn join_return_and_reboot(mut plan: Plan) {
    let robot = plan.hosts.len() - 1;
    plan.hosts[robot].link = Link::radio(128);

    let mut realm = without_traffic(plan);
    realm.start_all(0..robot);
    realm.wait(15);

    realm.start(robot);
    meet_within(&mut realm, 20);
    realm.wait(20);

    realm.set_in_range(robot, false);
    realm.wait(20);
    realm.set_in_range(robot, true);
    meet_within(&mut realm, 30);
    realm.wait(20);

    realm.cut_power(robot);
    realm.wait(20);
    realm.start(robot);
    meet_within(&mut realm, 20);
}

#[test]
#[ignore = "slow"]
fn a_phone_without_any_peer_in_reach_is_frugal_and_finds_its_server_again() {
    scripted(|| {
        let mut realm = idle(Plan::behind(&[NatKind::HomeRouter, NatKind::HomeRouter, NatKind::Symmetric]));
        realm.wait(20);
        realm.partition(&[3]);
        realm.wait(20);

        let early = costs(&mut realm, |realm| realm.wait(60))[3] * 1_440;
        realm.wait(120);
        let late = costs(&mut realm, |realm| realm.wait(300))[3] * 288;
        note(format_args!("a day costs {early} bytes at first, and then {late}"));

        realm.heal();
        meet_within(&mut realm, 30);
        assert!(early <= 90_000_000 && late <= 40_000_000, "{early} and {late} bytes a day");
    });
}

#[test]
#[ignore = "slow"]
fn a_short_partition_heals_within_five_seconds_and_a_long_one_within_thirty() {
    scripted(|| {
        let mut realm = idle(Plan { bootstrap: Vec::new(), ..Plan::local(4) });
        for (length, limit) in [(20, 5), (53, 5), (115, 5), (200, 30)] {
            realm.wait(20);
            realm.partition(&[2, 3]);
            realm.wait(length);
            realm.heal();
            meet_within(&mut realm, limit);
        }
    });
}

fn idle(plan: Plan) -> Realm {
    let hosts = 0..plan.hosts.len();
    let mut realm = without_traffic(plan);
    realm.start_all(hosts);
    realm
}

/// Its programs serve and watch, but neither publish nor call. Such a story cannot end with `Realm::finish`.
fn without_traffic(plan: Plan) -> Realm {
    let mut plan = Plan { has_light_traffic: true, ..plan };
    plan.hosts.iter_mut().for_each(|host| host.sources.clear());

    let realm = Realm::new(plan);
    truth().phase = Phase::Ending;
    realm
}

/// The bytes that each host sends and receives during a part of the story.
pub(super) fn costs(realm: &mut Realm, part: impl FnOnce(&mut Realm)) -> Vec<u64> {
    let total = |host: HostId| {
        let (sent, received) = kernel::with(|kernel| kernel.network.ports[host].bytes());
        sent + received
    };

    let before: Vec<_> = realm.all_but(&[]).into_iter().map(total).collect();
    part(realm);
    before.iter().enumerate().map(|(host, before)| total(host) - before).collect()
}

/// Waits until each running node lists all others.
fn meet_within(realm: &mut Realm, seconds: u64) {
    let have_met = || {
        let truth = truth();
        let running: Vec<_> = truth.runs.iter().enumerate().filter(|(_, run)| run.ended.is_none()).collect();
        running.iter().all(|(id, run)| running.iter().all(|(other, _)| other == id || run.peers.contains(other)))
    };

    let begun = now();
    while !have_met() {
        assert!(now() < begun + Duration::from_secs(seconds) + LOOK, "the nodes have not met within {seconds} s");
        realm.run_for(Duration::from_millis(100));
    }
    note(format_args!("the nodes have met after {:?}", now() - begun));
}
