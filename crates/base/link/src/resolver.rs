//! Looks up all host names of a process, with the system's resolver.
//!
//! If the first name server is down, the C library asks the second after 5 s, which is longer than a handshake may take.
//! So a lookup has a thread of its own, outlives its callers, and leaves its answer for the next ones.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{io, process, thread};

use lru::LruCache;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, timeout_at};

/// Names whose last answer is kept. The least recently used one is forgotten.
const MAX_NAMES: NonZeroUsize = NonZeroUsize::new(1_024).unwrap();

/// Lookups at a time. A further one fails.
const MAX_RUNNING: usize = 128;

/// Maximum number of addresses per name.
const MAX_ADDRESSES: usize = 32;

/// The wait for a name that has no last answer. The C library needs 10 s to pass two silent servers.
const FIRST_WAIT: Duration = Duration::from_secs(15);

/// A lookup that takes longer is slow, and its callers go on with the last answer.
const SLOW: Duration = Duration::from_secs(3);

/// The same after a slow lookup. It is enough for a name server that has recovered.
const WAIT_AFTER_SLOW: Duration = Duration::from_millis(250);

/// For how long a result counts as current, so that a dial can use the lookup that was made for it.
const CURRENT: Duration = Duration::from_millis(100);

/// Up to 32 addresses of a host, in the order in which to try them. Never empty. Cancel safe.
///
/// A name is looked up again for each use, because a restarted container changes its address before its TTL ends.
/// Concurrent calls share one lookup. If that fails or takes more than 3 s, the result is the name's last answer.
///
/// # Errors
/// The name has no last answer, and the lookup has failed or has not ended within 15 s.
pub async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }

    let mut addresses = Resolver::of_process().resolve(host, |lookup| ask_system(host, lookup)).await?;
    addresses.iter_mut().for_each(|address| address.set_port(port));
    Ok(addresses)
}

/// The state of [`resolve`] in this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResolverStats {
    /// Names that are remembered, at most 1,024.
    pub names: u64,
    /// Lookups that have not ended, at most 128.
    pub running: u64,
    /// Lookups that have failed, or could not start.
    pub failed: u64,
    /// Calls that have got a name's last answer, because its lookup had failed or was slow.
    pub last_answers: u64,
}

impl ResolverStats {
    /// The current figures.
    pub fn read() -> Self {
        let resolver = Resolver::of_process();
        Self {
            names: resolver.names.lock().len() as u64,
            running: (MAX_RUNNING - resolver.places.available_permits()) as u64,
            failed: resolver.failed.load(Ordering::Relaxed),
            last_answers: resolver.last_answers.load(Ordering::Relaxed),
        }
    }
}

struct Resolver {
    process: u32,
    names: Mutex<LruCache<String, watch::Sender<Name>>>,
    places: Arc<Semaphore>,
    failed: Arc<AtomicU64>,
    last_answers: AtomicU64,
}

/// What is known of one name.
#[derive(Default)]
struct Name {
    /// The last answer, or nothing if there has been none.
    addresses: Vec<SocketAddr>,
    /// Why the last lookup has failed.
    error: Option<io::Error>,
    was_slow: bool,
    running_since: Option<Instant>,
    ended: Option<Instant>,
}

/// A running lookup. Dropping it ends the lookup, also if its thread could not start.
struct Lookup {
    name: watch::Sender<Name>,
    result: io::Result<Vec<SocketAddr>>,
    failed: Arc<AtomicU64>,
    place: Option<OwnedSemaphorePermit>,
}

impl Resolver {
    fn new() -> Self {
        Self {
            process: process::id(),
            names: Mutex::new(LruCache::new(MAX_NAMES)),
            places: Arc::new(Semaphore::new(MAX_RUNNING)),
            failed: Arc::default(),
            last_answers: AtomicU64::new(0),
        }
    }

    /// A forked child gets a new resolver, because it lacks the threads that would end its parent's lookups.
    fn of_process() -> &'static Self {
        static RESOLVER: Mutex<Option<&'static Resolver>> = Mutex::new(None);

        let own = process::id();
        let mut current = RESOLVER.lock();
        current.take_if(|resolver| resolver.process != own);
        current.get_or_insert_with(|| Box::leak(Box::new(Self::new())))
    }

    async fn resolve(&self, host: &str, ask: impl FnOnce(Lookup)) -> io::Result<Vec<SocketAddr>> {
        let name = self.names.lock().get_or_insert(host.to_owned(), watch::Sender::default).clone();
        if name.send_if_modified(Name::begin) {
            self.start(name.clone(), ask);
        }

        let (mut changes, deadline) = (name.subscribe(), name.borrow().deadline());
        let has_ended = timeout_at(deadline, changes.wait_for(|name| name.running_since.is_none())).await.is_ok();

        let name = name.borrow();
        if name.addresses.is_empty() {
            return Err(match name.error.as_ref().filter(|_| has_ended) {
                Some(error) => io::Error::new(error.kind(), error.to_string()),
                None => io::Error::new(io::ErrorKind::TimedOut, format!("no name server answers in {FIRST_WAIT:?}")),
            });
        }

        if !has_ended || name.error.is_some() {
            self.last_answers.fetch_add(1, Ordering::Relaxed);
        }
        Ok(name.addresses.clone())
    }

    fn start(&self, name: watch::Sender<Name>, ask: impl FnOnce(Lookup)) {
        let lookup = Lookup {
            name,
            result: Err(io::Error::other("no thread is free for the lookup")),
            failed: Arc::clone(&self.failed),
            place: Arc::clone(&self.places).try_acquire_owned().ok(),
        };

        if lookup.place.is_some() {
            ask(lookup);
        }
    }
}

impl Name {
    /// Notes that a lookup starts, unless one is running or has just ended.
    fn begin(&mut self) -> bool {
        let is_due = self.running_since.is_none() && self.ended.is_none_or(|ended| ended.elapsed() >= CURRENT);
        if is_due {
            self.running_since = Some(Instant::now());
        }
        is_due
    }

    /// Until when a caller waits for the running lookup.
    fn deadline(&self) -> Instant {
        let now = Instant::now();
        if self.addresses.is_empty() {
            return now + FIRST_WAIT;
        }

        self.running_since.unwrap_or(now) + if self.was_slow { WAIT_AFTER_SLOW } else { SLOW }
    }

    fn end(&mut self, result: io::Result<Vec<SocketAddr>>) {
        self.was_slow = self.running_since.take().is_some_and(|since| since.elapsed() > SLOW);
        self.ended = Some(Instant::now());
        self.error = result.map(|addresses| self.addresses = addresses).err();
    }
}

impl Lookup {
    fn finish(mut self, result: io::Result<Vec<SocketAddr>>) {
        self.result = result.and_then(|found| {
            let mut addresses = alternate_families(found);
            addresses.truncate(MAX_ADDRESSES);
            if addresses.is_empty() {
                return Err(io::Error::new(io::ErrorKind::NotFound, "the name has no address"));
            }
            Ok(addresses)
        });
    }
}

impl Drop for Lookup {
    fn drop(&mut self) {
        let result = std::mem::replace(&mut self.result, Ok(Vec::new()));
        self.failed.fetch_add(result.is_err().into(), Ordering::Relaxed);
        self.name.send_modify(|name| name.end(result));
    }
}

/// Not on tokio's blocking pool, which panics if it gets no thread, and delays the end of its runtime.
fn ask_system(host: &str, lookup: Lookup) {
    let host = host.to_owned();
    let ask = move || lookup.finish((host.as_str(), 0).to_socket_addrs().map(Iterator::collect));
    let _fails_the_lookup = thread::Builder::new().name("sinew-lookup".to_owned()).spawn(ask);
}

/// Lets IPv6 and IPv4 take turns, so that a family without a route costs one attempt. The first address stays first.
fn alternate_families(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let prefers_v6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
    let (preferred, others): (Vec<_>, Vec<_>) = addresses.into_iter().partition(|at| at.is_ipv6() == prefers_v6);

    let mut others = others.into_iter();
    let mut ordered = Vec::new();
    for address in preferred {
        ordered.push(address);
        ordered.extend(others.next());
    }
    ordered.extend(others);
    ordered
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// A name server that answers `10.0.0.HOST` after some seconds, or fails without a host.
    fn server(seconds: u32, host: Option<u8>) -> impl FnOnce(Lookup) {
        move |lookup| {
            tokio::spawn(async move {
                sleep(seconds * SECOND).await;
                let answer = host.map(|host| vec![SocketAddr::from(([10, 0, 0, host], 0))]);
                lookup.finish(answer.ok_or_else(|| io::Error::other("the server has failed")));
            });
        }
    }

    /// The first address or the error, and how long it has taken.
    async fn ask(resolver: &Resolver, server: impl FnOnce(Lookup)) -> String {
        let begun = Instant::now();
        let result = resolver.resolve("hub", server).await;
        let text = result.map_or_else(|error| error.to_string(), |addresses| addresses[0].ip().to_string());
        format!("{text} after {:?}", begun.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn a_lookup_outlives_its_caller_and_is_shared() {
        let resolver = Resolver::new();
        assert!(timeout(3 * SECOND, ask(&resolver, server(5, Some(1)))).await.is_err());

        assert_eq!(ask(&resolver, |_| panic!("one is running")).await, "10.0.0.1 after 2s");
        assert_eq!(ask(&resolver, |_| panic!("one has just ended")).await, "10.0.0.1 after 0ns");
    }

    #[tokio::test(start_paused = true)]
    async fn a_moved_name_is_followed_and_the_last_answer_stands_in_for_a_failed_or_slow_lookup() {
        let resolver = Resolver::new();
        for (seconds, host, expected) in [
            (1, None, "the server has failed after 1s"),
            (20, Some(1), "no name server answers in 15s after 15s"),
            (0, Some(2), "10.0.0.2 after 0ns"),
            (2, Some(3), "10.0.0.3 after 2s"),
            (1, None, "10.0.0.3 after 1s"),
            (5, Some(4), "10.0.0.3 after 3s"),
            (5, Some(5), "10.0.0.4 after 250ms"),
            (0, Some(6), "10.0.0.6 after 0ns"),
        ] {
            assert_eq!(ask(&resolver, server(seconds, host)).await, expected);
            sleep(10 * SECOND).await;
        }

        let counts = [&*resolver.failed, &resolver.last_answers].map(|count| count.load(Ordering::Relaxed));
        assert_eq!(counts, [2, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_lack_of_threads_fails_only_the_lookups_that_meet_it() {
        let resolver = Resolver::new();
        assert_eq!(ask(&resolver, drop).await, "no thread is free for the lookup after 0ns");
        sleep(SECOND).await;

        let all = resolver.places.try_acquire_many(MAX_RUNNING as u32).expect("none is running");
        assert_eq!(ask(&resolver, server(0, Some(1))).await, "no thread is free for the lookup after 0ns");
        drop(all);
        sleep(SECOND).await;

        assert_eq!(ask(&resolver, server(0, Some(1))).await, "10.0.0.1 after 0ns");
    }

    #[test]
    fn the_families_of_a_name_take_turns() {
        let parse =
            |text: &str| -> Vec<SocketAddr> { text.split(' ').map(|at| at.parse().expect("is valid")).collect() };

        let ordered = alternate_families(parse("[::1]:1 [::1]:2 127.0.0.1:3 127.0.0.1:4 127.0.0.1:5"));
        assert_eq!(ordered, parse("[::1]:1 127.0.0.1:3 [::1]:2 127.0.0.1:4 127.0.0.1:5"));
    }
}
