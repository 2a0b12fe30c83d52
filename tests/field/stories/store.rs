//! Realms with a store. Their programs only declare the stream and publish to it, which saves most of the CPU time.

use std::time::Duration;

use crate::kernel::clock::now;
use crate::network::HostId;
use crate::plan::{Plan, Store};
use crate::realm::Realm;
use crate::runner::scripted;
use crate::truth::{Level, truth};

/// The first hosts are the seeds, and offer the replicas.
fn seeded(hosts: usize, seeds: usize) -> Plan {
    let mut plan = Plan { bootstrap: (0..seeds).collect(), is_idle: true, ..Plan::local(hosts) };
    plan.add_store(Store::default(), 0..seeds);
    plan
}

/// Only the first host is a seed, and only the second has a replica.
fn one_seed_beside_the_store(hosts: usize, store: Store) -> Plan {
    let mut plan = Plan { is_idle: true, ..Plan::local(hosts) };
    plan.add_store(store, [1]);
    plan
}

/// Starts these hosts, and waits until each has stored a message.
fn storing(plan: Plan, hosts: &[HostId]) -> Realm {
    let mut realm = Realm::new(plan);
    realm.start_all(hosts.iter().copied());

    for host in hosts {
        await_acknowledgement(&mut realm, *host, Level::Durable);
    }
    realm
}

/// Returns within a millisecond after the next acknowledgement that vouches for a message.
fn await_acknowledgement(realm: &mut Realm, host: HostId, level: Level) {
    let count = || {
        let truth = truth();
        let owed = truth.stream.messages.iter().filter(|message| message.is_owed());
        owed.filter(|message| message.level == level && truth.runs[message.run].host == host).count()
    };

    let (before, deadline) = (count(), now() + Duration::from_secs(60));
    while count() == before {
        assert!(now() < deadline, "host{host} gets no acknowledgement at the level {level:?}");
        realm.run_for(Duration::from_millis(1));
    }
}

/// Separates these hosts from the others, and starts them with empty disks. What their nodes only hold in memory is lost
/// before they meet the others.
fn start_empty_and_apart(realm: &mut Realm, hosts: &[HostId]) {
    hosts.iter().for_each(|host| realm.erase_disk(*host));
    realm.partition(hosts);
    realm.start_all(hosts.iter().copied());
    realm.wait(30);

    hosts.iter().for_each(|host| realm.kill(*host));
}

fn cut_all_power_after_acknowledgements(seeds: usize) {
    let hosts: Vec<_> = (0..3).collect();
    let mut realm = storing(seeded(3, seeds), &hosts);

    for (host, level) in [(0, Level::Durable), (1, Level::Acked), (2, Level::Flushed)] {
        await_acknowledgement(&mut realm, host, level);
        hosts.iter().for_each(|host| realm.cut_power(*host));
        realm.start_all(0..3);
    }
    realm.finish();
}

#[test]
#[ignore = "slow"]
fn three_replicas_keep_what_was_acknowledged_when_all_hosts_lose_power() {
    scripted(|| cut_all_power_after_acknowledgements(3));
}

#[test]
fn one_replica_keeps_what_was_acknowledged_when_all_hosts_lose_power() {
    scripted(|| cut_all_power_after_acknowledgements(1));
}

#[test]
#[ignore = "slow"]
fn a_seed_that_returns_empty_and_cut_off_acknowledges_nothing_and_creates_no_store() {
    scripted(|| {
        let mut realm = storing(seeded(3, 3), &[0, 1, 2]);
        realm.wait(5);

        start_empty_and_apart(&mut realm, &[0]);
        realm.finish();
    });
}

#[test]
fn new_nodes_that_find_only_each_other_acknowledge_nothing_and_create_no_store() {
    scripted(|| {
        let mut plan = seeded(3, 1);
        plan.hosts[1].has_data_dir = false;
        plan.hosts[2].offers_replica = true;

        let mut realm = Realm::new(plan);
        realm.start_all(0..2);
        await_acknowledgement(&mut realm, 1, Level::Durable);

        start_empty_and_apart(&mut realm, &[1, 2]);
        realm.finish();
    });
}

#[test]
#[ignore = "slow"]
fn seeds_that_start_apart_create_one_store() {
    scripted(|| {
        let mut realm = Realm::new(seeded(4, 3));
        realm.partition(&[2, 3]);
        realm.start_all(0..4);
        realm.wait(30);
        realm.finish();
    });
}

#[test]
#[ignore = "slow"]
fn nodes_that_restart_alone_after_a_power_cut_remember_the_stream() {
    scripted(|| {
        let mut plan = seeded(3, 1);
        plan.store = Some(Store { declared_from: Duration::from_secs(10), ..Store::default() });
        plan.hosts[2].has_data_dir = false;

        // By then, the nodes have saved that the realm has no store.
        let mut realm = storing(plan, &[0, 1, 2]);
        realm.wait(2);

        for host in [1, 2] {
            realm.cut_power(host);
            realm.partition(&[host]);
            realm.start(host);
        }
        realm.wait(30);
        realm.finish();
    });
}

#[test]
#[ignore = "slow"]
fn each_side_of_a_partition_stores_what_it_acknowledges() {
    scripted(|| {
        let mut realm = storing(seeded(4, 3), &[0, 1, 2, 3]);

        // One of them is the leader.
        for seed in 0..3 {
            realm.partition(&[seed, 3]);
            realm.wait(12);
            realm.kill(seed);
            realm.heal();
            realm.start(seed);
            await_acknowledgement(&mut realm, seed, Level::Durable);
        }
        realm.finish();
    });
}

#[test]
#[ignore = "slow"]
fn a_node_that_was_cut_off_when_the_stream_was_created_learns_of_it() {
    scripted(|| {
        let mut plan = seeded(3, 1);
        plan.store = Some(Store { declared_from: Duration::from_secs(20), ..Store::default() });
        // No store is created while a member with a disk is silent.
        plan.hosts[2].has_data_dir = false;

        let mut realm = Realm::new(plan);
        realm.start_all(0..3);
        realm.wait(5);
        realm.partition(&[2]);
        await_acknowledgement(&mut realm, 1, Level::Durable);
        realm.wait(10);

        realm.heal();
        await_acknowledgement(&mut realm, 2, Level::Acked);
        realm.finish();
    });
}

#[test]
#[ignore = "slow"]
fn the_only_seed_learns_of_the_stream_again_after_it_has_lost_its_disk() {
    scripted(|| {
        let mut realm = storing(one_seed_beside_the_store(2, Store::default()), &[0, 1]);
        start_empty_and_apart(&mut realm, &[0]);

        realm.heal();
        realm.start(0);
        await_acknowledgement(&mut realm, 0, Level::Acked);
        realm.finish();
    });
}

#[test]
#[ignore = "slow"]
fn the_only_seed_and_a_new_node_acknowledge_nothing_with_empty_disks_if_they_expect_a_store() {
    scripted(|| {
        // Without that setting, the two could not tell themselves from the first nodes of a new realm.
        let store = Store { is_expected: true, ..Store::default() };
        let mut realm = storing(one_seed_beside_the_store(3, store), &[0, 1]);
        start_empty_and_apart(&mut realm, &[0, 2]);
        realm.finish();
    });
}

#[test]
fn a_node_whose_later_invite_names_no_hosts_acknowledges_nothing_and_creates_no_store_alone() {
    scripted(|| {
        let mut plan = Plan { bootstrap: Vec::new(), is_idle: true, ..Plan::local(3) };
        plan.add_store(Store { has_later_invites: true, ..Store::default() }, 0..3);

        let mut realm = storing(plan, &[0, 1, 2]);
        realm.wait(5);
        start_empty_and_apart(&mut realm, &[0]);
        realm.finish();
    });
}
