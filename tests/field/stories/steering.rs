//! Commands with a time to live, over links that end and begin again.

use std::time::Duration;

use crate::network::Link;
use crate::plan::Plan;
use crate::realm::Realm;
use crate::runner::scripted;
use crate::truth::truth;

#[test]
#[ignore = "slow"]
fn no_expired_command_arrives_over_a_new_link() {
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

#[test]
fn commands_arrive_after_a_restart_and_after_a_move_to_a_slower_path() {
    scripted(|| {
        let mut plan = Plan { has_light_traffic: true, ..Plan::local(2) };
        plan.hosts[1].steered_by = Some(0);
        let mut realm = Realm::running(plan);

        realm.cut_power(0);
        realm.wait(5);
        realm.start(0);
        realm.wait(5);
        expect_all_commands(&mut realm);

        // The new delay is longer than the time to live.
        realm.set_in_range(1, false);
        realm.wait(15);
        realm.set_link(1, Link { delay: Duration::from_millis(600), ..Link::CABLE });
        realm.set_in_range(1, true);
        realm.wait(20);
        expect_all_commands(&mut realm);
    });
}

fn expect_all_commands(realm: &mut Realm) {
    let received = || truth().runs.iter().map(|run| run.commands).sum::<usize>();
    let before = received();

    realm.wait(4);
    assert!(received() - before >= 19, "{} of 20 commands have arrived", received() - before);
}
