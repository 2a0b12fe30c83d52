//! The machines of a run, and what can be done to them. Time passes only in the methods that say so.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use parking_lot::MutexGuard;
use tokio::task::JoinHandle;
use tracing::info;

use super::clients::{self, Shared};
use super::dice::Dice;
use super::hardware::{Condition, Hardware};
use super::history::History;
use super::mesh::{Life, Realm};
use super::node::{Config, Node, Role};
use super::process::Process;
use super::setup::Setup;
use super::trace::{self, NOW};
use super::wires::Wires;

/// How long anything may take once no fault is left.
const PATIENCE: Duration = Duration::from_secs(60);

pub(super) struct Machine {
    pub(super) config: Config,
    pub(super) hardware: Arc<Hardware>,
    running: Option<(Arc<Node>, Process)>,
    is_frozen: bool,
}

pub(super) struct World {
    pub(super) dice: Dice,
    pub(super) setup: Setup,
    pub(super) shared: Arc<Shared>,
    /// Without those that are gone for good.
    pub(super) machines: BTreeMap<usize, Machine>,
    realm: Arc<Realm>,
    next_machine: usize,
    has_clients: bool,
}

impl World {
    pub(super) fn new(dice: Dice, setup: Setup) -> Self {
        let shared = Arc::new(Shared::new(dice.clone(), setup));
        Self {
            dice,
            setup,
            shared,
            machines: BTreeMap::new(),
            realm: Arc::default(),
            next_machine: 0,
            has_clients: false,
        }
    }

    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        self.shared.history.lock()
    }

    pub(super) fn wires(&self) -> MutexGuard<'_, Wires> {
        self.realm.wires.lock()
    }

    pub(super) fn locate(&self, location: crate::NodeLocation) {
        self.realm.locations.lock().push(location);
    }

    pub(super) fn all(&self) -> Vec<usize> {
        self.machines.keys().copied().collect()
    }

    pub(super) fn servers(&self) -> Vec<usize> {
        self.all().into_iter().filter(|machine| self.machines[machine].config.role == Role::Server).collect()
    }

    pub(super) fn running(&self) -> Vec<usize> {
        self.all().into_iter().filter(|machine| self.machines[machine].running.is_some()).collect()
    }

    /// Calls a function in the process of a running node.
    pub(super) fn on<T>(&self, machine: usize, call: impl FnOnce(&Arc<Node>) -> T) -> T {
        let (node, process) = self.machines[&machine].running.as_ref().expect("the machine runs");
        process.enter(|| call(node))
    }

    /// Lets each node take one turn.
    fn step(&self) {
        for machine in self.machines.values() {
            if let Some((_, process)) = machine.running.as_ref().filter(|_| !machine.is_frozen) {
                process.take_turn(self.setup.turn);
            }
        }

        NOW.set(trace::now() + self.setup.turn);
        self.wires().deliver(&self.dice, self.setup.network_ms);
        if let Some(violation) = &self.history().violation {
            panic!("{violation}");
        }
    }

    /// Lets a random time pass.
    pub(super) fn pass(&self, millis: std::ops::Range<u64>) {
        let end = trace::now() + self.dice.millis(millis);
        while trace::now() < end {
            self.step();
        }
    }

    /// Lets time pass until `check` succeeds. If it never does, its error ends the run.
    pub(super) fn wait_for<T>(&self, check: impl Fn() -> Result<T, String>) -> T {
        let deadline = trace::now() + PATIENCE;
        loop {
            match check() {
                Ok(value) => return value,
                Err(problem) => assert!(trace::now() < deadline, "{problem}"),
            }
            self.pass(1..300);
        }
    }

    /// Lets time pass until a new task of a node has ended.
    pub(super) fn call<F>(&self, machine: usize, task: impl FnOnce(Arc<Node>) -> F) -> F::Output
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let task = self.on(machine, |node| tokio::spawn(task(Arc::clone(node))));
        self.wait_for_any(&[&task]);
        task.now_or_never().unwrap().unwrap()
    }

    fn wait_for_any<T>(&self, tasks: &[&JoinHandle<T>]) {
        let deadline = trace::now() + PATIENCE;
        while !tasks.iter().any(|task| task.is_finished()) {
            assert!(trace::now() < deadline, "progress: an operator's command hangs");
            self.step();
        }
    }

    /// Makes all clients act, and lets a moment pass, so that what follows meets open requests.
    pub(super) fn stir(&self) {
        for machine in self.running() {
            self.on(machine, |node| node.stirred.notify_waiters());
        }
        self.pass(0..120);
    }

    /// A new, empty machine, which is not started yet.
    pub(super) fn add(&mut self, role: Role, inviters: Vec<usize>) -> usize {
        let machine = self.next_machine;
        self.next_machine += 1;
        info!(machine, ?role, ?inviters, "add");

        let config = Config { machine, role, inviters, remembered: BTreeSet::new() };
        self.machines.insert(machine, Machine { config, hardware: Arc::default(), running: None, is_frozen: false });
        machine
    }

    /// Does nothing if the machine runs.
    pub(super) fn start(&mut self, machine: usize) {
        let servers = self.servers();
        let Machine { config, hardware, running: running @ None, .. } = self.machines.get_mut(&machine).unwrap() else {
            return;
        };
        info!(machine, "start");

        if config.role == Role::Diskless {
            // It remembers nobody, so its operator keeps its addresses current.
            config.inviters = servers;
            config.remembered.clear();
        }
        hardware.state.lock().is_off = false;

        let process = Process::new(machine, Arc::clone(hardware), &self.dice, self.setup);
        let node = process.enter(|| Node::start(config.clone(), &self.realm, &self.dice, self.setup));
        if self.has_clients {
            process.enter(|| clients::start(&node, &self.shared));
        }
        *running = Some((node, process));
    }

    pub(super) fn start_clients(&mut self) {
        self.has_clients = true;
        for machine in self.running() {
            self.on(machine, |node| clients::start(node, &self.shared));
        }
    }

    /// Kills the process. What it has written stays in the page cache.
    pub(super) fn kill(&mut self, machine: usize) {
        info!(machine, "kill");
        if self.dice.one_in(2) {
            self.wires().mute(machine);
        }
        self.history().excuse_taken(machine);
        self.end_process(machine, Life::Silent);
    }

    pub(super) fn cut_power(&mut self, machine: usize) {
        info!(machine, "cut the power");
        self.wires().mute(machine);
        self.kill(machine);

        let disk = &self.machines[&machine].hardware.store;
        let odds = self.dice.pick(&[2, 1_000]);
        disk.fail_sync_after(None);
        disk.cut_power(|| self.dice.one_in(odds));
    }

    /// Drains the machines together. Time passes until all have stopped.
    pub(super) fn drain(&mut self, machines: &[usize]) {
        info!(?machines, "drain");
        let begin = |machine: &usize| (*machine, self.on(*machine, |node| tokio::spawn(Arc::clone(node).drain())));
        let mut drains: Vec<_> = machines.iter().map(begin).collect();

        while !drains.is_empty() {
            self.wait_for_any(&drains.iter().map(|(_, task)| task).collect::<Vec<_>>());
            for (machine, _) in drains.extract_if(.., |(_, task)| task.is_finished()) {
                info!(machine, "drained");
                self.end_process(machine, Life::Left(trace::now()));
            }
        }
    }

    fn end_process(&mut self, number: usize, life: Life) {
        let machine = self.machines.get_mut(&number).unwrap();
        let Some((node, process)) = machine.running.take() else { return };
        machine.config.remembered.extend(node.mesh.met());
        machine.hardware.state.lock().is_off = true;
        machine.is_frozen = false;

        process.enter(|| drop(node));
        drop(process);
        self.realm.set_life(number, life);
    }

    /// The machine is gone for good, with its disk.
    pub(super) fn discard(&mut self, machine: usize) {
        if self.machines[&machine].running.is_some() {
            self.cut_power(machine);
        }
        info!(machine, "discard");
        self.machines.remove(&machine);
    }

    /// As with SIGSTOP and SIGCONT.
    pub(super) fn set_frozen(&mut self, number: usize, is_frozen: bool) {
        let machine = self.machines.get_mut(&number).unwrap();
        if machine.running.is_some() && std::mem::replace(&mut machine.is_frozen, is_frozen) != is_frozen {
            info!(machine = number, is_frozen, "freeze");
            self.realm.set_life(number, if is_frozen { Life::Silent } else { Life::Running });
        }
    }

    pub(super) fn set_disk(&self, machine: usize, condition: Condition) {
        if std::mem::replace(&mut self.machines[&machine].hardware.state.lock().condition, condition) != condition {
            info!(machine, ?condition, "disk");
        }
    }

    /// Puts the machines on a side of their own.
    pub(super) fn cut_off(&self, machines: &[usize]) {
        info!(?machines, "cut off");
        self.wires().sides.extend(machines.iter().map(|machine| (*machine, machines[0] + 1)));
    }

    /// Ends all faults of one machine.
    pub(super) fn mend(&mut self, machine: usize) {
        info!(machine, "mend");
        self.wires().sides.remove(&machine);
        self.wires().stalled.retain(|(from, to)| *from != machine && *to != machine);
        self.set_disk(machine, Condition::Healthy);
        self.set_frozen(machine, false);
        self.start(machine);
    }
}
