use std::sync::Arc;
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use sinew_access::Permit;
use sinew_connection::{Outgoing, clock};
use sinew_pubsub::FAR_SIDES_SETTLE;
use sinew_services::find::{AnnounceSpec, Owner, Parting, Stamp, Watch, Watched};
use sinew_wire::{Announce, Control, Features, Limit, LookupOutcome, Refusal};
use tokio::task::{AbortHandle, JoinSet};

use crate::client::context::Context;
use crate::client::directory;
use crate::client::pacing::{Due, Offer, Pacing};
use crate::client::views::Views;

/// Most open lookups and settle requests of one client.
const MAX_OPEN: usize = 256;

/// Most watches of one client.
const MAX_WATCHES: usize = 16;

/// Rows of one page of the service listing; fewer if they don't fit into a frame.
const PAGE: usize = 512;

/// Service changes sent in one batch.
const CHANGES_PER_BATCH: usize = 256;

/// How often a watch retries while the client's outgoing queue is full.
const FULL_RETRY: Duration = Duration::from_millis(10);

/// How long to wait for the other nodes to confirm that they know of a client's subscriptions. Below the commands'
/// default timeout, so that they can say how many are missing. A client with more time asks again.
const SETTLE_TIME: Duration = Duration::from_millis(4500);

/// A client's requests about the realm: leases, lookups, watches, views, and waiting until all nodes know its subscriptions.
///
/// Slow requests run in tasks of their own, so that messages don't wait for them. Dropping this ends those tasks and
/// the client's leases.
#[derive(Debug)]
pub(crate) struct Requests {
    context: Arc<Context>,
    outgoing: Arc<Outgoing>,
    owner: Owner,
    permit: Permit,
    features: Features,
    /// Whether the permit was unrestricted at the last check.
    was_unrestricted: bool,
    open: JoinSet<()>,
    watches: HashMap<u32, AbortHandle>,
    watches_nodes: bool,
    views: Views,
    pacing: Pacing,
    /// The client was sent [`Control::LeasesPaced`].
    knows_of_pacing: bool,
    /// The client's [`Control::LeaseVersion`] for its next offer.
    stamp: Stamp,
    has_reconnected: bool,
    /// The version in the client's [`Control::Reconnected`], until the leases before that frame are applied.
    replaces: Option<u64>,
}

impl Requests {
    pub(crate) fn new(
        context: &Arc<Context>,
        outgoing: &Arc<Outgoing>,
        owner: Owner,
        permit: &Permit,
        features: Features,
    ) -> Self {
        Self {
            context: Arc::clone(context),
            outgoing: Arc::clone(outgoing),
            owner,
            permit: permit.clone(),
            features,
            was_unrestricted: permit.is_unrestricted(),
            open: JoinSet::new(),
            watches: HashMap::new(),
            watches_nodes: false,
            views: Views::new(features),
            pacing: Pacing::default(),
            knows_of_pacing: false,
            stamp: Stamp::default(),
            has_reconnected: false,
            replaces: None,
        }
    }

    /// Returns `false` if the frame is not a request.
    pub(crate) fn handle(&mut self, control: Control) -> bool {
        match control {
            Control::Settle { nonce } => self.settle(nonce),
            Control::LeaseVersion { version, age_ms } => {
                self.stamp = Stamp { version, age: Duration::from_millis(age_ms) };
            }
            Control::Reconnected { version } => self.reconnected(version),
            Control::Announce(announce) => self.offer(Offer::Service(announce, false)),
            Control::AnnounceWithLogin(announce) => self.offer(Offer::Service(announce, true)),
            Control::Serve(serve) => self.offer(Offer::Procedure(serve, None)),
            Control::ServeHealth { lease, health } => {
                self.pacing.note_health(lease, health);
                // Fails if the lease has just ended. Another frame reports that.
                let _ended = self.context.calls.health(self.owner.session, lease, health);
            }
            Control::Renew { lease } => self.lease(lease, self.context.discovery.renew(self.owner.session, lease)),
            Control::Withdraw { lease } => {
                let was_waiting = self.pacing.withdraw(lease);
                let refusal = self.context.calls.withdraw(self.owner.session, lease).err().filter(|_| !was_waiting);
                self.outgoing.control(&Control::LeaseEnded { lease, refusal });
            }
            Control::Lookup { request, name, deadline_ms } => self.lookup(request, name, deadline_ms),
            Control::ListServices { request, after } => {
                let (services, more) = self.context.discovery.list(&self.permit, after.as_deref(), PAGE);
                self.outgoing.control(&Control::service_page(request, services, more));
            }
            Control::FindServices { request, question, wait_ms } => self.search(request, question, wait_ms),
            Control::WatchServices { request, prefix } => self.watch(request, &prefix),
            Control::Unwatch { request } => {
                if let Some(watch) = self.watches.remove(&request) {
                    watch.abort();
                }
                self.outgoing.control(&Control::WatchEnded { request, refusal: None });
            }
            Control::WatchNodes => self.watch_nodes(),
            Control::OpenView { view, source } => {
                let source = Arc::new(source);
                if let Some(client) = self.context.clients.get(self.owner.instance, self.owner.session) {
                    client.add_view(&source);
                }
                self.views.open(&self.context, &self.outgoing, &self.permit, view, source);
            }
            Control::CloseView { view } => self.views.close(view),
            _ => return false,
        }

        self.end_earlier_leases();
        true
    }

    /// Ends the leases that the access list no longer allows. Also ends the watches, because other services may be
    /// visible now. The SDK restarts them.
    pub(crate) fn permissions_changed(&mut self) {
        self.pacing.recheck(&self.permit, clock::now());
        let Context { discovery, calls, .. } = &*self.context;
        let denied = discovery.denied_leases(&self.permit, self.owner.session);
        for (lease, refusal) in &denied {
            self.pacing.withdraw(*lease);
            let _expired = calls.withdraw(self.owner.session, *lease);
            self.lease(*lease, Err(refusal.clone()));
        }
        if !denied.is_empty() {
            calls.recheck();
        }
        let is_unrestricted = self.permit.is_unrestricted();
        if std::mem::replace(&mut self.was_unrestricted, is_unrestricted) && is_unrestricted {
            return;
        }
        self.views.recheck(&self.outgoing, &self.permit);
        for (request, watch) in self.watches.drain().filter(|(_, watch)| !watch.is_finished()) {
            watch.abort();
            let refusal = Refusal::Unavailable("the access list changed: watch again".to_owned());
            self.outgoing.control(&Control::WatchEnded { request, refusal: Some(refusal) });
        }
    }

    /// Ends the client's leases and requests.
    pub(crate) fn end(self, parting: Parting) {
        self.context.discovery.session_ended(self.owner.session, parting);
    }

    /// When [`Requests::advance`] next has something to do.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.pacing.deadline()
    }

    /// Goes on with the announcements that wait for the quota `rate`.
    pub(crate) fn advance(&mut self, now: Instant) {
        while let Some(due) = self.pacing.due(&self.permit, now) {
            match due {
                Due::Apply(offer, stamp) => self.apply(offer, stamp),
                Due::Confirm(lease, ttl) => self.lease(lease, Ok(ttl)),
            }
        }
        self.end_earlier_leases();
    }

    fn reconnected(&mut self, version: u64) {
        // All nodes learn of it, so a connection gets only one.
        if !std::mem::replace(&mut self.has_reconnected, true) {
            self.replaces = Some(version);
            self.pacing.mark_resumed();
        }
    }

    /// The leases of the client's earlier connections end only when their successors exist, so that views show no leave.
    fn end_earlier_leases(&mut self) {
        if let Some(version) = self.replaces.take_if(|_| !self.pacing.is_resuming()) {
            self.context.discovery.reconnected(self.owner, version);
        }
    }

    fn offer(&mut self, offer: Offer) {
        let can_be_told = self.permit.rate().is_some() && self.features.contains(Features::RELEASE_0_1_7);
        if can_be_told && !std::mem::replace(&mut self.knows_of_pacing, true) {
            self.outgoing.control(&Control::LeasesPaced);
        }

        let lease = offer.lease();
        let stamp = std::mem::take(&mut self.stamp);
        let renew = || self.context.discovery.renew(self.owner.session, lease).ok();
        match self.pacing.admit(offer, stamp, &self.permit, renew, clock::now()) {
            Ok(Some(offer)) => self.apply(offer, stamp),
            Ok(None) => {}
            Err(refusal) => self.lease(lease, Err(refusal)),
        }
    }

    fn apply(&self, offer: Offer, stamp: Stamp) {
        match offer {
            Offer::Service(announce, shows_login) => self.announce(announce, shows_login, stamp),
            Offer::Procedure(serve, health) => {
                let lease = serve.lease;
                self.lease(lease, self.context.calls.serve_stamped(self.owner, serve, stamp));
                if let Some(health) = health {
                    let _refused = self.context.calls.health(self.owner.session, lease, health);
                }
            }
        }
    }

    fn announce(&self, announce: Announce, shows_login: bool, stamp: Stamp) {
        let Announce { lease, name, ttl_ms, metadata } = announce;
        let ttl = Duration::from_millis(ttl_ms);
        let spec = AnnounceSpec { lease, name, ttl, metadata, procedure: None, stamp };
        let granted = match shows_login {
            true => self.context.discovery.announce_with_login(&self.permit, self.owner, spec),
            false => self.context.discovery.announce(&self.permit, self.owner, spec),
        };
        self.lease(lease, granted.map(|grant| grant.ttl));
    }

    fn lease(&self, lease: u32, outcome: Result<Duration, Refusal>) {
        self.outgoing.control(&match outcome {
            Ok(ttl) => Control::Announced { lease, ttl_ms: u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX) },
            Err(refusal) => Control::LeaseEnded { lease, refusal: Some(self.context.counted(refusal)) },
        });
    }

    fn settle(&mut self, nonce: u64) {
        let (mesh, far_sides) = (self.context.mesh.clone(), self.context.pubsub.roll_call(FAR_SIDES_SETTLE));
        if mesh.is_none() && far_sides.is_none() {
            return self.outgoing.control(&Control::Settled { nonce, nodes: 0, missing: 0 });
        }
        if !self.has_room() {
            // Nothing was confirmed, so every node counts as missing.
            let missing = mesh.map_or(1, |mesh| u32::try_from(mesh.peers().len()).unwrap_or(u32::MAX));
            return self.outgoing.control(&Control::Settled { nonce, nodes: missing, missing });
        }
        let (outgoing, pubsub) = (Arc::clone(&self.outgoing), self.context.pubsub.clone());
        self.open.spawn(async move {
            let (begun, mut nodes, mut missing) = (clock::now(), 0, 0);
            if let Some(mesh) = mesh {
                let (settled, thinning) = tokio::join!(mesh.settle(SETTLE_TIME), pubsub.settle_intervals(SETTLE_TIME));
                (nodes, missing) = (settled.nodes, settled.missing.max(thinning));
            }
            if let Some(far_sides) = far_sides {
                missing = missing.max(far_sides.run(SETTLE_TIME.saturating_sub(clock::since(begun))).await as u32);
            }
            outgoing.control(&Control::Settled { nonce, nodes, missing });
        });
    }

    fn lookup(&mut self, request: u32, name: String, deadline_ms: u64) {
        if !self.has_room() {
            let refusal = Refusal::Limit { limit: Limit::Lookups, allowed: MAX_OPEN as u64 };
            let outcome = LookupOutcome::Refused(refusal);
            return self.outgoing.control(&Control::LookupResult { request, outcome });
        }
        let permit = self.permit.clone();
        let (discovery, outgoing) = (self.context.discovery.clone(), Arc::clone(&self.outgoing));
        let reads_reports = self.features.contains(Features::REPORTS);
        self.open.spawn(async move {
            let report = discovery.lookup_report(&permit, &name, Duration::from_millis(deadline_ms)).await;
            outgoing.control(&match reads_reports {
                true => Control::LookupReported { request, report },
                false => Control::LookupResult { request, outcome: report.outcome },
            });
        });
    }

    fn search(&mut self, request: u32, question: String, wait_ms: u32) {
        if !self.has_room() {
            let outcome = Err(Refusal::Limit { limit: Limit::Lookups, allowed: MAX_OPEN as u64 });
            return self.outgoing.control(&Control::ServicesFound { request, outcome });
        }
        let (discovery, outgoing) = (self.context.discovery.clone(), Arc::clone(&self.outgoing));
        let (permit, wait) = (self.permit.clone(), Duration::from_millis(wait_ms.into()));
        self.open.spawn(async move {
            let outcome = discovery.search(&permit, &question, wait).await;
            outgoing.control(&Control::ServicesFound { request, outcome });
        });
    }

    fn watch(&mut self, request: u32, prefix: &str) {
        self.forget_ended();
        self.watches.retain(|_, watch| !watch.is_finished());
        let started = if self.watches.contains_key(&request) {
            Err(Refusal::Protocol("a watch number that is in use".to_owned()))
        } else if self.watches.len() >= MAX_WATCHES {
            Err(Refusal::Limit { limit: Limit::Watches, allowed: MAX_WATCHES as u64 })
        } else {
            self.context.discovery.watch(&self.permit, prefix)
        };
        match started {
            Ok(watch) => {
                let task = self.open.spawn(send_changes(watch, request, Arc::clone(&self.outgoing)));
                self.watches.insert(request, task);
            }
            Err(refusal) => {
                self.outgoing.control(&Control::WatchEnded { request, refusal: Some(self.context.counted(refusal)) });
            }
        }
    }

    fn watch_nodes(&mut self) {
        let Context { mesh, directory, config, draining, .. } = &*self.context;
        if std::mem::replace(&mut self.watches_nodes, true) {
            return;
        }
        let Some(mesh) = mesh else { return self.outgoing.control(&Control::Nodes(Vec::new())) };

        let mut list = directory.watch(mesh, config.node, draining);
        directory::send(&mut list, &self.outgoing);

        let outgoing = Arc::clone(&self.outgoing);
        self.open.spawn(async move { directory::send_changes(list, &outgoing).await });
    }

    fn forget_ended(&mut self) {
        while self.open.try_join_next().is_some() {}
    }

    /// Whether one more task may run.
    fn has_room(&mut self) -> bool {
        self.forget_ended();
        let room = self.open.len() < MAX_OPEN + MAX_WATCHES + usize::from(self.watches_nodes);
        if !room {
            self.context.metrics.limit_refused(Limit::Lookups).inc();
        }
        room
    }
}

impl Drop for Requests {
    fn drop(&mut self) {
        self.context.discovery.session_lost(self.owner.session);
    }
}

/// Sends the changes of a watch to the client. Ends the watch if the client falls too far behind.
async fn send_changes(mut watch: Watch, request: u32, outgoing: Arc<Outgoing>) {
    loop {
        watch.changed().await;
        while !outgoing.has_room() {
            tokio::time::sleep(FULL_RETRY).await;
        }
        for change in watch.take(CHANGES_PER_BATCH) {
            match change {
                Watched::Changed { name, instances } => {
                    outgoing.control(&Control::ServiceChanged { request, name: name.to_string(), instances });
                }
                Watched::Resync => {
                    let refusal =
                        Refusal::Unavailable("services changed faster than the watch was read: watch again".to_owned());
                    outgoing.control(&Control::WatchEnded { request, refusal: Some(refusal) });
                    return;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use sinew_wire::PeerId;

    use super::*;
    use crate::client::context::testing;

    #[tokio::test]
    async fn a_client_that_watches_and_stops_leaves_nothing_behind() {
        let (context, outgoing) = (testing::context(), Arc::default());
        let owner = Owner { session: 1, peer: PeerId::from_public_key([2; 32]), instance: 1 };
        let mut requests = Requests::new(&context, &outgoing, owner, &Permit::unrestricted(), Features::OURS);
        for request in 0..100 {
            for asked in [Control::WatchServices { request, prefix: "a".to_owned() }, Control::Unwatch { request }] {
                assert!(requests.handle(asked));
            }
            // The watch ends.
            tokio::task::yield_now().await;
        }
        assert!(requests.open.len() <= MAX_WATCHES, "{} tasks", requests.open.len());
    }
}
