//! When processes run, and how they end.
//!
//! Each process has one tokio runtime. Its turn lasts until that runtime would wait in epoll.

use std::collections::BTreeSet;
use std::task::Waker;
use std::time::Duration;

use libc::{c_int, epoll_event};
use rand::RngExt;

use super::{Event, EventKey, Fd, Kernel, clock};
use crate::network::HostId;

pub(crate) type ProcessId = usize;

/// The time from an event until the process runs. Packets that arrive meanwhile share its turn.
const WAKE_UP: Duration = Duration::from_micros(50);

/// A process that polls this often without waiting has used a millisecond. So a loop that waits for the clock ends.
const POLLS_PER_MILLISECOND: u32 = 100;

#[derive(Debug)]
pub(super) struct Process {
    pub(super) host: HostId,
    /// The descriptors on which something has happened since epoll last looked.
    pub(super) changed: BTreeSet<Fd>,
    /// Each process has its own origin of the monotonic clock, so that no node can rely on that of another.
    monotonic_lead: Duration,
    alarm: Option<EventKey>,
    is_frozen: bool,
    is_killed: bool,
    polls: u32,
}

impl Process {
    /// Returns whether the process can run.
    pub(super) const fn wake_up(&mut self) -> bool {
        self.alarm = None;
        !self.is_frozen && !self.is_killed
    }
}

impl Kernel {
    pub(crate) fn add_process(&mut self, host: HostId) -> ProcessId {
        let monotonic_lead = Duration::from_micros(self.random.random_range(0..1_000_000_000));
        let process = Process {
            host,
            changed: BTreeSet::new(),
            monotonic_lead,
            alarm: None,
            is_frozen: false,
            is_killed: false,
            polls: 0,
        };

        self.processes.push(process);
        self.processes.len() - 1
    }

    /// Makes this process the one whose clocks, files and sockets a call means.
    pub(crate) fn switch_to(&mut self, process: Option<ProcessId>) {
        self.current = process;

        match process.map(|process| &self.processes[process]) {
            Some(process) => clock::switch(self.hosts[process.host].wall_clock_error_ms, process.monotonic_lead),
            None => clock::switch(0, Duration::ZERO),
        }
    }

    pub(crate) const fn current_process(&self) -> Option<ProcessId> {
        self.current
    }

    /// Whether the current process has been killed, and is only running its destructors.
    pub(crate) fn is_killed(&self) -> bool {
        self.current.is_some_and(|process| self.processes[process].is_killed)
    }

    /// The waker is called when the current process would wait.
    pub(crate) fn begin_turn(&mut self, end_of_turn: Waker) {
        self.end_of_turn = Some(end_of_turn);
    }

    pub(crate) const fn is_in_turn(&self) -> bool {
        self.end_of_turn.is_some()
    }

    /// Call it after the waker that [`Kernel::wait`] has returned.
    pub(crate) const fn turn_has_ended(&mut self) {
        self.is_ending_turn = false;
    }

    /// Stops or continues a process, as SIGSTOP and SIGCONT do. Its host keeps answering for its sockets.
    pub(crate) fn freeze(&mut self, process: ProcessId, is_frozen: bool) {
        self.processes[process].is_frozen = is_frozen;
        self.wake_soon(process);
    }

    /// Closes all descriptors of a process. What its destructors try afterwards has no effect.
    pub(crate) fn kill(&mut self, process: ProcessId) {
        self.processes[process].is_killed = true;

        let owned = self.descriptors.iter().filter(|(_, descriptor)| descriptor.process == process);
        for descriptor in owned.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.close(descriptor);
        }
    }

    /// `epoll_wait`. Returns the number of events and, if the process would wait, the waker that ends its turn.
    pub(crate) fn wait(&mut self, events: &mut [epoll_event], timeout_ms: c_int) -> (usize, Option<Waker>) {
        let process = self.current.expect("only a process waits");
        let count = self.collect(process, events);

        let polls = &mut self.processes[process].polls;
        *polls += 1;
        let is_spinning = *polls >= POLLS_PER_MILLISECOND;
        if !is_spinning && (count > 0 || timeout_ms == 0) {
            return (count, None);
        }

        *polls = 0;
        if is_spinning {
            self.wake_at(process, clock::now() + Duration::from_millis(1));
        } else if let Ok(timeout_ms) = u64::try_from(timeout_ms) {
            self.wake_at(process, clock::now() + Duration::from_millis(timeout_ms));
        }

        self.is_ending_turn = self.is_in_turn();
        (count, self.end_of_turn.take())
    }

    pub(super) fn wake_soon(&mut self, process: ProcessId) {
        self.wake_at(process, clock::now() + WAKE_UP);
    }

    pub(crate) fn wake_at(&mut self, process: ProcessId, time: Duration) {
        let alarm = self.processes[process].alarm;
        if alarm.is_some_and(|(earlier, _)| earlier <= time) {
            return;
        }

        self.cancel(alarm);
        self.processes[process].alarm = Some(self.schedule(time, Event::Wake(process)));
    }
}
