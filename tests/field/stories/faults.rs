//! Scripted stories in which the nodes keep all rules.

use std::time::Duration;

use crate::kernel;
use crate::network::{HostId, Link, NatKind};
use crate::plan::Plan;
use crate::realm::Realm;
use crate::runner::scripted;
use crate::truth::truth;

#[test]
fn without_faults_nobody_gets_a_warning_or_a_failure() {
    scripted(|| {
        let plan = Plan::behind(&[NatKind::HomeRouter, NatKind::Symmetric]);
        Realm::running(plan).finish();
    });
}

#[test]
fn nobody_holds_acknowledgements_while_the_nodes_of_a_new_realm_keep_joining() {
    scripted(|| {
        let mut realm = Realm::new(Plan::local(9));
        realm.start_all(0..9);
        realm.wait(3);
    });
}

#[test]
fn a_revoked_device_gets_nothing_more() {
    scripted(|| {
        let mut realm = Realm::running(Plan::local(3));
        realm.revoke(2, 0);
        realm.wait(30);
        realm.finish();

        assert!(truth().runs[..2].iter().all(|run| run.knows_revoked.contains_key(&2)));
    });
}

#[test]
fn a_call_to_all_runs_once_on_providers_that_restart_while_it_waits_for_another() {
    scripted(|| {
        let mut realm = Realm::running(Plan::local(5));

        // This host has not asked before, so it waits for the list of the one that is out of range.
        realm.set_in_range(4, false);
        let number = truth().calls_to_all.len();
        realm.call_all(3);
        while truth().calls_to_all.get(number).is_none_or(|call| call.executions.len() < 4) {
            realm.run_for(Duration::from_millis(100));
        }
        realm.run_for(Duration::from_millis(100));
        assert_eq!(truth().calls_to_all[number].outcomes.len(), 4);

        realm.drain(1);
        realm.kill(2);
        realm.start(2);
        realm.start(1);
        realm.wait(12);
        realm.finish();
        assert_eq!(truth().calls_to_all[number].outcomes.len(), 5);
    });
}

#[test]
#[ignore = "slow"]
fn a_node_that_restarts_alone_does_not_call_old_values_complete() {
    scripted(|| restart_alone(Plan::local(3), 2));
}

#[test]
#[ignore = "slow"]
fn the_bootstrap_host_does_not_call_old_values_complete_when_it_restarts_alone() {
    scripted(|| restart_alone(Plan::local(3), 0));
}

#[test]
#[ignore = "slow"]
fn a_node_that_relies_on_mdns_does_not_call_old_values_complete_when_it_restarts_alone() {
    scripted(|| restart_alone(Plan { bootstrap: Vec::new(), ..Plan::local(3) }, 2));
}

fn restart_alone(plan: Plan, host: HostId) {
    let mut realm = Realm::running(plan);
    realm.drain(host);
    realm.wait(90);

    realm.partition(&[host]);
    realm.start(host);
    realm.wait(120);
    assert!(truth().runs.last().is_some_and(|run| !run.are_values_complete && !run.is_presence_complete));
    realm.finish();
}

#[test]
#[ignore = "slow"]
fn a_view_of_presence_is_complete_only_with_the_users_of_a_member_that_returns() {
    scripted(|| {
        let mut realm = Realm::running(Plan::local(3));
        realm.set_in_range(2, false);
        realm.wait(12);
        realm.finish();
    });
}

#[test]
#[ignore = "slow"]
fn a_view_of_presence_is_complete_only_with_the_users_of_a_member_that_has_restarted() {
    scripted(|| {
        let mut realm = Realm::running(Plan::local(3));
        realm.freeze(1, true);
        realm.cut_power(0);
        realm.wait(15);

        realm.start(0);
        realm.wait(10);
        realm.finish();
    });
}

#[test]
#[ignore = "slow"]
fn a_node_that_is_cut_off_does_not_become_complete_by_waiting() {
    scripted(|| {
        let mut realm = Realm::running(Plan::local(3));
        realm.partition(&[2]);
        realm.wait(17 * 60);
        realm.finish();
    });
}

#[test]
#[ignore = "slow"]
fn a_view_on_a_slow_link_is_complete_only_with_all_values() {
    scripted(|| {
        let mut plan = Plan { large_values: 400, ..Plan::local(5) };
        plan.hosts[2..].iter_mut().for_each(|device| device.link = Link::radio(128));

        let mut realm = Realm::new(plan);
        realm.start_all(0..2);
        realm.wait(40);
        realm.start_all(2..5);
        realm.finish();
    });
}

#[test]
#[ignore = "slow"]
fn a_node_on_a_slow_link_fetches_each_retained_value_once() {
    scripted(|| {
        let mut plan = Plan { large_values: 400, ..Plan::local(3) };
        plan.hosts.iter_mut().for_each(|host| host.sources.clear());
        plan.hosts[2].link = Link::radio(256);

        let mut realm = Realm::new(plan.clone());
        realm.start_all(0..2);
        realm.wait(20);
        realm.start(2);

        realm.run_for(plan.transfer_time() * 2);
        assert!(truth().runs[2].are_values_complete);

        // That includes the headers of the packets, the join, and the traffic of the programs.
        let (_, received) = kernel::with(|kernel| kernel.network.ports[2].bytes());
        assert!(received < 400 * 4_096 * 14 / 10, "the node has received {received} bytes");
    });
}

#[test]
#[ignore = "slow"]
fn presence_covers_users_who_come_during_a_partition() {
    scripted(|| {
        let mut plan = Plan::local(3);
        plan.hosts.iter_mut().for_each(|host| host.is_daemon = true);

        let mut realm = Realm::running(plan);
        realm.partition(&[2]);
        realm.wait(120);
        realm.finish();
    });
}

#[test]
#[ignore = "slow"]
fn the_crashes_of_one_agent_do_not_add_up_to_a_partition() {
    scripted(|| {
        let mut plan = Plan::local(4);
        plan.hosts[3].has_data_dir = false;

        let mut realm = Realm::running(plan);
        for _ in 0..5 {
            realm.kill(3);
            realm.wait(1);
            realm.start(3);
            realm.wait(15);
            assert!(truth().runs[..3].iter().all(|run| run.are_values_complete));
        }
        realm.finish();
    });
}

#[test]
#[ignore = "slow"]
fn a_node_that_starts_beside_a_cut_off_node_shares_its_doubt() {
    scripted(|| {
        let mut plan = Plan::local(4);
        plan.hosts[3].has_data_dir = false;

        let mut realm = Realm::new(plan);
        realm.start_all(0..3);
        realm.wait(30);
        realm.partition(&[2, 3]);
        realm.wait(30);

        realm.start(3);
        realm.wait(60);
        assert_eq!(truth().runs[3].peers, [2].into());
        assert!(truth().runs[2..].iter().all(|run| !run.are_values_complete && !run.is_presence_complete));
        realm.finish();
    });
}
