//! Descriptors, and the edge-triggered events that epoll reports for them.

use libc::{c_int, epoll_event};

use super::{Kernel, Outcome, ProcessId, SocketId};

pub(super) type Fd = c_int;

/// No real descriptor has such a number. Numbers are not reused, so those of a killed process stay invalid.
const FIRST: Fd = 1 << 24;

pub(crate) const fn is_ours(descriptor: Fd) -> bool {
    descriptor >= FIRST
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Object {
    Epoll,
    /// The eventfd with which tokio wakes its runtime.
    Waker,
    Socket(SocketId),
}

#[derive(Debug)]
pub(super) struct Descriptor {
    pub(super) process: ProcessId,
    pub(super) object: Object,
    /// The events that the process's epoll wants, and its token for them.
    watch: Option<(u32, u64)>,
}

impl Kernel {
    pub(crate) fn open_epoll(&mut self) -> Fd {
        self.open(Object::Epoll)
    }

    pub(crate) fn open_waker(&mut self) -> Fd {
        self.open(Object::Waker)
    }

    pub(crate) fn duplicate(&mut self, descriptor: Fd) -> Outcome<Fd> {
        Ok(self.open(self.object(descriptor)?))
    }

    pub(crate) fn close(&mut self, descriptor: Fd) {
        let Some(Descriptor { object: Object::Socket(id), .. }) = self.descriptors.remove(&descriptor) else { return };
        let Some(socket) = self.sockets.get_mut(&id) else { return };

        socket.descriptors.retain(|other| *other != descriptor);
        if socket.descriptors.is_empty() {
            self.release(id);
        }
    }

    /// `epoll_ctl`. A real descriptor, such as tokio's pipe for signals, never has an event.
    pub(crate) fn watch(&mut self, number: Fd, event: Option<epoll_event>) {
        let Some(descriptor) = self.descriptors.get_mut(&number) else { return };
        descriptor.watch = event.map(|event| (event.events, event.u64));

        if event.is_some() && matches!(descriptor.object, Object::Socket(_)) {
            self.processes[descriptor.process].changed.insert(number);
        }
    }

    pub(super) fn open(&mut self, object: Object) -> Fd {
        let process = self.current.expect("only a process opens descriptors");
        let number = FIRST + self.next_descriptor;
        self.next_descriptor += 1;
        self.descriptors.insert(number, Descriptor { process, object, watch: None });

        if let Object::Socket(id) = object {
            self.socket_mut(id).descriptors.push(number);
        }
        number
    }

    pub(super) fn object(&self, descriptor: Fd) -> Outcome<Object> {
        // Not `EBADF`, at which the standard library aborts.
        self.descriptors.get(&descriptor).map(|found| found.object).ok_or(libc::ENOTCONN)
    }

    /// A write to tokio's eventfd. Ending a turn writes to it too, and must not start the next turn.
    pub(super) fn ring(&mut self, waker: Fd) {
        if let Some(&Descriptor { process, .. }) = self.descriptors.get(&waker).filter(|_| !self.is_ending_turn) {
            self.processes[process].changed.insert(waker);
            self.wake_soon(process);
        }
    }

    /// Wakes those who watch a socket for one of these events.
    pub(super) fn notify(&mut self, socket: SocketId, events: c_int) {
        for number in self.sockets[&socket].descriptors.clone() {
            let Descriptor { process, watch, .. } = self.descriptors[&number];
            if watch.is_some_and(|(wanted, _)| (wanted | libc::EPOLLERR as u32) & events as u32 != 0) {
                self.processes[process].changed.insert(number);
                self.wake_soon(process);
            }
        }
    }

    /// Takes the pending events of a process, and returns their number.
    pub(super) fn collect(&mut self, process: ProcessId, events: &mut [epoll_event]) -> usize {
        let mut count = 0;
        while count < events.len()
            && let Some(number) = self.processes[process].changed.pop_first()
        {
            let Some(Descriptor { object, watch: Some((wanted, token)), .. }) = self.descriptors.get(&number) else {
                continue;
            };

            let ready = match object {
                Object::Socket(id) => self.sockets[id].readiness(),
                Object::Waker | Object::Epoll => libc::EPOLLIN,
            };
            let reported = ready as u32 & (wanted | (libc::EPOLLERR | libc::EPOLLHUP) as u32);
            if reported != 0 {
                events[count] = epoll_event { events: reported, u64: *token };
                count += 1;
            }
        }
        count
    }
}
