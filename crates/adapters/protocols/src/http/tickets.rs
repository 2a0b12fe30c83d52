//! Tickets stand for a login in one URL, for clients that cannot send a header.
//!
//! A request with a ticket logs in anew with the ticket's login. So it has that login's current permissions, and fails
//! once the login is revoked or has another password.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use sinew_observe::Counter;

use crate::session::Credentials;

pub(super) const LIFETIME: Duration = Duration::from_secs(3_600);

/// Beyond this the oldest ticket ends early.
const MAX_TICKETS: usize = 10_000;

/// The most bytes of a ticket's URL, and of its login.
pub(super) const MAX_BYTES: usize = 2 << 10;

/// What a URL asks for, however it is encoded.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Target {
    path: Vec<Vec<u8>>,
    query: Vec<[Vec<u8>; 2]>,
}

impl Target {
    /// Leaves out the parameter `ticket`.
    pub(super) fn of(url: &str) -> Self {
        let decode = |text: &str| percent_decode_str(text).collect::<Vec<u8>>();
        let (path, query) = url.split_once('?').unwrap_or((url, ""));
        let pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let pairs = pairs.map(|(name, value)| [name, value].map(|part| decode(&part.replace('+', " "))));
        let query = pairs.filter(|[name, _]| !matches!(&name[..], b"" | b"_" | b"ticket")).collect();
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
    /// The oldest first.
    issued: VecDeque<(Instant, u128)>,
}

impl Table {
    fn remove_oldest_if(&mut self, is_over: impl Fn(Instant) -> bool) -> bool {
        let Some(&(_, ticket)) = self.issued.front().filter(|(issued, _)| is_over(*issued)) else { return false };
        self.issued.pop_front();
        self.tickets.remove(&ticket).is_some()
    }

    fn expire(&mut self, now: Instant) {
        while self.remove_oldest_if(|issued| now.saturating_duration_since(issued) >= LIFETIME) {}
    }
}

impl Tickets {
    pub(super) fn issue(&self, url: &str, login: Credentials, now: Instant) -> String {
        let (mut table, ticket) = (self.table.lock(), rand::random::<u128>());
        table.expire(now);
        if table.issued.len() >= MAX_TICKETS && table.remove_oldest_if(|_| true) {
            self.evicted.inc();
        }
        table.issued.push_back((now, ticket));
        table.tickets.insert(ticket, (url.to_owned(), login));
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
        let issue = || tickets.issue("/sub/kü.>?from=a b", Credentials::Anonymous, now);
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
