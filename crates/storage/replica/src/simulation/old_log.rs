//! A log that an old release has left in its format. The end-to-end tests have such logs with messages in them.

use std::thread;

use sinew_store::{Directory, Label, Vote};
use sinew_stream::{COPIES_FORMAT, OWNERS_FORMAT};

use super::dice::Dice;
use super::mesh::{REALM, id_of, name_of};
use super::node::Role;
use super::setup::Setup;
use super::world::World;
use crate::consensus::files;
use crate::consensus::members::{Members, Placement, Replica, SERVED_FORMAT};
use crate::manage::supervisor::FIRST_GENERATION;
use crate::{Status, StoreRequest};

/// Runs a story on three machines that have a replica of an old log, and a gateway. None of them has started.
#[expect(clippy::disallowed_methods, reason = "the clock belongs to a run's thread")]
fn with_old_log(story: fn(&mut World, [usize; 3])) {
    // The first format has no tables in its files, and the second no calendar.
    for (seed, format) in [0, COPIES_FORMAT, OWNERS_FORMAT - 1, OWNERS_FORMAT].into_iter().enumerate() {
        let run = thread::Builder::new().name(format!("format {format}")).spawn(move || {
            sinew_observe::unalign_ticks();
            let dice = Dice::new(seed as u64);
            let setup = Setup { replicas: 3, ..Setup::new(&dice) };
            let mut world = World::new(dice, setup);

            let servers = [(); 3].map(|()| world.add(Role::Server, vec![0, 1, 2]));
            world.add(Role::Gateway, servers.to_vec());
            let replicas = servers.map(|machine| Replica { id: machine as u64 + 1, node: id_of(machine) });
            let members = Members {
                wanted: 3,
                placements: servers.map(|machine| Placement::new(id_of(machine), name_of(machine))).to_vec(),
                replicas: replicas.to_vec(),
                voters: replicas.map(|replica| replica.id).into(),
                format,
                ..Members::default()
            };
            for (machine, replica) in servers.into_iter().zip(replicas) {
                let hardware = &world.machines[&machine].hardware;
                let vote = Vote::new(Label::new(REALM, 7), FIRST_GENERATION, replica.id);
                hardware.state.lock().has_store = true;
                files::create(&Directory::new(hardware.clone(), 1), vote, members.clone()).unwrap();
            }

            story(&mut world, servers);
        });
        run.unwrap().join().unwrap();
    }
}

/// Nobody takes a request before the switch, so the first leader that anybody sees has the new format.
fn first_status(world: &World) -> Status {
    let status = world.wait_for(|| world.status());
    assert!(status.format >= SERVED_FORMAT);
    status
}

fn serve_clients(world: &mut World) {
    world.call(world.running()[0], |node| super::clients::create_store(node, 3)).expect("the store is used");
    world.create_stream();
    world.start_clients();
    world.recover();
    world.audit();
}

#[test]
fn an_old_log_switches_while_a_replica_is_absent() {
    with_old_log(|world, [first, second, absent]| {
        world.start(first);
        world.start(second);
        let status = first_status(world);
        assert!(status.replicas.iter().any(|replica| replica.name == name_of(absent) && !replica.up), "{status:?}");

        world.start(absent);
        let format = |world: &World| world.on(absent, |node| node.log.status()).map(|status| status.format);
        world.wait_for(|| if format(world) == Some(SERVED_FORMAT) { Ok(()) } else { Err("it is behind".to_owned()) });
        world.all().into_iter().for_each(|machine| world.start(machine));
        serve_clients(world);
    });
}

#[test]
fn an_old_log_switches_after_a_recovery() {
    with_old_log(|world, [survivor, second, third]| {
        for lost in [second, third] {
            world.machines[&lost].hardware.remove_store().unwrap();
        }
        world.start(survivor);
        world.pass(3_000..4_000);
        assert!(world.on(survivor, |node| node.log.status()).unwrap().format < SERVED_FORMAT);

        world.command(survivor, &StoreRequest::Recover { confirm: true }).unwrap();
        assert_eq!(first_status(world).format, SERVED_FORMAT);
        world.all().into_iter().for_each(|machine| world.start(machine));
        serve_clients(world);

        let stream = world.call(survivor, async |node| node.store().find("s0").await).expect("is found");
        assert!(stream.last_seq >= 1_000_000_000, "{stream:?}");
    });
}
