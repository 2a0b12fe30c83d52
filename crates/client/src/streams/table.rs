//! The open stream requests of a client.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use hashbrown::HashMap;
use sinew_connection::clock;
use sinew_link::Signs;
use sinew_wire::stream::{ConsumerRef, Rejection, Request, Response};
use tokio::sync::{Notify, SetOnce, oneshot};

use super::pages::PageSender;
use super::writes::{WRITE_ID, Writes};

/// Lets tasks wait for writes to end, without the client's lock.
#[derive(Debug, Default)]
pub(super) struct WriteSignals {
    pub(super) ended: Notify,
    /// See [`StreamTable::watch`].
    pub(super) used: Notify,
    /// Orders the publishers that wait for room.
    pub(super) turn: tokio::sync::Mutex<()>,
}

/// Where the responses to a read go.
#[derive(Debug)]
pub(super) enum OpenRead {
    Single(oneshot::Sender<(Response, Bytes)>),
    Pages(PageSender),
}

#[derive(Debug, Default)]
pub(crate) struct StreamTable {
    /// The writer has to call [`StreamTable::send`].
    pub(crate) due: bool,
    /// There is a link that takes writes.
    is_attached: bool,
    /// Those of the current link.
    pub(crate) signs: Option<Signs>,
    pub(super) writes: Writes,
    pub(super) signals: Arc<WriteSignals>,
    /// A task runs the timers of the writes.
    pub(super) ticking: bool,
    pub(super) reads: HashMap<u64, OpenRead>,
    pub(super) last_read: u64,
    pub(super) stale_reads: u64,
    /// The workers, by their numbers. A node redelivers their messages when the link ends.
    pub(super) workers: HashMap<u64, ConsumerRef>,
    /// Counts the links that have ended.
    pub(super) lost_links: u64,
    /// The log has answered before.
    log_exists: bool,
    /// A node has said that the realm has no store.
    has_missed_log: bool,
    /// The nodes of the store, if this client has then asked for one.
    pub(super) new_store: Arc<SetOnce<Vec<String>>>,
    /// A read that waits for no message. It may have been answered since.
    pub(super) prompt_read: Option<u64>,
    /// A request has found the store unavailable.
    pub(super) has_failed: bool,
    /// Counts the answers of the log to writes.
    pub(super) executed: u64,
    /// The task that looks for overdue requests sleeps.
    pub(super) is_unwatched: bool,
}

impl StreamTable {
    /// For a node that knows no arrays: the largest payload that the client may make of them.
    pub(crate) const fn set_json_limit(&mut self, limit: Option<usize>) {
        self.writes.json_limit = limit;
    }

    pub(crate) fn attach(&mut self) {
        self.is_attached = true;
        self.update_due();
    }

    pub(crate) fn detach(&mut self) {
        (self.is_attached, self.due) = (false, false);
        self.signs = None;
        self.lost_links += 1;
        self.reads.clear();
        self.writes.on_disconnect(clock::now());
    }

    /// Whether requests are open, and another link could take over without causing redeliveries.
    pub(crate) fn wants_failover(&self) -> bool {
        self.workers.is_empty() && !(self.writes.is_empty() && self.reads.is_empty())
    }

    /// Must follow [`StreamTable::detach`].
    pub(crate) fn close(&mut self) {
        self.writes.close();
        self.signals.ended.notify_waiters();
    }

    /// Encodes the writes that are due. The writer calls it as late as possible, so that runs grow meanwhile.
    pub(crate) fn send(&mut self, out: &mut BytesMut) {
        self.due = false;
        self.writes.send(out);
    }

    /// Encodes the last writes before the link's goodbye.
    pub(crate) fn finish(&mut self, out: &mut BytesMut) {
        if std::mem::take(&mut self.is_attached) {
            self.writes.seal();
            self.send(out);
        }
    }

    /// Wakes the task that looks for overdue and failed requests.
    pub(super) fn watch(&mut self) {
        if std::mem::take(&mut self.is_unwatched) {
            self.signals.used.notify_one();
        }
    }

    /// Returns the id of the request.
    pub(super) fn add_read(&mut self, request: &Request, read: OpenRead) -> u64 {
        self.last_read += 1;
        self.reads.insert(self.last_read, read);

        let may_wait =
            matches!(request, Request::Fetch(_) | Request::FetchPages(..) | Request::Pull(_) | Request::Store);
        if !may_wait && self.prompt_read.is_none_or(|id| !self.reads.contains_key(&id)) {
            self.prompt_read = Some(self.last_read);
            self.watch();
        }
        self.last_read
    }

    pub(super) fn update_due(&mut self) {
        self.due = self.is_attached && self.writes.sendable().is_some();
    }

    pub(super) fn on_response(&mut self, id: u64, mut response: Response, entries: Bytes) {
        match response {
            // A node that has just started may not know the replicas yet.
            Response::NotExecuted(Rejection::NoLog) if self.log_exists => {
                response = Response::unavailable("the node knows no replica");
            }
            Response::NotExecuted(Rejection::NoLog) => self.has_missed_log = true,
            Response::NotExecuted(_) => {}
            Response::Replicas(ref nodes) if self.has_missed_log && !self.log_exists => {
                _ = self.new_store.set(nodes.clone());
                self.log_exists = true;
            }
            _ => self.log_exists = true,
        }
        match response {
            Response::Interrupted | Response::NotExecuted(Rejection::Unavailable(_)) => {
                self.has_failed = true;
                self.watch();
            }
            Response::NotExecuted(_) => {}
            _ => self.executed += u64::from(id & WRITE_ID != 0),
        }

        if id & WRITE_ID != 0 {
            self.writes.on_response(id & !WRITE_ID, response, clock::now());
            self.update_due();
            self.signals.ended.notify_waiters();
            return;
        }
        match self.reads.remove(&id) {
            Some(OpenRead::Single(read)) => _ = read.send((response, entries)),
            Some(OpenRead::Pages(pages)) => {
                self.reads.extend(pages.send(response, entries).map(|pages| (id, OpenRead::Pages(pages))));
            }
            None => {}
        }
    }
}
