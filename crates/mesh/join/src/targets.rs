//! Decides which absent nodes are contacted when, and keeps what came of it.

use std::time::{Duration, Instant};

use hashbrown::HashMap;
use sinew_link::{Address, Dialer, Link, look_up, race};
use sinew_wire::PeerId;
use tokio::time::timeout;

/// Nodes contacted per round, all at once.
pub(crate) const PER_ROUND: usize = 8;

/// The pause before a known node is contacted again is a quarter of its absence, up to this.
const LONGEST_PAUSE: Duration = Duration::from_secs(90);

/// The pause before a host of the invite is contacted again, once it has been silent for [`RECENT`].
const HOST_PAUSE: Duration = Duration::from_secs(15);
const RECENT: Duration = Duration::from_secs(120);

pub(crate) const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// The delay between the dials to one node's addresses.
const STAGGER: Duration = Duration::from_millis(100);

/// The addresses of one node.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Target {
    /// Its client listeners.
    pub addresses: Vec<Address>,
    /// `None` for a host of the invite.
    pub key: Option<PeerId>,
}

impl Target {
    /// The first link and its address, or why each address has failed.
    pub async fn dial(&self, dialer: &Dialer) -> Result<(Address, Link), String> {
        let mut dials = Vec::new();
        for address in &self.addresses {
            dials.push(async move {
                // A lookup that takes longer goes on, and serves a later round.
                let found = timeout(DIAL_TIMEOUT, look_up(address)).await;
                let found = found.map_err(|_| format!("{address}: no name server has answered yet"))?;
                found.map_err(|error| error.to_string())?;

                match timeout(DIAL_TIMEOUT, dialer.dial(address)).await {
                    // The address of a known node's container bridge leads to this host.
                    Ok(Ok(link)) if self.key.is_some() && link.peer() == dialer.peer_id() => {
                        Err(format!("{address}: this node answers there"))
                    }
                    Ok(Ok(link)) => Ok((address.clone(), link)),
                    Ok(Err(error)) => Err(error.to_string()),
                    Err(_) => Err(format!("{address}: no answer")),
                }
            });
        }

        race(dials, STAGGER).await.map_err(|mut problems| {
            problems.sort();
            problems.dedup();
            problems.join("; ")
        })
    }
}

#[derive(Debug)]
struct History {
    since: Instant,
    tried: Option<Instant>,
    /// The node that last answered.
    node: Option<PeerId>,
    problem: Option<String>,
    /// When the first of the attempts began that nobody has answered.
    silent_since: Option<Instant>,
}

impl History {
    fn has_rested(&self, now: Instant) -> bool {
        self.tried.is_none_or(|tried| tried + LONGEST_PAUSE.min((tried - self.since) / 4) <= now)
    }

    fn has_rested_as_host(&self, now: Instant) -> bool {
        let silence = self.tried.zip(self.silent_since);
        silence.is_none_or(|(tried, since)| tried < since + RECENT || tried + HOST_PAUSE <= now)
    }
}

/// Has an entry for each host of the invite, and for each known node that is absent.
#[derive(Debug, Default)]
pub(crate) struct Targets(HashMap<Target, History>);

impl Targets {
    /// Replaces the targets. Those that stay keep their history.
    pub(crate) fn set(&mut self, targets: impl Iterator<Item = Target>, now: Instant) {
        let mut before = std::mem::take(&mut self.0);

        for target in targets.filter(|target| !target.addresses.is_empty()) {
            let new = History { since: now, tried: None, node: None, problem: None, silent_since: None };
            let history = before.remove(&target).unwrap_or(new);
            self.0.entry(target).or_insert(history);
        }
    }

    /// The targets that have waited longest. A node that has members is in no hurry, and takes one known node at most.
    pub(crate) fn round(&mut self, is_needed: impl Fn(&PeerId) -> bool, is_alone: bool, now: Instant) -> Vec<Target> {
        let mut due: Vec<_> = self.0.iter_mut().collect();
        due.retain(|(target, history)| match target.key {
            None => history.node.as_ref().is_none_or(&is_needed) && history.has_rested_as_host(now),
            Some(_) => history.has_rested(now),
        });
        due.sort_by_key(|(target, history)| (history.tried, target.key.is_some()));

        let mut room = 0..if is_alone { PER_ROUND } else { 1 };
        due.retain(|(target, _)| target.key.is_none() || room.next().is_some());

        let mut round = Vec::new();
        for (target, history) in due.into_iter().take(PER_ROUND) {
            history.tried = Some(now);
            round.push(target.clone());
        }
        round
    }

    pub(crate) fn record(&mut self, target: &Target, node: Option<PeerId>, problem: Option<String>) {
        if let Some(history) = self.0.get_mut(target) {
            history.node = node.or(history.node);
            history.problem = problem;
            history.silent_since = history.silent_since.or(history.tried).filter(|_| node.is_none());
        }
    }

    /// Why each host of the invite has failed.
    pub(crate) fn problems(&self) -> Vec<String> {
        let hosts = self.0.iter().filter(|(target, _)| target.key.is_none());
        let mut problems: Vec<_> = hosts.filter_map(|(_, history)| history.problem.clone()).collect();
        problems.sort();
        problems.truncate(PER_ROUND);
        problems
    }

    /// An address of each host of the invite at which no node has ever answered.
    pub(crate) fn silent(&self) -> Vec<String> {
        let hosts = self.0.iter().filter(|(target, history)| target.key.is_none() && history.node.is_none());
        hosts.filter_map(|(target, _)| target.addresses.first().map(ToString::to_string)).collect()
    }

    /// The nodes that have answered at the hosts of the invite.
    pub(crate) fn answered(&self) -> Vec<PeerId> {
        self.0.iter().filter(|(target, _)| target.key.is_none()).filter_map(|(_, history)| history.node).collect()
    }

    /// Whether this node has answered at a host of the invite.
    pub(crate) fn has_found(&self, node: PeerId) -> bool {
        self.0.values().any(|history| history.node == Some(node))
    }
}
