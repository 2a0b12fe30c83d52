//! Scripted stories of faults that are not mended yet. Each of these tests fails.

use crate::network::Link;
use crate::plan::Plan;
use crate::realm::Realm;
use crate::runner::scripted;

#[test]
#[ignore = "known fault"]
fn known_fault_a_robot_on_a_thin_link_joins_and_returns() {
    scripted(|| {
        let mut realm = Realm::running(Plan::local(25));
        realm.set_link(24, Link::radio(128));
        realm.set_in_range(24, false);
        realm.wait(20);
        realm.finish();
    });
}
