//! Scripted stories in which the nodes keep all rules.

use crate::network::NatKind;
use crate::plan::Plan;
use crate::realm::Realm;
use crate::runner::scripted;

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

        assert!(crate::truth::truth().runs[..2].iter().all(|run| run.knows_revoked.contains_key(&2)));
    });
}

#[test]
#[ignore = "slow"]
fn twenty_four_nodes_keep_the_rules_for_ten_minutes() {
    scripted(|| {
        let mut realm = Realm::running(Plan::local(24));
        realm.wait(480);
        realm.finish();
    });
}
