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

#[test]
#[ignore = "known fault"]
fn known_fault_no_expired_command_arrives_over_a_new_link() {
    scripted(|| {
        let mut plan = Plan::local(5);
        for robot in &mut plan.hosts[1..] {
            robot.steered_by = Some(0);
            robot.link = Link::radio(256);
        }

        let mut realm = Realm::running(plan);
        for round in 0..48 {
            (1..5).for_each(|robot| realm.set_in_range(robot, false));
            realm.wait(if round % 8 == 0 { 12 } else { 3 });

            (1..5).for_each(|robot| realm.set_in_range(robot, true));
            realm.wait(if round % 8 == 7 { 8 } else { 1 });
        }
        realm.finish();
    });
}
