//! Faults of the files of a replica that is down.

use std::collections::BTreeMap;

use rand::RngExt;
use rand::seq::IteratorRandom;
use sinew_store::{Damage, Disk};

use super::world::{Event, NODES, World};

impl World {
    /// Damages one file or wipes the disk, once the previous victim has been repaired or replaced.
    pub(super) fn damage(&mut self, number: usize) {
        let is_member = |id: &u64| self.checks.members.node_of(*id).is_some();
        let is_quiet = self.nodes.iter().all(|node| node.vacant || node.process.is_some());
        let victim = self.nodes[number].core().map(|core| core.id()).filter(is_member);
        if victim.is_none() || !is_quiet || self.damaged.iter().any(is_member) {
            return;
        }
        self.damaged = victim;
        self.kill(number);
        let (node, random) = (&self.nodes[number], &mut self.random);
        let (disk, files) = (&node.disk, node.disk.copy());
        // A power cut that also takes this file's last update cannot be seen locally: see `split_history`.
        disk.open("synced", false).unwrap().sync().unwrap();
        let logs = || files.keys().filter(|name| name.ends_with(".log"));
        let name = if random.random() { logs().next_back() } else { files.keys().choose(random) }.unwrap();
        let (kind, result) = match (random.random_range(0..8), node.old_files.get(name)) {
            (0, _) => ("flips", disk.flip_bit(logs().choose(random).unwrap(), random.random_range(0..36))),
            (1, _) => ("wipes", files.keys().try_for_each(|name| disk.remove(name)).and_then(|()| disk.sync())),
            (2, _) => ("deletions", disk.damage(name, Damage::Deleted)),
            (3, _) => ("zeroed ends", disk.damage(name, Damage::Zeroed(random.random()))),
            (4..7, Some(old)) => ("older copies", disk.damage(name, Damage::Replaced(old.clone()))),
            _ => ("truncations", disk.damage(name, Damage::Truncated(random.random()))),
        };
        result.unwrap();
        if name.contains(".table") {
            self.checks.count("damaged tables");
        }
        self.checks.count(kind);
        self.schedule(1..=500, number, Event::Start);
    }

    /// Kills a process, and leaves the page cache as it is.
    fn kill(&mut self, number: usize) {
        self.nodes[number].process = None;
        self.nodes[number].disk.fail_sync_after(None);
    }

    fn set_back(&mut self, number: usize, files: BTreeMap<String, Vec<u8>>) {
        let disk = &self.nodes[number].disk;
        disk.list().unwrap().iter().for_each(|name| disk.remove(name).unwrap());
        files.into_iter().for_each(|(name, old)| disk.damage(&name, Damage::Replaced(old)).unwrap());
    }

    fn run_until(&mut self, what: &str, done: impl Fn(&Self) -> bool) {
        for _ in 0..400 {
            if done(self) {
                return;
            }
            self.round(false);
        }
        panic!("waited in vain for {what}");
    }
}

/// Two of three replicas commit batches. One of them is then set back as a whole, and forms a majority with the third.
/// When the first one returns, both sides must say that they differ, and it must keep its batches.
pub(super) fn split_history(mut world: World) {
    world.form_group(3);
    // Until all three have the last change of voters on their disks as committed.
    (0..10).for_each(|_| world.round(false));
    let keeper = world.leader().expect("the group has a leader");
    let (forgetful, absent) = ((keeper + 1) % 3, (keeper + 2) % 3);
    world.kill(absent);
    let old_files = world.nodes[forgetful].disk.copy();
    // The vote of another election is forgotten too, so its term can get a second leader.
    if world.random.random() {
        world.kill(keeper);
        world.schedule(0..=0, keeper, Event::Start);
    }
    let applied = |world: &World, number: usize| world.nodes[number].core().map_or(0, |core| core.applied().index);
    let goal = world.checks.committed() + world.random.random_range(10..40);
    world.run_until("batches on two replicas", |world| applied(world, keeper) >= goal);
    (0..NODES).for_each(|number| world.kill(number));
    world.set_back(forgetful, old_files);
    world.checks.suspended = true;
    // After the last heartbeat has passed, which would show the replica what it has forgotten.
    [forgetful, absent].into_iter().for_each(|number| world.schedule(10..=50, number, Event::Start));
    let goal = goal - 6 + world.random.random_range(0..60);
    world.run_until("other batches", |world| applied(world, absent) >= goal);

    world.schedule(0..=0, keeper, Event::Start);
    world.run_until("the start", |world| applied(world, keeper) > 0);
    let (kept, met_at) = (applied(&world, keeper), world.now);
    let differs = |world: &World, number: usize| world.nodes[number].core().unwrap().differences().next().is_some();
    world.run_until("the reports", |world| (0..3).all(|number| differs(world, number)));
    assert!(world.now - met_at <= 1_500, "the reports took {} ms", world.now - met_at);
    let goal = applied(&world, absent) + 20;
    world.run_until("the majority to go on", |world| applied(world, absent) >= goal);
    assert_eq!(applied(&world, keeper), kept, "the histories were mixed");
}
