//! What an operator does and sees: founding a realm, the commands of `sinew store`, and whether all is well.

use std::sync::Arc;

use tracing::info;

use super::clients::{self, Client, KINDS};
use super::mesh::name_of;
use super::node::Role;
use super::world::World;
use crate::channel::json;
use crate::{LogError, Retirement, Status, StoreRequest};

impl World {
    /// Starts the first machines, creates the streams, and lets the clients in.
    pub(super) fn found(&mut self) {
        let seeds = self.dice.pick(&[vec![0], (0..self.setup.replicas).collect()]);
        for _ in 0..self.setup.replicas {
            self.add(Role::Server, seeds.clone());
        }
        for _ in 0..self.setup.gateways {
            self.add(self.dice.pick(&[Role::Gateway, Role::Diskless]), seeds.clone());
        }

        for machine in self.dice.shuffled(self.all()) {
            self.start(machine);
            self.pass(0..500);
        }
        self.wait_for(|| self.check_nodes());

        let replicas = if self.setup.asks_for_replicas { self.setup.replicas as u8 } else { 0 };
        self.call(self.dice.pick(&self.all()), |node| clients::create_store(node, replicas))
            .expect("a store is created");
        self.create_stream();
        self.start_clients();
    }

    pub(super) fn create_stream(&self) {
        let create = |node| clients::create_stream(node, Arc::clone(&self.shared));
        self.call(self.dice.pick(&self.all()), create).expect("a stream is created");
    }

    /// Starts a new machine, which has the addresses of the servers.
    pub(super) fn launch(&mut self, role: Role) -> usize {
        let machine = self.add(role, self.servers());
        self.start(machine);
        machine
    }

    pub(super) fn wait_until_ready(&self, machine: usize) {
        self.wait_for(|| self.on(machine, |node| node.readiness()));
        info!(machine, "ready");
    }

    pub(super) fn command(&self, machine: usize, request: &StoreRequest) -> Result<(), String> {
        info!(machine, ?request, "command");
        let encoded = json(request);
        let result = self.call(machine, |node| async move { node.log.manage(&encoded).await });
        result.map(drop).map_err(|error| format!("progress: {request:?} fails: {error}"))
    }

    pub(super) fn want(&mut self, replicas: usize) {
        self.setup.replicas = replicas;
        self.command(self.dice.pick(&self.all()), &StoreRequest::Want { replicas: replicas as u8 }).unwrap();
    }

    /// Runs `sinew drain --retire`, and deletes the machine unless that is refused.
    pub(super) fn retire(&mut self, machine: usize) -> Result<(), String> {
        info!(machine, "retire");
        self.stir();
        self.wait_for(|| match self.call(machine, |node| async move { node.log.retire().await }) {
            Ok(Retirement::Done) => Ok(Ok(())),
            Err(LogError::Refused(cause)) => Ok(Err(cause)),
            step => Err(format!("progress: n{machine} does not retire: {step:?}")),
        })?;

        self.drain(&[machine]);
        self.discard(machine);
        Ok(())
    }

    pub(super) fn leader(&self) -> Option<usize> {
        let views = self.running().into_iter().map(|machine| (machine, self.on(machine, |node| node.log.view())));
        let leaders = views.filter(|(_, view)| view.borrow().leading);
        leaders.max_by_key(|(_, view)| view.borrow().term).map(|(machine, _)| machine)
    }

    pub(super) fn status(&self) -> Result<Status, String> {
        let status = self.leader().and_then(|leader| self.on(leader, |node| node.log.status()));
        status.ok_or_else(|| "progress: the store has no leader".to_owned())
    }

    /// The machines with a replica, in random order.
    pub(super) fn replicas(&self) -> Vec<usize> {
        let status = self.wait_for(|| self.status());
        let has_one = |machine: &usize| status.replicas.iter().any(|replica| replica.name == name_of(*machine));
        self.dice.shuffled(self.all().into_iter().filter(has_one).collect())
    }

    /// Ends all faults, and waits until the store is whole, every client is served, and all that is owed was read.
    pub(super) fn recover(&mut self) {
        for machine in self.dice.shuffled(self.all()) {
            self.mend(machine);
            self.pass(0..300);
        }
        self.wait_for(|| self.check_nodes().and_then(|()| self.check_store()));

        let sent = self.history().sent();
        self.history().served.clear();
        self.stir();
        self.wait_for(|| self.check_clients());
        self.wait_for(|| self.history().check_stored(sent));
        self.wait_for(|| self.check_store());
    }

    /// Reads all streams from their start, through each node.
    pub(super) fn audit(&self) {
        let ticks = |node| clients::audit_ticks(Client::new("audit", node, Arc::clone(&self.shared)));
        self.call(self.all()[0], ticks).expect("progress: the ticks can be read");

        for machine in self.all() {
            let read = |node| clients::read_everything(Client::new("audit", node, Arc::clone(&self.shared)));
            self.call(machine, read).expect("progress: a healthy store can be read");
        }
    }

    pub(super) fn check_nodes(&self) -> Result<(), String> {
        self.all().into_iter().try_for_each(|machine| {
            self.on(machine, |node| match self.all().into_iter().find(|it| *it != machine && !node.mesh.is_up(*it)) {
                Some(other) => Err(format!("progress: n{machine} has not met n{other}")),
                None => node.readiness(),
            })
        })
    }

    fn check_store(&self) -> Result<(), String> {
        let status = self.status()?;
        let names: Vec<_> = self.all().into_iter().map(name_of).collect();
        let all_work = status.replicas.iter().all(|replica| {
            let is_settled = ["leader", "follower", "spare"].contains(&replica.role.as_str());
            is_settled && replica.up && replica.behind < 20 && names.contains(&replica.name)
        });

        let is_whole = status.replicas.len() == self.setup.replicas
            && status.may_fail == Some((self.setup.replicas as u8 - 1) / 2)
            && status.problem.is_none();
        if all_work && is_whole { Ok(()) } else { Err(format!("progress: the store is not whole: {status:?}")) }
    }

    fn check_clients(&self) -> Result<(), String> {
        let mut seats = self.all().into_iter().flat_map(|machine| KINDS.map(|(kind, _)| (kind, machine)));
        match seats.find(|seat| !self.history().served.contains(seat)) {
            Some(seat) => Err(format!("progress: {seat:?} gets nothing done")),
            None => Ok(()),
        }
    }
}
