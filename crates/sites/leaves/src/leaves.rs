//! The handle that a node keeps.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sinew_core::Budget;
use sinew_observe::Readings;
use sinew_peers::{Gateway, OnLeaf};
use sinew_replica::serve::Streams;
use sinew_uplink::State;
use sinew_wire::stream::{CopyDirection, CopyInfo};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use crate::board::Board;
use crate::context::Context;
use crate::copies::list::CopyList;
use crate::dial::{HubDialer, UplinkConfig, UplinkError};
use crate::hub::Hub;
use crate::status::LinkStatus;
use crate::uplink::Uplink;

/// Metrics name this many links, those with the largest backlog.
const MAX_ROWS: usize = 100;

/// A node's links to other realms: its leaves, and its uplink if it has one. Dropping it ends them.
#[derive(Debug)]
pub struct Leaves {
    context: Arc<Context>,
    hub: Arc<Hub>,
    uplink: Option<(Arc<Mutex<LinkStatus>>, Arc<CopyList>)>,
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
        uplink: Option<UplinkConfig>,
    ) -> Result<Self, UplinkError> {
        let (counters, standing, stopped, draining, dialling) = Default::default();
        let context = Arc::new(Context {
            node: gateway.config().node,
            services: gateway.services(),
            streams,
            budget,
            counters,
            standing,
            stopped,
        });
        let board = Arc::new(Board::new(Arc::clone(&context)));
        let hub = Arc::new(Hub::new(Arc::clone(&board), gateway.config().max_clients));
        let mut this =
            Self { _stop: context.stopped.clone().drop_guard(), context, hub, uplink: None, draining, dialling };
        if let Some(dialer) = uplink.map(HubDialer::new).transpose()? {
            let status = Arc::new(Mutex::new(LinkStatus::new(true, dialer.realm.clone(), dialer.dialer.peer_id())));
            let copies = Arc::new(CopyList::new(&this.context));
            let uplink = Uplink::new(board, dialer, Arc::clone(&copies), Arc::clone(&status));
            this.context.spawn(this.dialling.track_future(uplink.run(this.draining.clone())));
            this.uplink = Some((status, copies));
        }
        this.dialling.close();
        Ok(this)
    }

    /// What the gateway passes leaves to.
    pub fn on_leaf(&self) -> OnLeaf {
        let (context, hub) = (Arc::clone(&self.context), Arc::clone(&self.hub));
        Arc::new(move |greeting, entry| context.spawn(Arc::clone(&hub).accept(greeting, entry)))
    }

    /// Empties and closes the uplink, within `limit`. The gateway's drain does the same for the leaves.
    pub async fn drain(&self, limit: Duration) {
        self.draining.cancel();
        if tokio::time::timeout(limit, self.dialling.wait()).await.is_err() {
            tracing::warn!("the drain timed out with messages still queued for the hub");
        }
        self.stop();
    }

    /// Ends all links at once.
    pub fn stop(&self) {
        self.context.stopped.cancel();
    }

    /// The uplink, if this node may dial one.
    pub fn uplink(&self) -> Option<LinkStatus> {
        let (status, copies) = self.uplink.as_ref()?;
        let mut status = status.lock().clone();
        let running = std::mem::take(&mut status.copies);
        for CopyInfo { stream, copy, .. } in copies.latest.lock().iter() {
            let (Some(copy), mut row) = (copy, running.get(&stream.config.name).cloned().unwrap_or_default()) else {
                continue;
            };
            (row.is_to_hub, row.missed) = (copy.direction == CopyDirection::ToHub, copy.missed);
            if row.is_to_hub {
                row.backlog = stream.last_seq.saturating_sub(copy.position.map_or(0, |position| position.seq));
            }
            status.copies.insert(stream.config.name.clone(), row);
        }
        Some(status)
    }

    /// The uplink first, then this node's leaves by name.
    pub fn links(&self) -> Vec<LinkStatus> {
        let mut leaves = self.hub.leaves();
        leaves.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        self.uplink().into_iter().chain(leaves).collect()
    }

    /// Registers the metrics.
    pub fn export(self: &Arc<Self>, readings: &Readings) {
        self.context.counters.export(readings);
        let this = Arc::downgrade(self);
        let links = move || this.upgrade().map(|this| this.links()).unwrap_or_default();
        let side = |link: &LinkStatus| if link.is_uplink { "hub" } else { "leaf" }.to_owned();
        let read = links.clone();
        readings.gauges_by("uplinks", "Links to the hub and to leaves, by state", ["to", "state"], move || {
            let mut counts = std::collections::BTreeMap::<[String; 2], u64>::new();
            read()
                .iter()
                .for_each(|link| *counts.entry([side(link), link.state.as_str().to_owned()]).or_default() += 1);
            counts.into_iter().collect()
        });
        let read = links.clone();
        readings.gauges_by("uplink_backlog", "Live messages that wait for a link", ["to", "name"], move || {
            largest(
                read()
                    .into_iter()
                    .filter(|link| link.state != State::Standby)
                    .map(|link| ([side(&link), link.name], link.backlog)),
            )
        });
        let copies = move |figure: fn(&crate::CopyStatus) -> u64| {
            let links = links.clone();
            move || {
                let rows = |link: LinkStatus| {
                    link.copies.into_iter().map(move |(stream, copy)| ([link.name.clone(), stream], figure(&copy)))
                };
                largest(links().into_iter().flat_map(rows))
            }
        };
        let labels = ["name", "stream"];
        readings.gauges_by(
            "copy_backlog",
            "Stored messages that wait to be copied",
            labels,
            copies(|copy| copy.backlog),
        );
        readings.gauges_by(
            "copy_missed",
            "Messages that retention removed before they were copied",
            labels,
            copies(|copy| copy.missed),
        );
        readings.gauges_by("copy_stalled", "1 if a copy fails", labels, copies(|copy| copy.problem.is_some().into()));
    }
}

fn largest(rows: impl Iterator<Item = ([String; 2], u64)>) -> Vec<([String; 2], u64)> {
    let mut rows: Vec<_> = rows.collect::<std::collections::BTreeMap<_, _>>().into_iter().collect();
    rows.sort_by_key(|(_, figure)| std::cmp::Reverse(*figure));
    rows.truncate(MAX_ROWS);
    rows
}
