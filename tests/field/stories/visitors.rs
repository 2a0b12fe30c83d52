//! Scripted stories with clients that move between nodes.

mod reports;

use crate::plan::Plan;
use crate::realm::Realm;
use crate::rules::presence::confirmed_withdrawals;
use crate::runner::scripted;

fn servers(count: usize) -> Plan {
    let mut plan = Plan::local(count);
    plan.hosts.iter_mut().for_each(|host| host.is_daemon = true);
    plan
}

#[test]
#[ignore = "slow"]
fn views_show_no_reconnect_and_every_withdrawal() {
    scripted(|| {
        let mut realm = Realm::running(servers(3));
        realm.wait(240);
        realm.finish();

        let (withdrawals, nodes) = confirmed_withdrawals();
        assert!(withdrawals >= 5 && nodes >= 2, "{withdrawals} withdrawals on {nodes} nodes");
    });
}

#[test]
#[ignore = "slow"]
fn a_server_that_was_frozen_or_cut_off_brings_back_no_older_state() {
    scripted(|| {
        let mut realm = Realm::running(servers(4));
        for seconds in [8, 20, 70] {
            realm.freeze(3, true);
            realm.wait(seconds);
            realm.freeze(3, false);
            realm.wait(15);

            realm.partition(&[0, 1]);
            realm.wait(seconds);
            realm.heal();
            realm.wait(15);
        }
        realm.finish();
    });
}
