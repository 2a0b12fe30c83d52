//! The operating system of all simulated hosts: their processes, descriptors and sockets, and one queue of events.

pub(crate) mod clock;
mod descriptors;
mod netlink;
mod processes;
mod socket;
mod sockets;
mod tcp;
mod traffic;

use std::collections::BTreeMap;
use std::ffi::{CStr, CString};
use std::net::SocketAddrV4;
use std::path::PathBuf;
use std::task::Waker;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

pub(crate) use self::descriptors::is_ours;
use self::descriptors::{Descriptor, Fd};
use self::processes::Process;
pub(crate) use self::processes::ProcessId;
use self::socket::{Socket, SocketId};
use crate::network::packet::{Packet, Protocol};
use crate::network::{Flight, HostId, Link, Network, SiteId};

/// The hosts' directories are in the working directory. By this name, their paths are the same in each run.
pub(crate) const FILES: &str = "/proc/self/cwd";

pub(crate) type Errno = libc::c_int;
pub(crate) type Outcome<T> = Result<T, Errno>;

/// The address of a socket.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Name {
    Ip(SocketAddrV4),
    Netlink,
}

static KERNEL: Mutex<Option<Box<Kernel>>> = Mutex::new(None);

/// Nothing in `work` may call a simulated function of the C library.
pub(crate) fn with<T>(work: impl FnOnce(&mut Kernel) -> T) -> T {
    let mut kernel = KERNEL.try_lock().expect("the kernel does not call itself");
    work(kernel.as_mut().expect("a story must run inside of `scripted` or `play_seeds`"))
}

/// Call it before the first simulated thread starts.
pub(crate) fn boot(seed: u64) {
    let mut random = SmallRng::seed_from_u64(seed);

    *KERNEL.lock() = Some(Box::new(Kernel {
        network: Network::new(random.random()),
        hosts: Vec::new(),
        processes: Vec::new(),
        current: None,
        end_of_turn: None,
        is_ending_turn: false,
        next_descriptor: 0,
        descriptors: BTreeMap::new(),
        sockets: BTreeMap::new(),
        bound: BTreeMap::new(),
        events: BTreeMap::new(),
        last_id: 0,
        entropy: SmallRng::seed_from_u64(random.random()),
        random,
        digest: 0,
    }));
}

#[derive(Debug)]
pub(crate) struct Host {
    name: CString,
    home: CString,
    /// A host without power answers nothing, not even that a port is closed.
    pub(crate) has_power: bool,
    pub(crate) wall_clock_error_ms: i64,
    /// How long its disk needs for a sync.
    pub(crate) sync_time: Duration,
}

/// The time of an event, and a number that orders the events of one moment.
type EventKey = (Duration, u64);

#[derive(Debug)]
enum Event {
    Arrive(Flight),
    Deliver(HostId, Packet),
    TcpTimer(SocketId),
    Wake(ProcessId),
}

#[derive(Debug)]
pub(crate) struct Kernel {
    pub(crate) network: Network,
    pub(crate) hosts: Vec<Host>,
    processes: Vec<Process>,
    current: Option<ProcessId>,
    /// Ends the turn of the current process.
    end_of_turn: Option<Waker>,
    is_ending_turn: bool,
    next_descriptor: Fd,
    descriptors: BTreeMap<Fd, Descriptor>,
    sockets: BTreeMap<SocketId, Socket>,
    bound: BTreeMap<(HostId, Protocol, u16), Vec<SocketId>>,
    events: BTreeMap<EventKey, Event>,
    last_id: u64,
    /// What the processes get from `getrandom`.
    entropy: SmallRng,
    random: SmallRng,
    /// A checksum of the time, the sender and the bytes of every packet.
    pub(crate) digest: u32,
}

impl Kernel {
    pub(crate) fn add_host(&mut self, site: SiteId, link: Link) -> HostId {
        let host = self.network.add_host(site, link);
        let text = |text: String| CString::new(text).expect("has no zero");

        self.hosts.push(Host {
            name: text(host_name(host)),
            home: text(home_of(host).display().to_string()),
            has_power: true,
            wall_clock_error_ms: 0,
            sync_time: Duration::ZERO,
        });
        host
    }

    /// The host of the process that is running.
    pub(crate) fn current_host(&self) -> Option<HostId> {
        self.current.map(|process| self.processes[process].host)
    }

    pub(crate) fn host_name(&self) -> &CStr {
        self.current_host().map_or(c"simulator", |host| &self.hosts[host].name)
    }

    pub(crate) fn home(&self) -> &CStr {
        self.current_host().map_or(c"/nonexistent", |host| &self.hosts[host].home)
    }

    pub(crate) fn sync_time(&self) -> Duration {
        self.current_host().map_or(Duration::ZERO, |host| self.hosts[host].sync_time)
    }

    pub(crate) fn fill_randomly(&mut self, buffer: &mut [u8]) {
        self.entropy.fill(buffer);
    }

    /// Lets time pass until a process has something to do, or else until the deadline.
    pub(crate) fn advance(&mut self, deadline: Duration) -> Option<ProcessId> {
        while let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= deadline) {
            let ((time, _), event) = next.remove_entry();
            clock::advance_to(time);

            match event {
                Event::Arrive(flight) => self.arrive(flight),
                Event::Deliver(host, packet) => self.deliver(host, packet),
                Event::TcpTimer(socket) => self.drive(socket),
                Event::Wake(process) => {
                    if self.processes[process].wake_up() {
                        return Some(process);
                    }
                }
            }
        }

        clock::advance_to(deadline);
        None
    }

    const fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn schedule(&mut self, time: Duration, event: Event) -> EventKey {
        let key = (time, self.next_id());
        self.events.insert(key, event);
        key
    }

    fn cancel(&mut self, event: Option<EventKey>) {
        if let Some(event) = event {
            self.events.remove(&event);
        }
    }
}

pub(crate) fn host_name(host: HostId) -> String {
    format!("host{host}")
}

pub(crate) fn home_of(host: HostId) -> PathBuf {
    PathBuf::from(FILES).join(host_name(host))
}
