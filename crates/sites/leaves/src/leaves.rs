//! The handle that a node keeps.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use sinew_core::Budget;
use sinew_jetstream::JetStream;
use sinew_observe::Readings;
use sinew_peers::{Gateway, OnLeaf};
use sinew_replica::serve::{AskUplink, Streams};
use sinew_uplink::State;
use sinew_wire::stream::CopyHealth;
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use crate::board::Board;
use crate::context::Context;
use crate::copies::list::CopyList;
use crate::declared::DeclaredCopy;
use crate::dial::{HubDialer, UplinkConfig, UplinkError};
use crate::hub::Hub;
use crate::roster::{CopyRow, LinkRow, Roster, RosterParts};
use crate::status::LinkStatus;
use crate::uplink::Uplink;

/// Metrics name this many links, the worst first.
const MAX_ROWS: usize = 100;

/// How long the start of a node waits for its declared copies.
const DECLARE_TIME: Duration = Duration::from_secs(10);

/// What [`Leaves`] needs to know of its node.
#[derive(Debug)]
pub struct LeavesConfig {
    /// The node's name.
    pub name: String,
    /// Where the roster is saved.
    pub data_dir: Option<PathBuf>,
    /// The hub, if this realm is a leaf.
    pub uplink: Option<UplinkConfig>,
    /// The copies that the leaf creates by itself.
    pub copies: Vec<DeclaredCopy>,
    /// The node's JetStream, if it has listeners that use one.
    pub jetstream: Option<Arc<JetStream>>,
}

/// A node's links to other realms: its leaves, and its uplink if it has one. Dropping it ends them.
#[derive(Debug)]
pub struct Leaves {
    context: Arc<Context>,
    hub: Arc<Hub>,
    roster: Arc<Roster>,
    copies: Option<Arc<CopyList>>,
    draining: CancellationToken,
    dialling: TaskTracker,
    _stop: DropGuard,
}

impl Leaves {
    /// Starts dialling the hub, if there is an `uplink`. Needs a tokio runtime.
    pub fn start(
        gateway: &Gateway,
        streams: Streams,
        budget: Arc<Budget>,
        config: LeavesConfig,
    ) -> Result<Self, UplinkError> {
        let jetstream = config.jetstream.unwrap_or_else(|| {
            Arc::new(JetStream::new(
                streams.clone(),
                gateway.services().pubsub,
                Arc::clone(&budget),
                gateway.draining(),
            ))
        });
        let (counters, standing, stopped) = Default::default();
        let context = Arc::new(Context {
            node: gateway.config().node,
            services: gateway.services(),
            streams,
            budget,
            jetstream,
            counters,
            standing,
            stopped,
        });
        let board = Arc::new(Board::new(Arc::clone(&context)));
        let limit = gateway.config().max_clients;
        let (ends, ended) = mpsc::channel(limit.clamp(1, 1 << 20));
        let hub = Arc::new(Hub::new(Arc::clone(&board), limit, ends));
        context.spawn(Arc::clone(&hub).follow_store());

        let draining = CancellationToken::new();
        let dialling = TaskTracker::new();
        let uplink = config.uplink.map(HubDialer::new).transpose()?.map(|dialer| {
            let status = Arc::new(Mutex::new(LinkStatus::new(true, dialer.realm.clone(), dialer.dialer.peer_id())));
            let copies = Arc::new(CopyList::new(Arc::clone(&context), config.copies));
            let uplink = Uplink::new(board, dialer, Arc::clone(&copies), Arc::clone(&status));
            context.spawn(dialling.track_future(uplink.run(draining.clone())));
            (status, copies)
        });
        dialling.close();

        let copies = uplink.as_ref().map(|(_, copies)| Arc::clone(copies));
        let sessions = Arc::clone(&hub);
        let roster = Roster::start(RosterParts {
            context: Arc::clone(&context),
            access: gateway.config().access.clone(),
            node: config.name,
            data_dir: config.data_dir,
            uplink: Box::new(move || uplink.as_ref().map(|(status, copies)| copies.describe(status))),
            leaves: Box::new(move || sessions.leaves()),
            ended: ended.into(),
        });
        context.streams.set_uplink(ask_uplink(&roster));
        Ok(Self { _stop: context.stopped.clone().drop_guard(), context, hub, roster, copies, draining, dialling })
    }

    /// Waits a while for the declared copies, so that they store the first message of a client.
    pub async fn declared(&self) {
        if let Some(copies) = &self.copies
            && tokio::time::timeout(DECLARE_TIME, copies.declared.settled()).await.is_err()
        {
            tracing::warn!("the copies of uplink.copies still wait for the store");
        }
    }

    /// What the gateway passes leaves to.
    pub fn on_leaf(&self) -> OnLeaf {
        let (context, hub) = (Arc::clone(&self.context), Arc::clone(&self.hub));
        Arc::new(move |greeting, entry| context.spawn(Arc::clone(&hub).accept(greeting, entry)))
    }

    /// Sends this node's leaves to the hub's other nodes, and waits up to `limit` for that.
    pub async fn hand_over(&self, limit: Duration) {
        let has_others = self.context.services.mesh.as_ref().is_some_and(|mesh| mesh.peer_count() > 0);
        if has_others && tokio::time::timeout(limit, self.hub.hand_over()).await.is_err() {
            tracing::warn!(
                ?limit,
                "some leaves have not moved to another node yet; slow links need a longer drain_timeout"
            );
        }
    }

    /// Empties and closes the uplink, within `limit`. The gateway's drain does the same for the leaves. Returns `false`
    /// if the time was too short.
    pub async fn drain(&self, limit: Duration) -> bool {
        self.draining.cancel();
        let is_empty = tokio::time::timeout(limit, self.dialling.wait()).await.is_ok();
        if !is_empty {
            tracing::warn!("the drain timed out with messages still queued for the hub");
        }
        self.roster.close().await;
        self.stop();
        is_empty
    }

    /// Ends all links at once.
    pub fn stop(&self) {
        self.context.stopped.cancel();
    }

    /// The uplink first, then this node's leaves by name.
    pub fn links(&self) -> Vec<LinkRow> {
        self.roster.sessions()
    }

    /// The uplink first, then all leaves that the realm's nodes have or remember. It waits up to 3 s for those nodes.
    pub async fn roster(&self) -> Vec<LinkRow> {
        self.roster.all().await
    }

    /// Registers the metrics.
    pub fn export(&self, readings: &Readings) {
        self.context.counters.export(readings);
        let links = |list: fn(&Roster) -> Vec<LinkRow>| {
            let roster = Arc::downgrade(&self.roster);
            move || roster.upgrade().map(|roster| list(&roster)).unwrap_or_default()
        };

        let read = links(Roster::sessions);
        readings.gauges_by("uplinks", "Links to the hub and to leaves, by state", ["to", "state"], move || {
            let mut counts = std::collections::BTreeMap::<[String; 2], u64>::new();
            read().into_iter().for_each(|link| *counts.entry([link.to, link.state]).or_default() += 1);
            counts.into_iter().collect()
        });

        let read = links(Roster::sessions);
        readings.gauges_by("uplink_backlog", "Live messages that wait for a link", ["to", "name"], move || {
            let held = read().into_iter().filter(|link| !link.is(State::Standby));
            largest(held.map(|link| ([link.to, link.name], link.backlog)))
        });

        let read = links(Roster::sessions);
        readings.gauge("uplinks_with_lost_retained", "Links at which one end has lost retained values", move || {
            read().iter().filter(|link| link.has_lost_retained).count() as u64
        });

        let roster = Arc::downgrade(&self.roster);
        readings.gauge("roster_leaves", "Leaves that this node remembers", move || {
            roster.upgrade().map_or(0, |roster| roster.len() as u64)
        });

        let roster = Arc::downgrade(&self.roster);
        let presence = move || roster.upgrade().map(|roster| roster.presence()).unwrap_or_default();
        let read = presence.clone();
        readings.gauge("leaves_down", "Leaves that are connected to no node of the realm", move || {
            read().iter().filter(|(_, is_up)| !is_up).count() as u64
        });
        readings.gauges_by("leaf_up", "1 if a leaf is connected to a node of the realm", ["name"], move || {
            let mut leaves = presence();
            leaves.sort_by_key(|(_, is_up)| *is_up);
            leaves.into_iter().take(MAX_ROWS).map(|(name, is_up)| ([name], is_up.into())).collect()
        });

        let copies = |name, help, list: fn(&Roster) -> Vec<LinkRow>, figure: fn(&CopyRow) -> u64| {
            let read = links(list);
            let rows = move |link: LinkRow| {
                link.copies.into_iter().map(move |copy| ([link.name.clone(), copy.stream.clone()], figure(&copy)))
            };
            readings.gauges_by(name, help, ["name", "stream"], move || largest(read().into_iter().flat_map(rows)));
        };
        copies("copy_backlog", "Stored messages that wait to be copied", Roster::sessions, |copy| copy.backlog);
        copies("copy_missed", "Messages that were lost before they were copied", Roster::sessions, |copy| copy.missed);
        copies("copy_stalled", "1 if a copy fails", Roster::sessions, |copy| copy.problem.is_some().into());
        // A device that reports a loss may be gone again before the next scrape.
        copies("copy_lossy", "1 for an hour after a copy's loss", Roster::with_losses, |copy| copy.is_lossy.into());
    }
}

/// The roster owns the streams, so they must not own it.
fn ask_uplink(roster: &Arc<Roster>) -> AskUplink {
    let roster = Arc::downgrade(roster);
    AskUplink(Box::new(move |stream| {
        let roster = roster.upgrade();
        let health = async move {
            match roster {
                Some(roster) => roster.copy_health(&stream).await,
                None => CopyHealth { problem: Some("the node stops".to_owned()), ..CopyHealth::default() },
            }
        };
        health.boxed()
    }))
}

fn largest(rows: impl Iterator<Item = ([String; 2], u64)>) -> Vec<([String; 2], u64)> {
    let mut rows: Vec<_> = rows.collect::<std::collections::BTreeMap<_, _>>().into_iter().collect();
    rows.sort_by_key(|(_, figure)| std::cmp::Reverse(*figure));
    rows.truncate(MAX_ROWS);
    rows
}
