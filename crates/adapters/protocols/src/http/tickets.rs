//! Tickets stand for a login in one URL, for clients that cannot send a header.
//!
//! A request with a ticket logs in anew with the ticket's login. So it has that login's current permissions, and fails
//! once the login is revoked or has another password.

use std::time::{Duration, Instant};

use hashbrown::HashMap;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use sinew_observe::Counter;
use sinew_wire::PeerId;

use super::parameters::is_from_polyfill;
use crate::session::Credentials;
use crate::shares::Shares;

pub(super) const LIFETIME: Duration = Duration::from_secs(3_600);

/// Beyond this the oldest ticket of the login that has most ends early.
const MAX_TICKETS: usize = 10_000;

/// The same for the bytes of their passwords and tokens.
const MAX_SECRET_BYTES: usize = 32 << 20;

pub(super) const MAX_URL_BYTES: usize = 2 << 10;

/// What a URL asks for, however it is encoded.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Target {
    path: Vec<Vec<u8>>,
    query: Vec<[Vec<u8>; 2]>,
}

impl Target {
    /// Leaves out the parameter `ticket`, and those that libraries add.
    pub(super) fn of(url: &str) -> Self {
        let decode = |text: &str| percent_decode_str(text).collect::<Vec<u8>>();
        let (path, query) = url.split_once('?').unwrap_or((url, ""));
        let pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let pairs = pairs.map(|(name, value)| [name, value].map(|part| decode(&part.replace('+', " "))));
        let query =
            pairs.filter(|[name, _]| !matches!(&name[..], b"" | b"_" | b"ticket") && !is_from_polyfill(name)).collect();
        Self { path: path.split('/').map(decode).collect(), query }
    }

    /// A member of a queue group takes messages from the others.
    pub(super) fn joins_a_group(&self) -> bool {
        self.query.iter().any(|[name, _]| name == b"queue")
    }
}

/// Has no `Debug`, so that no ticket reaches a log.
#[derive(Default)]
pub(super) struct Tickets {
    table: Mutex<Table>,
    pub(super) evicted: Counter,
}

#[derive(Default)]
struct Table {
    tickets: HashMap<u128, (String, Credentials)>,
    issued: Shares<(Instant, u128)>,
    last_serial: u64,
    secret_bytes: usize,
}

impl Table {
    fn expire(&mut self, now: Instant) {
        while let Some((serial, &(issued, ticket))) = self.issued.oldest()
            && now.saturating_duration_since(issued) >= LIFETIME
        {
            self.issued.remove(serial);
            self.forget(ticket);
        }
    }

    fn forget(&mut self, ticket: u128) {
        self.secret_bytes -= self.tickets.remove(&ticket).map_or(0, |(_, login)| login.secret_bytes());
    }

    fn evict(&mut self) -> Option<u128> {
        let room = if self.secret_bytes > MAX_SECRET_BYTES { 0 } else { MAX_TICKETS };
        self.issued.evict_beyond(room).map(|(_, ticket)| ticket)
    }
}

impl Tickets {
    /// `owner` is the id of the login.
    pub(super) fn issue(&self, url: &str, owner: Option<PeerId>, login: Credentials, now: Instant) -> String {
        let table = &mut *self.table.lock();
        table.expire(now);

        let ticket = rand::random::<u128>();
        table.last_serial += 1;
        table.issued.insert(table.last_serial, owner, (now, ticket));
        table.secret_bytes += login.secret_bytes();
        table.tickets.insert(ticket, (url.to_owned(), login));

        while let Some(evicted) = table.evict() {
            table.forget(evicted);
            self.evicted.inc();
        }

        format!("{ticket:032x}")
    }

    pub(super) fn login(&self, ticket: &str, target: &Target, now: Instant) -> Option<Credentials> {
        let mut table = self.table.lock();
        table.expire(now);
        let (url, login) = table.tickets.get(&u128::from_str_radix(ticket, 16).ok()?)?;
        (Target::of(url) == *target).then(|| login.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_opens_one_url_until_it_expires_or_is_evicted() {
        let (tickets, now) = (Tickets::default(), Instant::now());
        let issue = || tickets.issue("/sub/kü.>?from=a b", None, Credentials::Anonymous, now);
        let opens = |ticket: &str, url, at| tickets.login(ticket, &Target::of(url), at).is_some();
        let (first, url) = (issue(), "/sub/k%C3%BC.%3E?from=a+b&ticket=1");
        assert!(opens(&first, url, now));
        for other in ["/sub/kü.>", "/sub/kü.>?from=a b&queue=q", "/sub/kü.>%3Ffrom=a b", "/last/kü.>?from=a b"] {
            assert!(!opens(&first, other, now), "{other}");
        }
        let last = (0..MAX_TICKETS).map(|_| issue()).collect::<Vec<_>>().pop().expect("there are some");
        assert_eq!((opens(&first, url, now), opens(&last, url, now), tickets.evicted.get()), (false, true, 1));
        assert!(!opens(&last, url, now + LIFETIME));
    }
}
