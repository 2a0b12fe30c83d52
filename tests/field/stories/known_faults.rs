//! Scripted stories of faults that are not mended yet. Each of these tests fails.

use crate::network::Link;
use crate::plan::Plan;
use crate::realm::Realm;
use crate::runner::scripted;

#[test]
#[ignore = "known fault"]
fn known_fault_a_node_that_restarts_alone_does_not_call_old_values_complete() {
    scripted(|| {
        let mut realm = Realm::running(Plan::local(3));
        realm.drain(2);
        realm.wait(90);

        realm.partition(&[2]);
        realm.start(2);
        realm.wait(120);
        realm.finish();
    });
}

#[test]
#[ignore = "known fault"]
fn known_fault_a_node_that_is_cut_off_does_not_become_complete_by_waiting() {
    scripted(|| {
        let mut realm = Realm::running(Plan::local(3));
        realm.partition(&[2]);
        realm.wait(20 * 60);
        realm.finish();
    });
}

#[test]
#[ignore = "known fault"]
fn known_fault_a_view_on_a_slow_link_is_complete_only_with_all_values() {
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
#[ignore = "known fault"]
fn known_fault_presence_covers_users_who_come_during_a_partition() {
    scripted(|| {
        let mut plan = Plan::local(3);
        plan.hosts.iter_mut().for_each(|host| host.is_daemon = true);

        let mut realm = Realm::running(plan);
        realm.partition(&[2]);
        realm.wait(300);
        realm.finish();
    });
}

#[test]
#[ignore = "known fault"]
fn known_fault_the_crashes_of_one_agent_do_not_add_up_to_a_partition() {
    scripted(|| {
        let mut plan = Plan::local(4);
        plan.hosts[3].has_data_dir = false;

        let mut realm = Realm::running(plan);
        for _ in 0..5 {
            realm.kill(3);
            realm.wait(1);
            realm.start(3);
            realm.wait(15);
        }
        realm.finish();
    });
}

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
