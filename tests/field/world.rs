//! Runs the processes of all hosts in turns, on one thread.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

use crate::c_library::threads;
use crate::disk;
use crate::kernel::{self, ProcessId, clock};
use crate::network::{HostId, Link, NatKind, SiteId};

struct Process {
    host: HostId,
    runtime: Runtime,
    main: JoinHandle<()>,
}

/// The simulated hosts with their processes. Time passes only within [`World::run_for`].
pub(crate) struct World {
    processes: BTreeMap<ProcessId, Process>,
}

impl World {
    pub(crate) fn new() -> Self {
        // The nodes of one real process share the origins of two clocks. No node's clock may be behind these origins.
        sinew_connection::clock::Stamp::now();
        sinew_observe::next_tick(Duration::from_secs(1), std::time::Instant::now());

        Self { processes: BTreeMap::new() }
    }

    pub(crate) fn add_site(&mut self, nat: Option<NatKind>, distance: Duration) -> SiteId {
        kernel::with(|kernel| kernel.network.add_site(nat, distance))
    }

    pub(crate) fn add_host(&mut self, site: SiteId, link: Link) -> HostId {
        let host = kernel::with(|kernel| kernel.add_host(site, link));
        std::fs::create_dir(kernel::home_of(host)).expect("the working directory is empty");
        host
    }

    /// Starts a process, which exits when its future ends. Switches the host on if it is off.
    pub(crate) fn spawn(&mut self, host: HostId, main: impl Future<Output = ()> + Send + 'static) -> ProcessId {
        let id = kernel::with(|kernel| {
            kernel.hosts[host].has_power = true;
            kernel.add_process(host)
        });

        let process = as_process(id, || {
            let mut builder = Builder::new_current_thread();
            builder.enable_all().thread_keep_alive(Duration::ZERO);

            let runtime = builder.build().expect("the runtime starts");
            Process { host, main: runtime.spawn(main), runtime }
        });
        self.processes.insert(id, process);
        id
    }

    pub(crate) fn is_running(&self, process: ProcessId) -> bool {
        self.processes.contains_key(&process)
    }

    /// Ends a process as `kill -9` does. Its host closes its connections, and reports its ports as closed.
    pub(crate) fn kill(&mut self, id: ProcessId) {
        let Some(process) = self.processes.remove(&id) else { return };

        kernel::with(|kernel| kernel.kill(id));
        as_process(id, || process.runtime.shutdown_background());
    }

    /// Ends all processes of a host, which then answers nothing. Its disk loses what was not synced.
    pub(crate) fn cut_power(&mut self, host: HostId) {
        kernel::with(|kernel| kernel.hosts[host].has_power = false);

        let running = self.processes.iter().filter(|(_, process)| process.host == host);
        for id in running.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.kill(id);
        }
        kernel::with(|kernel| kernel.forget_connections(host));
        disk::cut_power(&kernel::home_of(host)).expect("the host's files can be replaced");
    }

    pub(crate) fn run_for(&mut self, duration: Duration) {
        let deadline = clock::now() + duration;

        while let Some(id) = kernel::with(|kernel| kernel.advance(deadline)) {
            let process = &self.processes[&id];
            as_process(id, || process.runtime.block_on(turn()));

            if process.main.is_finished() {
                self.kill(id);
            }
        }
    }
}

/// Does some work with the clocks and files of a process, and then runs the threads that the work has started.
fn as_process<T>(id: ProcessId, work: impl FnOnce() -> T) -> T {
    kernel::with(|kernel| kernel.switch_to(Some(id)));
    let result = work();
    if let Some(timeout) = threads::run_ready(id) {
        kernel::with(|kernel| kernel.wake_at(id, timeout));
    }

    kernel::with(|kernel| kernel.switch_to(None));
    result
}

/// Ends when the runtime that polls it would wait.
fn turn() -> impl Future<Output = ()> {
    let mut has_begun = false;

    poll_fn(move |context| {
        if !std::mem::replace(&mut has_begun, true) {
            let waker = context.waker().clone();
            kernel::with(|kernel| kernel.begin_turn(waker));
        }
        if kernel::with(|kernel| kernel.is_in_turn()) { Poll::Pending } else { Poll::Ready(()) }
    })
}
