//! What operators do on ordinary days.

use crate::StoreRequest;
use crate::simulation::hardware::Condition;
use crate::simulation::mesh::name_of;
use crate::simulation::node::Role;
use crate::simulation::world::World;

/// A rolling update, which waits only for readiness.
pub(super) fn restart_each(world: &mut World) {
    for machine in world.dice.shuffled(world.all()) {
        world.stir();
        world.drain(&[machine]);
        world.pass(0..3_000);

        world.start(machine);
        world.wait_until_ready(machine);
    }
}

pub(super) fn move_replica(world: &mut World) {
    let old = world.replicas()[0];
    let new = world.launch(Role::Server);
    world.recover();

    let replace = StoreRequest::Replace { old: name_of(old), new: name_of(new) };
    world.command(world.dice.pick(&world.all()), &replace).unwrap();
    world.recover();

    world.drain(&[old]);
    world.discard(old);
}

pub(super) fn replace_new_first(world: &mut World) {
    for old in world.dice.shuffled(world.all()) {
        bring_in(world, world.machines[&old].config.role);
        world.stir();
        world.drain(&[old]);
        world.discard(old);
        // The copy begins only now, and the next machine has to wait for it.
        world.pass(0..world.dice.pick(&[1, 3_000]));
    }
}

pub(super) fn replace_old_first(world: &mut World) {
    for old in world.dice.shuffled(world.all()) {
        let role = world.machines[&old].config.role;
        world.stir();
        world.drain(&[old]);
        world.discard(old);

        world.pass(0..world.dice.pick(&[1, 8_000]));
        bring_in(world, role);
    }
}

/// Starts a new machine, and waits for its readiness. A slow disk makes a copy last, as a large store would.
fn bring_in(world: &mut World, role: Role) {
    let new = world.launch(role);
    world.set_disk(new, world.dice.pick(&[Condition::Healthy, Condition::Slow]));
    world.wait_until_ready(new);
    world.set_disk(new, Condition::Healthy);
}

/// All new machines start before the first old one goes, which is safe only with `drain --retire`.
pub(super) fn retire_each(world: &mut World) {
    let old = world.dice.shuffled(world.servers());
    for _ in &old {
        world.launch(Role::Server);
    }
    world.recover();

    for machine in old {
        world.retire(machine).expect("progress: a node retires");
    }
}

pub(super) fn grow(world: &mut World) {
    let replicas = (world.setup.replicas + 2).min(5);
    while world.servers().len() < replicas {
        bring_in(world, Role::Server);
    }
    world.want(replicas);
}

/// Retires machines although no node is free, and then brings as many back.
pub(super) fn shrink(world: &mut World) {
    let replicas = world.setup.replicas;
    world.setup.replicas = world.dice.number(1..replicas as u64) as usize;
    while world.servers().len() > world.setup.replicas {
        world.retire(world.dice.pick(&world.servers())).expect("progress: a node retires");
    }

    if let [last] = world.servers()[..] {
        world.retire(last).expect_err("stored: the last copy stays");
    }
    world.want(world.setup.replicas);
    world.recover();

    while world.servers().len() < replicas {
        bring_in(world, Role::Server);
    }
    world.want(replicas);
}

/// A script drains each node that `check --may-stop` lets go.
pub(super) fn stop_while_allowed(world: &mut World) {
    let replicas = world.replicas();
    let mut stopped = 0;
    for &machine in &replicas {
        if world.call(machine, |node| async move { node.log.may_stop().await }).is_ok() {
            world.drain(&[machine]);
            stopped += 1;
        }
    }
    assert!(stopped > 0, "progress: no node of a healthy store may stop");

    world.stir();
    world.pass(6_000..8_000);
}
