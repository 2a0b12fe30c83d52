//! Realms of many nodes.

use std::time::Duration;

use crate::kernel::clock::now;
use crate::network::Link;
use crate::plan::{Plan, Site};
use crate::realm::Realm;
use crate::runner::{scripted, variable};
use crate::truth::truth;

/// In a site, each host answers the multicast DNS of each other host, and all read that answer.
const HOSTS_PER_SITE: usize = 25;

/// Public hosts with light traffic. A round trip between any two takes 40 ms.
fn plan(count: usize) -> Plan {
    let mut plan = Plan { has_light_traffic: true, ..Plan::local(count) };
    plan.sites = vec![Site { nat: None, distance: Duration::ZERO }; count.div_ceil(HOSTS_PER_SITE)];
    plan.hosts[0].is_daemon = true;

    for (id, host) in plan.hosts.iter_mut().enumerate() {
        host.site = id / HOSTS_PER_SITE;
        host.link = Link { delay: Duration::from_millis(10), ..Link::CABLE };
    }
    plan
}

/// Waits until each node lists exactly the running nodes.
fn agree(realm: &mut Realm, what: &str) {
    let is_right = || {
        let truth = truth();
        let others = truth.members().count() - 1;
        truth.members().all(|(_, run)| run.peers.len() == others && run.peers.iter().all(|id| truth.is_member(*id)))
    };

    let begun = now();
    while !is_right() {
        assert!(now() < begun + Duration::from_secs(150), "{what} has taken too long");
        realm.wait(1);
    }
    println!("{what} has taken at most {} s", (now() - begun).as_secs());
}

/// `SINEW_NODES` sets the size of the realm.
#[test]
#[ignore = "slow"]
fn a_large_realm_meets_and_recovers_from_crashes_and_a_partition() {
    scripted(|| {
        let count = variable("SINEW_NODES").unwrap_or(20);
        let mut realm = Realm::new(plan(count));
        for host in 0..count {
            realm.start(host);
            realm.run_for(Duration::from_millis(20));
        }
        agree(&mut realm, "the meeting");
        realm.wait(15);

        let tenth = (5..count).step_by(10);
        tenth.clone().for_each(|host| realm.cut_power(host));
        agree(&mut realm, "the news of the crashes");

        tenth.for_each(|host| realm.start(host));
        agree(&mut realm, "their return");

        realm.partition(&Vec::from_iter(count / 2..count));
        realm.wait(30);
        realm.heal();
        agree(&mut realm, "the end of the partition");

        realm.finish();
    });
}

/// The news of a daemon travels slowly until its first client connects.
#[test]
#[ignore = "slow"]
fn the_first_clients_of_a_crowd_of_daemons_miss_nothing() {
    scripted(|| {
        let mut plan = Plan { is_secured: false, ..Plan::local(30) };
        for (id, host) in plan.hosts.iter_mut().enumerate() {
            host.is_daemon = true;
            host.client_after = Some(Duration::from_millis(id as u64 % 5 * 400));
        }

        let mut realm = Realm::new(plan);
        for host in 0..30 {
            realm.start(host);
            realm.run_for(Duration::from_millis(50));
        }
        realm.wait(15);
        realm.finish();
    });
}
