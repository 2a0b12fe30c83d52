//! Starts the tasks of access control, and reports its state.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sinew_access::{JoinFile, Name};
use sinew_admission::Inbox;
use sinew_admission::denials::now;
use sinew_admission::tokens::Tokens;
use sinew_observe::Readings;
use sinew_wire::PeerId;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::state::{AccessParts, State, blocking};
use super::{applicant, confirm, introduce, restored, save, server, sync};

/// Capacity of the queues of new links and of overlay messages.
const QUEUE: usize = 256;

/// How often the node looks for a new join file.
const JOIN_INTERVAL: Duration = Duration::from_secs(1);

/// How long a starting node waits for a newer list. Shorter than a client's handshake timeout.
const START_TIMEOUT: Duration = Duration::from_secs(2);

/// How much longer a node without a list waits while a member may be sending it, and the pause between checks.
const FIRST_LIST_TIMEOUT: Duration = Duration::from_secs(20);
const FIRST_LIST_PAUSE: Duration = Duration::from_millis(50);

/// Keeps a node's access list current, until it is dropped.
#[derive(Debug)]
pub struct AccessService {
    status: AccessStatus,
    _tasks: JoinSet<()>,
}

impl AccessService {
    /// Loads the stored list, if the node has joined, and starts the tasks.
    pub async fn start(parts: AccessParts, join_file: Option<JoinFile>) -> Self {
        let (state, mut tasks) = (State::new(parts), JoinSet::new());
        let ((links, new_links), (messages, new_messages)) = (mpsc::channel(QUEUE), mpsc::channel(QUEUE));
        state.control.inbox.get_or_init(|| Inbox { links, messages });
        state.parts.gateway.access_changed();
        join(&state, join_file).await;
        tasks.spawn(server::run(Arc::clone(&state), new_links));
        tasks.spawn(introduce::run(Arc::clone(&state)));
        tasks.spawn(run(Arc::clone(&state), new_messages));
        Self { status: AccessStatus(state), _tasks: tasks }
    }

    /// Waits until other nodes have had the chance to supply a newer list, and then lets clients in.
    pub async fn catch_up(&self) {
        let started = &self.status.0.control.invitation.started;
        let _no_answers = timeout(START_TIMEOUT, started.cancelled()).await;

        // Without a list the node would refuse even its own program.
        let first_list = async {
            while self.status.version().is_none() && self.status.0.control.invitation.is_introducing() {
                sleep(FIRST_LIST_PAUSE).await;
            }
        };
        let _too_slow = timeout(FIRST_LIST_TIMEOUT, started.run_until_cancelled(first_list)).await;
        started.cancel();
    }

    /// A handle for health checks, metrics and views.
    pub fn status(&self) -> AccessStatus {
        self.status.clone()
    }
}

/// Watches the join file. The other tasks start once there is one.
async fn run(state: Arc<State>, messages: mpsc::Receiver<(PeerId, Bytes)>) {
    let (mut tasks, mut messages) = (JoinSet::new(), Some(messages));
    let mut looks = sinew_observe::ticks(JOIN_INTERVAL);
    loop {
        if let Some(messages) = messages.take_if(|_| state.joined().is_ok()) {
            tasks.spawn(sync::run(Arc::clone(&state), messages));
            tasks.spawn(sync::greet_members(Arc::clone(&state)));
            tasks.spawn(sync::expire(Arc::clone(&state)));
            tasks.spawn(applicant::run(Arc::clone(&state)));
            tasks.spawn(applicant::expel(Arc::clone(&state)));
            tasks.spawn(confirm::run(Arc::clone(&state)));
            tasks.spawn(restored::follow(Arc::clone(&state)));
            tasks.spawn(save::run(Arc::clone(&state)));
        }
        looks.tick().await;
        join(&state, None).await;
    }
}

/// Joins with `file`, or else with the stored join file if that has changed.
async fn join(state: &Arc<State>, file: Option<JoinFile>) {
    let state = Arc::clone(state);
    let joining = blocking(move || {
        let Some(file) = file.map(Ok).or_else(|| state.parts.store.changed_join_file().transpose()) else { return };
        let problem = file.map_err(|error| error.to_string()).and_then(|file| state.join(file)).err();
        if let Some(problem) = problem.as_ref().filter(|_| state.problems.lock().join != problem) {
            warn!(problem, "cannot join the realm");
        }
        state.problems.lock().join = problem;
    });
    let _shutting_down = joining.await;
}

/// The state of a node's access control.
#[derive(Debug, Clone)]
pub struct AccessStatus(Arc<State>);

impl AccessStatus {
    /// `none` before the node has joined, `waiting` until it has a list, and then `open` or `enforced`.
    pub fn mode(&self) -> &'static str {
        match (self.0.joined(), self.version()) {
            (Err(_), _) => "none",
            (_, None) => "waiting",
            _ if self.0.access().is_open(now()) => "open",
            _ => "enforced",
        }
    }

    /// The version of the node's list.
    pub fn version(&self) -> Option<u64> {
        self.0.access().signed().map(|signed| signed.list().version())
    }

    /// Why the node is not ready, if access control is the cause.
    pub fn problem(&self) -> Option<String> {
        self.0.problem()
    }

    /// The number of enforced refusals since the start.
    pub fn denied(&self) -> u64 {
        self.0.control.denials.totals(true).iter().map(|(_, count)| count).sum()
    }

    /// Registers the metrics.
    pub fn export(&self, readings: &Readings) {
        let read = |value: fn(&Self) -> u64| {
            let status = self.clone();
            move || value(&status)
        };
        let gauge = |name, help, value| readings.gauge(name, help, read(value));
        gauge("access_version", "Version of the access list, or 0", |status| status.version().unwrap_or(0));
        gauge("access_enforced", "1 if the node has a list that is not open", |status| {
            (status.mode() == "enforced").into()
        });
        let help = "Unix time at which the invite of a node without a line expires, or 0";
        gauge("access_unconfirmed_until", help, |status| status.0.unconfirmed_until().unwrap_or(0));
        gauge("access_carried", "Known revocations that the list lacks", |status| {
            status.0.access().carried().len() as u64
        });
        gauge("access_logins", "Logins whose use of this node is counted for quotas", |status| {
            status.0.control.clients.logins() as u64
        });
        gauge("access_nodes", "Other nodes whose admission is remembered", |status| {
            status.0.control.nodes.known().len() as u64
        });
        gauge("access_issuer_keys", "Keys of identity providers", |status| status.0.control.tokens.keys() as u64);
        gauge("access_issuers_unreachable", "Identity providers whose keys could not be fetched", |status| {
            status.0.control.tokens.unreachable() as u64
        });

        let by_issuer = |name, help, lines: fn(&Tokens) -> Vec<Name>| {
            let tokens = Arc::clone(&self.0.control.tokens);
            readings.gauges_by(name, help, ["issuer"], move || {
                lines(&tokens).iter().map(|line| ([line.to_string()], 1)).collect()
            });
        };
        by_issuer("access_issuer_without_keys", "1 for a line of whose provider no key is known", Tokens::without_keys);
        let help = "1 for a line that admits all customers of a shared issuer";
        by_issuer("access_issuer_without_condition", help, Tokens::without_condition);

        let counter = |name, help, value| readings.counter(name, help, read(value));
        counter("access_closed", "Clients disconnected by a change or an expiry", |status| status.0.closed_total.get());
        counter("access_overlay_refused", "Overlay connections refused by the list", |status| {
            status.0.control.nodes.refused.get()
        });
        counter("access_rows_evicted", "Rows dropped from the table of refusals", |status| {
            status.0.control.denials.evicted()
        });
        counter("access_requests_dropped", "Requests about the list dropped under load", |status| {
            status.0.control.dropped.get()
        });
        for (name, help, enforced) in [
            ("access_denied", "Actions that the access list refused", true),
            ("access_tolerated", "Actions that went ahead only because the list is open", false),
        ] {
            let denials = Arc::clone(&self.0.control.denials);
            readings.counters_by(name, help, ["action"], move || denials.totals(enforced));
        }
    }
}
