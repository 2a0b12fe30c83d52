//! Remembers the responses to each client's writes, so that a repeated write is not executed again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use sinew_wire::stream::{Appended, Rejection, Response, Sequence, StreamLimit};

use crate::item::ClientId;

/// A client is forgotten this long after its last write. The SDK stops repeating a write after half of it.
const KEEP_MS: u64 = 3_600_000;

/// A closed client is kept this long, because a copy of a write may still be on its way through another node.
const KEEP_CLOSED_MS: u64 = 60_000;

#[derive(Debug, Default)]
pub(crate) struct Clients {
    pub(crate) known: BTreeMap<ClientId, Client>,
    by_expiry: BTreeSet<(u64, ClientId)>,
}

#[derive(Debug, Default)]
pub(crate) struct Client {
    pub(crate) expires: u64,
    /// By the number of the write, ascending. The last write's response is always kept.
    responses: VecDeque<(u64, Kept)>,
    /// The session through which it has last stored a message. No rule may depend on it: a snapshot can lose it.
    session: Option<u64>,
}

/// A response in a quarter of the memory, if it is one of the usual ones.
#[derive(Debug)]
enum Kept {
    Done,
    Appended(Appended),
    Other(Box<Response>),
}

impl Kept {
    fn response(&self) -> Response {
        match self {
            Self::Done => Response::Done,
            Self::Appended(appended) => Response::Appended(*appended),
            Self::Other(response) => Response::clone(response),
        }
    }
}

impl Client {
    pub(crate) fn responses(&self) -> impl Iterator<Item = (u64, Response)> {
        self.responses.iter().map(|(number, kept)| (*number, kept.response()))
    }

    pub(crate) fn push(&mut self, number: u64, response: &Response) {
        match response {
            Response::Appended(appended) => self.session = Some(appended.session),
            Response::Committed(committed) => self.session = Some(committed.session),
            _ => {}
        }

        let kept = match response {
            Response::Done => Kept::Done,
            Response::Appended(appended) => Kept::Appended(*appended),
            other => Kept::Other(Box::new(other.clone())),
        };
        self.responses.push_back((number, kept));
    }
}

impl Clients {
    /// The response to a write that must not be executed, because it is a repeat, out of order or over a limit.
    pub(crate) fn intercept(&self, id: &ClientId, sequence: Sequence, max_open: usize) -> Option<Response> {
        let none = VecDeque::new();
        let responses = self.known.get(id).map_or(&none, |client| &client.responses);
        let last = responses.back().map_or(0, |(number, _)| *number);
        if sequence.number <= last {
            return Some(match responses.binary_search_by_key(&sequence.number, |(number, _)| *number) {
                Ok(at) => responses[at].1.response(),
                Err(_) => Response::NotExecuted(Rejection::Conflict("a later write was executed first".to_owned())),
            });
        }
        if sequence.previous > last {
            return Some(Response::unavailable("an earlier write has not been executed"));
        }
        if last == 0 {
            return StreamLimit::Clients.admit(self.known.len()).err().map(Response::NotExecuted);
        }

        let is_full = responses.len().checked_sub(max_open).is_some_and(|at| responses[at].0 >= sequence.oldest);
        is_full.then_some(Response::NotExecuted(Rejection::Limit {
            limit: StreamLimit::OpenWrites,
            allowed: max_open as u64,
        }))
    }

    /// The number of its last executed write, or 0.
    pub(crate) fn last_write(&self, id: &ClientId) -> u64 {
        self.known.get(id).and_then(|client| client.responses.back()).map_or(0, |(number, _)| *number)
    }

    pub(crate) fn last_session(&self, id: &ClientId) -> Option<u64> {
        self.known.get(id)?.session
    }

    pub(crate) fn record(&mut self, id: ClientId, sequence: Sequence, response: &Response, now: u64) {
        let client = self.keep_until(id, now.saturating_add(KEEP_MS));
        while client.responses.front().is_some_and(|(number, _)| *number < sequence.oldest) {
            client.responses.pop_front();
        }
        client.push(sequence.number, response);
    }

    pub(crate) fn close(&mut self, id: ClientId, now: u64) {
        if self.known.contains_key(&id) {
            self.keep_until(id, now.saturating_add(KEEP_CLOSED_MS));
        }
    }

    pub(crate) fn keep_until(&mut self, id: ClientId, expires: u64) -> &mut Client {
        let client = self.known.entry(id).or_default();
        if client.expires != expires {
            self.by_expiry.remove(&(client.expires, id));
            self.by_expiry.insert((expires, id));
            client.expires = expires;
        }
        client
    }

    pub(crate) fn expire(&mut self, now: u64) {
        while let Some(&(expires, id)) = self.by_expiry.first()
            && expires <= now
        {
            self.by_expiry.pop_first();
            self.known.remove(&id);
        }
    }
}
