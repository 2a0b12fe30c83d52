//! A realm on simulated hosts, and all that a story can do to it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use sinew_node::{Offer, Secret, Settings};
use tokio::sync::mpsc;

use crate::disk;
use crate::kernel::clock::now;
use crate::kernel::{self, ProcessId, home_of, host_name};
use crate::log::note;
use crate::network::{HostId, Link};
use crate::operator::{Operator, REALM};
use crate::plan::Plan;
use crate::program::{self, Command};
use crate::rules::{self, Rule, recovery};
use crate::truth::{self, Phase, Run, RunId, truth};
use crate::world::World;

/// The time between the starts of two hosts of a new realm.
const START_INTERVAL: Duration = Duration::from_millis(500);

/// No drain and no call takes longer.
const LONGEST_ENDING: Duration = Duration::from_secs(45);

/// How long a sync takes in a realm with a store. An acknowledgement that does not wait for it arrives earlier.
const SYNC_TIME: Duration = Duration::from_millis(10);

#[derive(Debug, Clone)]
struct Process {
    id: ProcessId,
    run: RunId,
    commands: mpsc::Sender<Command>,
}

pub(crate) struct Realm {
    world: World,
    plan: Plan,
    operator: Option<Arc<Operator>>,
    /// The last process of each host.
    processes: Vec<Option<Process>>,
}

impl Realm {
    /// Sets the hosts up. No program runs yet.
    pub(crate) fn new(plan: Plan) -> Self {
        let mut world = World::new();
        for site in &plan.sites {
            world.add_site(site.nat, site.distance);
        }

        for (id, host) in plan.hosts.iter().enumerate() {
            world.add_host(host.site, host.link);
            kernel::with(|kernel| kernel.hosts[id].wall_clock_error_ms = host.wall_clock_error_ms);
            if plan.store.is_some() {
                kernel::with(|kernel| kernel.hosts[id].sync_time = SYNC_TIME);
            }
            note(format_args!("{} is {host:?}", host_name(id)));
        }

        let operator = plan.is_secured.then(|| Arc::new(Operator::new(&plan).expect("the list is valid")));
        truth::begin(plan.clone());
        Self { world, processes: vec![None; plan.hosts.len()], plan, operator }
    }

    /// Starts all programs, and lets them work for a minute.
    pub(crate) fn running(plan: Plan) -> Self {
        let mut realm = Self::new(plan);
        realm.start_all(0..realm.plan.hosts.len());
        realm.wait(60);
        realm
    }

    pub(crate) fn start_all(&mut self, hosts: impl IntoIterator<Item = HostId>) {
        for host in hosts {
            self.start(host);
            self.run_for(START_INTERVAL);
        }
    }

    pub(crate) fn wait(&mut self, seconds: u64) {
        self.run_for(Duration::from_secs(seconds));
    }

    pub(crate) fn run_for(&mut self, duration: Duration) {
        self.world.run_for(duration);
    }

    /// Starts a host's program, unless it is running. Waits for a program that is draining.
    pub(crate) fn start(&mut self, host: HostId) {
        if self.working(host).is_some() {
            return;
        }
        self.await_exit(host);
        note(format_args!("{} starts", host_name(host)));

        if truth().runs.iter().all(|run| run.host != host || run.is_erased) {
            rules::store::record_empty_start(&mut truth(), host);
        }

        let run = truth().runs.len();
        truth().runs.push(Run { host, started: now(), ..Run::default() });
        truth().runs_by_host.entry(host).or_default().push(run);

        let settings = self.settings(host, run).expect("the settings are valid");
        let (commands, received) = mpsc::channel(8);
        let id = self.world.spawn(host, program::main(run, settings, received));
        self.processes[host] = Some(Process { id, run, commands });
    }

    /// `kill -9`.
    pub(crate) fn kill(&mut self, host: HostId) {
        if let Some(process) = self.end(host, "is killed") {
            self.world.kill(process.id);
        }
    }

    pub(crate) fn cut_power(&mut self, host: HostId) {
        self.end(host, "loses power");
        self.world.cut_power(host);
    }

    /// Cuts the power, and gives the host an empty disk. Its next node has a new key.
    pub(crate) fn erase_disk(&mut self, host: HostId) {
        self.cut_power(host);
        rules::store::check_disk(&mut truth(), host);

        note(format_args!("{} gets an empty disk", host_name(host)));
        disk::erase(&home_of(host)).expect("the host's files can be deleted");
        truth().runs.iter_mut().filter(|run| run.host == host).for_each(|run| run.is_erased = true);
    }

    /// Lets the program close its client and its node.
    pub(crate) fn drain(&mut self, host: HostId) {
        self.freeze(host, false);

        if let Some(process) = self.end(host, "drains") {
            let _has_ended = process.commands.try_send(Command::Drain);
        }
    }

    pub(crate) fn freeze(&mut self, host: HostId, is_frozen: bool) {
        let Some(process) = self.working(host) else { return };
        let was_frozen = truth().runs[process.run].thawed == Some(Duration::MAX);
        if was_frozen == is_frozen {
            return;
        }

        fault(&[host], format_args!("{} {}", host_name(host), if is_frozen { "freezes" } else { "thaws" }));
        truth().runs[process.run].thawed = Some(if is_frozen { Duration::MAX } else { now() });
        kernel::with(|kernel| kernel.freeze(process.id, is_frozen));
    }

    /// Begins or ends a dropout of the host's link.
    pub(crate) fn set_in_range(&mut self, host: HostId, is_in_range: bool) {
        fault(&[host], format_args!("{} is {} range", host_name(host), if is_in_range { "in" } else { "out of" }));
        kernel::with(|kernel| kernel.network.ports[host].is_in_range = is_in_range);
    }

    /// Gives a host another link for good, so the realm has to recover over that link.
    pub(crate) fn set_link(&mut self, host: HostId, link: Link) {
        fault(&[host], format_args!("{} has {link:?}", host_name(host)));
        kernel::with(|kernel| kernel.network.ports[host].link = link);
    }

    /// The router of a host that is alone at its site restarts, and gets another public address.
    pub(crate) fn renumber(&mut self, host: HostId) {
        fault(&[host], format_args!("{} has a new public address", host_name(host)));
        kernel::with(|kernel| kernel.network.renumber(host));
    }

    /// Drops all packets from some hosts to other hosts, in this direction only.
    pub(crate) fn cut(&mut self, senders: &[HostId], receivers: &[HostId]) {
        let smaller_side = if senders.len() <= receivers.len() { senders } else { receivers };
        fault(smaller_side, format_args!("no packet goes from the hosts {senders:?} to {receivers:?}"));

        let pairs = senders.iter().flat_map(|sender| receivers.iter().map(move |receiver| (*sender, *receiver)));
        kernel::with(|kernel| kernel.network.cuts.extend(pairs));
    }

    /// Separates these hosts from all others.
    pub(crate) fn partition(&mut self, side: &[HostId]) {
        let others = self.all_but(side);
        self.cut(side, &others);
        self.cut(&others, side);
    }

    pub(crate) fn all_but(&self, hosts: &[HostId]) -> Vec<HostId> {
        (0..self.plan.hosts.len()).filter(|host| !hosts.contains(host)).collect()
    }

    /// Ends all cuts and partitions.
    pub(crate) fn heal(&mut self) {
        note(format_args!("the network heals"));
        kernel::with(|kernel| kernel.network.cuts.clear());
    }

    /// Revokes a device's invite through the node of another host, if that host's program is working.
    pub(crate) fn revoke(&mut self, device: HostId, through: HostId) {
        let Some((operator, process)) = self.operator.clone().zip(self.working(through)) else { return };

        fault(&[device], format_args!("{} is revoked through {}", host_name(device), host_name(through)));
        let _has_ended = process.commands.try_send(Command::Revoke(operator, device));
    }

    /// Has a host's program begin a call to all.
    pub(crate) fn call_all(&self, host: HostId) {
        let process = self.working(host).expect("the program is running");
        process.commands.try_send(Command::CallAll).expect("the program takes commands");
    }

    pub(crate) fn run_on(&self, host: HostId, task: program::Task) {
        let process = self.working(host).expect("the program is running");
        process.commands.try_send(Command::Run(task)).expect("the program takes commands");
    }

    /// Ends all faults, starts all programs, waits for the realm to recover, and applies the rules for a whole run.
    pub(crate) fn finish(mut self) {
        self.heal();
        for host in 0..self.plan.hosts.len() {
            kernel::with(|kernel| kernel.network.ports[host].is_in_range = true);
            self.freeze(host, false);
            self.start(host);
        }

        truth().phase = Phase::Recovery;
        let faults_ended = now();
        while !recovery::has_ended(&truth(), faults_ended) {
            self.wait(2);
        }

        truth().phase = Phase::Ending;
        if !self.plan.is_idle {
            self.run_for(LONGEST_ENDING);
        }
        if self.plan.store.is_some() {
            self.check_store();
        }
        rules::messages::check_accounts(&truth());
        rules::calls::check_executions(&truth());
        rules::calls::check_calls_to_all(&truth());

        for host in 0..self.plan.hosts.len() {
            let traffic = kernel::with(|kernel| kernel.network.ports[host].traffic.clone());
            note(format_args!("{} has sent and received {traffic:?}", host_name(host)));
        }
    }

    fn check_store(&mut self) {
        // A message that is acknowledged from now on may come after the end of the reading.
        let messages = truth().stream.messages.clone();
        self.run_on(0, program::read_stream);

        let deadline = now() + LONGEST_ENDING;
        while truth().stream.read.is_none() && now() < deadline {
            self.run_for(Duration::from_millis(100));
        }

        rules::store::check_stored(&truth(), &messages);
        (0..self.plan.hosts.len()).for_each(|host| rules::store::check_disk(&mut truth(), host));
        assert!(truth().stream.created.is_none() || truth().stream.first_log.is_some(), "no disk shows the store");
    }

    /// The host's process, unless it has ended or is draining.
    fn working(&self, host: HostId) -> Option<Process> {
        self.processes[host].clone().filter(|process| truth().runs[process.run].ended.is_none())
    }

    fn end(&mut self, host: HostId, how: &str) -> Option<Process> {
        fault(&[host], format_args!("{} {how}", host_name(host)));

        let process = self.processes[host].clone()?;
        truth().runs[process.run].ended.get_or_insert_with(now);
        Some(process)
    }

    fn await_exit(&mut self, host: HostId) {
        let Some(process) = self.processes[host].take() else { return };

        // A program reads its commands only once its client has connected, which can take as long as a drain.
        let deadline = now() + 2 * LONGEST_ENDING;
        while self.world.is_running(process.id) && now() < deadline {
            self.run_for(Duration::from_millis(100));
        }

        if self.world.is_running(process.id) {
            rules::broken(Rule::Runs, || format!("the drain of {} does not end", host_name(host)));
            self.world.kill(process.id);
        }
    }

    /// The settings that the guide to embedding recommends, and otherwise the defaults.
    fn settings(&self, id: HostId, run: RunId) -> Result<Settings> {
        let host = &self.plan.hosts[id];
        let mut settings = Settings::embedded(&format!("run{run}"));
        settings.data_dir = host.has_data_dir.then(|| home_of(id).join("data"));
        settings.mesh.relay_server = host.is_relay;

        if let Some(store) = self.plan.store {
            settings.store_replica = if host.offers_replica { Offer::Auto } else { Offer::Never };
            settings.store_expected = (store.is_expected && truth().stream.created.is_some()).then_some(true);
        }

        if host.client_after.is_some() {
            settings.listen = None;
        }

        if host.is_daemon {
            let listeners = ["quic://0.0.0.0:4400".parse()?, "tls://0.0.0.0:4400".parse()?];
            settings.listen.get_or_insert_default().extend(listeners);
            // In a secured realm, these listeners serve the mesh too.
            settings.mesh.listen = self.operator.is_none().then(|| multiaddresses("0.0.0.0").to_vec());
        } else {
            settings.meet = true;
        }

        match &self.operator {
            Some(operator) => {
                settings.invite = Some(Secret::new(operator.join_file(id)?));
                settings.data_dir.iter().filter(|dir| !dir.exists()).try_for_each(|dir| operator.confirm(dir))?;
            }
            None => settings.open = true,
        }
        settings.realm = REALM.to_owned();

        let address = |host: &HostId| kernel::with(|kernel| kernel.network.ports[*host].address).to_string();
        settings.mesh.bootstrap = self.plan.bootstrap.iter().flat_map(|host| multiaddresses(&address(host))).collect();
        Ok(settings)
    }
}

fn multiaddresses(ip: &str) -> [String; 2] {
    [format!("/ip4/{ip}/udp/4500/quic-v1"), format!("/ip4/{ip}/tcp/4500")]
}

fn fault(hosts: &[HostId], what: std::fmt::Arguments<'_>) {
    let count = truth().plan.hosts.len();
    assert!(hosts.iter().all(|host| *host < count), "the story is wrong: its realm has {count} hosts, but {what}");

    note(what);
    truth().troubled.extend(hosts);
}
