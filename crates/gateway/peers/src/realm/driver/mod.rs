//! The membership task. It owns the state machine, sends its messages over the overlay, and passes its events to
//! pub/sub, discovery and the pool.

mod crashes;
mod events;
mod pause;
mod publishing;
mod snapshots;

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hashbrown::{HashMap, HashSet};
use sinew_admission::message::OVERLAY_PREFIX;
use sinew_connection::sleep_until;
use sinew_join::{Absence, FirstMember};
use sinew_membership::knowledge::Requests;
use sinew_membership::{Membership, Output, Trait};
use sinew_overlay::{self as overlay, Purpose, RequestError};
use sinew_pubsub::{Overlooked, PubSub};
use sinew_services::find::LocalChanges;
use sinew_wire::PeerId;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tracing::{debug, info, warn};

use crate::node::accept;
use crate::realm::context::Context;
use crate::realm::ends::Ends;
use crate::realm::info::Settled;
use crate::realm::member::Member;
use crate::realm::{anchors, departed};

/// Local changes published in one go, so that a flood of them does not delay other members' messages.
const CHANGES: usize = 4_096;

/// Overlay events handled before the membership's outputs are processed.
const EVENTS: usize = 64;

/// A request from [`crate::Mesh`].
#[derive(Debug)]
pub(crate) enum Command {
    /// Wait up to `limit` until all members know what we published.
    Settle { limit: Duration, answer: oneshot::Sender<Settled> },
    /// The same, for some members.
    SettleAmong { members: Vec<PeerId>, limit: Duration, answer: oneshot::Sender<Settled> },
    /// The same, unless the news of this node may travel slowly. Then `answer` is dropped.
    SettleJoin { limit: Duration, answer: oneshot::Sender<Settled> },
    /// End the slow travel of that news, and settle if some of it may be under way. Otherwise `answer` is dropped.
    Hurry { limit: Duration, answer: oneshot::Sender<Settled> },
    /// Exchange records with a node that has just been admitted.
    Introduce(PeerId),
    /// Remove the members that the access list no longer admits, and stop expecting these of an earlier run.
    ApplyFilter { expelled: Vec<PeerId> },
    /// Stop missing these nodes, unless they are up.
    Forget { nodes: Vec<PeerId>, done: oneshot::Sender<()> },
    /// Leave the realm. Answered when the announcements are queued.
    Leave { done: oneshot::Sender<()> },
}

/// Derives the URLs of the client listeners from the overlay's multiaddresses.
pub type ClientAddresses = Box<dyn Fn(&[String]) -> Vec<String> + Send>;

/// Sends a command, and waits for its answer. `None` if the task has stopped, or has dropped the answer.
pub(crate) async fn request<T>(
    commands: &mpsc::Sender<Command>,
    command: impl FnOnce(oneshot::Sender<T>) -> Command,
) -> Option<T> {
    let (answer, answered) = oneshot::channel();
    commands.send(command(answer)).await.ok()?;
    answered.await.ok()
}

/// The peer, id and outcome of a request.
type Response = (PeerId, u64, Result<Bytes, RequestError>);

pub(crate) struct Driver {
    context: Arc<Context>,
    membership: Membership,
    pubsub: PubSub,
    changes: LocalChanges,
    /// Where our client listeners can be reached.
    data: ClientAddresses,
    /// The client addresses for which the record has no room.
    left_out: Vec<String>,
    /// The overlay's current addresses.
    mesh: Vec<String>,
    /// Failed members, which may only be unreachable. Bounded by the number that the membership remembers.
    away: HashMap<PeerId, Arc<Member>>,
    ends: Ends,
    /// The epochs of the members that were away when the last run ended, until they are told of their gap.
    untold: HashMap<PeerId, u64>,
    on_first_member: Option<FirstMember>,
    /// Whether members have come or gone since the knowledge was last reviewed.
    is_review_due: bool,
    absence: Absence,
    /// From a time at which this task has run, until it counts as paused. `None` while this node has no members.
    trusted: Option<Range<Instant>>,
    /// The beginning of a pause after which this node has not caught up yet.
    paused_since: Option<Instant>,
    /// Whether this node's record says that its link is thin.
    is_thin: bool,
    /// Gathered from one batch of the membership's events.
    overlooked: Overlooked,
    requests: JoinSet<Response>,
    settles: HashMap<u64, oneshot::Sender<Settled>>,
    next_settle: u64,
    last_snapshot: Instant,
    /// The suspects at that time.
    suspects: HashSet<PeerId>,
}

impl Driver {
    pub(crate) fn new(
        context: Arc<Context>,
        membership: Membership,
        (pubsub, changes): (PubSub, LocalChanges),
        data: ClientAddresses,
        on_first_member: FirstMember,
    ) -> Self {
        Self {
            mesh: context.overlay.listen_addresses(),
            untold: context.config.join.remembered.iter().filter_map(|one| Some((one.peer, one.lost_epoch?))).collect(),
            context,
            membership,
            pubsub,
            changes,
            data,
            left_out: Vec::new(),
            away: HashMap::new(),
            ends: Ends::default(),
            on_first_member: Some(on_first_member),
            is_review_due: true,
            absence: Absence::default(),
            trusted: None,
            paused_since: None,
            is_thin: false,
            overlooked: Overlooked::default(),
            requests: JoinSet::new(),
            settles: HashMap::new(),
            next_settle: 0,
            last_snapshot: Instant::now(),
            suspects: HashSet::new(),
        }
    }

    /// Runs until the mesh stops.
    pub(crate) async fn run(
        mut self,
        mut events: mpsc::Receiver<overlay::Event>,
        mut commands: mpsc::Receiver<Command>,
    ) {
        let pubsub = self.pubsub.clone();
        let stop = self.context.stop.clone();
        let mut own_tags = self.context.tags.subscribe();
        self.set_addresses();
        let mut overlay_ended = false;
        let mut beats = self.context.driver_pulse.beats();
        let mut anchor_reviews = sinew_observe::ticks(anchors::INTERVAL);
        let mut releases = sinew_observe::ticks(departed::interval(&self.context.config.membership));
        let mut turn = 0;
        loop {
            self.perform();
            self.snapshot();
            self.review_absence();
            self.review_pause();
            tokio::select! {
                () = stop.cancelled() => break,
                event = events.recv(), if !overlay_ended => match event {
                    Some(event) => {
                        self.take_event(event);
                        for _ in 1..EVENTS {
                            let Ok(event) = events.try_recv() else { break };
                            self.take_event(event);
                        }
                    }
                    None => {
                        warn!("the overlay has ended: membership messages of other nodes no longer arrive");
                        overlay_ended = true;
                    }
                },
                command = commands.recv() => match command {
                    Some(command) => self.command(command),
                    None => break,
                },
                () = pubsub.interest().changed() => self.take_interest(CHANGES),
                Ok(()) = own_tags.changed() => self.set_addresses(),
                () = self.changes.changed() => self.take_services(CHANGES),
                Some(response) = self.requests.join_next(), if !self.requests.is_empty() => {
                    if let Ok(response) = response {
                        self.take_response(response);
                    }
                }
                () = sleep_until(self.membership.next_deadline()) => self.membership.handle_timeout(Instant::now()),
                _ = anchor_reviews.tick() => {
                    for member in self.away.values().cloned().collect::<Vec<_>>() {
                        self.look_for_end_of(&member);
                    }
                    turn += 1;
                    for peer in anchors::review(&self.context, turn) {
                        self.membership.greet(peer, Instant::now());
                    }
                }
                _ = releases.tick() => departed::release(&self.context, &self.membership, &pubsub),
                () = beats.due() => beats.beat().await,
            }
            tokio::task::consume_budget().await;
        }
        self.trust(None);
        for member in self.context.members.list() {
            self.down(member.peer, None);
        }
        for peer in self.away.keys().copied().collect::<Vec<_>>() {
            self.forget(peer);
        }
    }

    fn take_event(&mut self, event: overlay::Event) {
        let now = Instant::now();

        // The first record that the others get must already say so, because they dial this node at once.
        let is_thin = self.context.overlay.is_link_thin();
        if std::mem::replace(&mut self.is_thin, is_thin) != is_thin {
            self.context.set_trait(Trait::Thin, is_thin);
            self.membership.set_link_thin(is_thin);
            self.set_addresses();

            for member in self.context.members.list().iter() {
                self.review_path(member.peer);
            }
        }

        if let overlay::Event::Message { from, .. } | overlay::Event::Request(overlay::Ask { from, .. }) = &event {
            self.context.note(|knowledge| knowledge.heard(from, now));
        }

        match event {
            overlay::Event::Connected { peer, direct } => {
                self.membership.set_connecting(peer, false);
                self.membership.introduce(peer, now);
                self.context.note(|knowledge| knowledge.connected(now));
                if self.absence.has_returned() {
                    self.pubsub.report_gap(|_| true);
                }
                self.context.members.mark_path(peer);
                debug!(peer = %peer.short(), direct, "the overlay has connected");
            }
            overlay::Event::Path { peer, direct } => {
                debug!(peer = %peer.short(), direct, "the overlay's path has changed");
                self.context.members.mark_path(peer);
            }
            // Only the membership decides whether a node has failed.
            overlay::Event::Disconnected { peer, .. } => self.membership.disconnected(peer),
            overlay::Event::Message { from, body } if body.starts_with(OVERLAY_PREFIX) => {
                self.context.config.access.receive(from, body.slice(OVERLAY_PREFIX.len()..));
            }
            overlay::Event::Message { from, body } => {
                self.absence.heard(self.context.config.membership.suspicion, now);
                if let Err(refused) = self.membership.handle_message(from, &body, now) {
                    self.context.counters.messages_refused.inc();
                    debug!(peer = %from.short(), %refused, "refused a message");
                }
            }
            overlay::Event::Request(ask) => {
                let answer = self.membership.handle_request(ask.from, &ask.body, now);
                // Apply the events first, because the answer may confirm them.
                self.perform();
                match answer {
                    Ok(answer) => ask.reply(answer.into()),
                    Err(refused) => {
                        self.context.counters.requests_refused.inc();
                        debug!(peer = %ask.from.short(), %refused, "refused a request");
                    }
                }
            }
            overlay::Event::Link(link) => {
                let context = Arc::clone(&self.context);
                self.context.tasks.spawn(accept::greet(context, link));
            }
            overlay::Event::ListenAddresses(addresses) => {
                self.mesh = addresses;
                self.set_addresses();
            }
        }
    }

    fn command(&mut self, command: Command) {
        let now = Instant::now();
        match command {
            Command::Settle { limit, answer } => self.settle(limit, answer),
            Command::SettleAmong { members, limit, answer } => {
                let token = self.open_settle(answer);
                self.membership.settle_among(token, members, limit, now);
            }
            Command::SettleJoin { limit, answer } => {
                self.take_changes();
                if !self.membership.is_paced(now) {
                    self.settle(limit, answer);
                }
            }
            Command::Hurry { limit, answer } => {
                if self.membership.hurry(now) {
                    self.settle(limit, answer);
                }
            }
            Command::Introduce(peer) if self.may_find_link_thin(peer) => self.context.overlay.dial(peer, &[]),
            Command::Introduce(peer) => self.membership.introduce(peer, now),
            Command::ApplyFilter { expelled } => {
                self.membership.apply_filter(now);
                self.perform();

                let access = self.context.config.access.shared().load();
                let missing: Vec<_> = self.context.knowledge().missing().map(|member| member.node).collect();
                let revoked = missing.into_iter().filter(|peer| access.is_revoked(*peer));
                for peer in expelled.into_iter().chain(revoked) {
                    if self.membership.member(&peer).is_none() {
                        self.remove(&peer);
                    }
                }
            }
            Command::Forget { nodes, done } => {
                self.stop_missing(&nodes, now);
                let _gave_up = done.send(());
            }
            Command::Leave { done } => {
                // The goodbye must carry the latest tags.
                self.set_addresses();
                self.membership.leave(now);
                self.perform();
                let _gave_up = done.send(());
            }
        }
    }

    fn settle(&mut self, limit: Duration, answer: oneshot::Sender<Settled>) {
        let token = self.open_settle(answer);
        self.membership.settle_within(token, limit, Instant::now());
    }

    /// Returns the token.
    fn open_settle(&mut self, answer: oneshot::Sender<Settled>) -> u64 {
        // The answer must cover every earlier subscription and service.
        self.take_changes();
        self.next_settle += 1;

        // Drop the requests that have timed out.
        self.settles.retain(|_, waiting| !waiting.is_closed());
        self.settles.insert(self.next_settle, answer);
        self.next_settle
    }

    /// Whether a connection to this peer may show that the link is thin, so that the record should wait for it.
    fn may_find_link_thin(&self, peer: PeerId) -> bool {
        self.context.members.len() == 0 && self.context.overlay.path(&peer).is_none()
    }

    fn take_response(&mut self, (from, id, answer): Response) {
        let outcome = match &answer {
            Ok(bytes) => {
                self.context.note(|knowledge| knowledge.heard(&from, Instant::now()));
                Ok(bytes.as_ref())
            }
            Err(error) => {
                debug!(peer = %from.short(), %error, "no answer to a request");
                Err(())
            }
        };
        if let Err(refused) = self.membership.handle_response(from, id, outcome, Instant::now()) {
            debug!(peer = %from.short(), %refused, "refused an answer");
        }
    }

    /// Executes the membership's outputs, without blocking.
    fn perform(&mut self) {
        // Update the epoch first: members that get a record with a new epoch refuse hellos with the old one.
        self.context.set_epoch(self.membership.record().info.epoch);
        self.context.overlay.set_neighbours(self.membership.neighbours());
        self.context.overlay.set_slowness(self.membership.slowness());

        while let Some(output) = self.membership.poll_output() {
            match output {
                Output::Send { to, message } => {
                    if let Err(error) = self.context.overlay.send(to, message) {
                        self.context.counters.messages_not_sent.inc();
                        debug!(peer = %to.short(), %error, "a message was not sent");
                    }
                }
                Output::Request { id, to, body } => {
                    let timeout = self.membership.time_left(id, Instant::now());
                    let asking = self.context.overlay.request(to, Purpose::Membership, body, timeout);
                    // Bounded: the membership limits its open requests.
                    self.requests.spawn(async move { (to, id, asking.await) });
                }
                Output::Event(event) => self.apply(event),
            }
        }

        for (peer, epoch) in &self.untold {
            if let Some(member) = self.context.members.get(peer).filter(|member| member.epoch == *epoch) {
                self.overlooked.include_last_run(&member.remote);
            }
        }
        std::mem::take(&mut self.overlooked).report(&self.pubsub);

        self.membership.take_late().for_each(|peer| self.context.overlay.note_late_answer(peer));
        for peer in self.membership.take_departed() {
            self.remove(&peer);
        }
        if self.is_review_due {
            self.review();
        }

        let held = |peer: &PeerId| self.membership.member(peer).map_or(0, sinew_membership::Member::version);
        let requests = Requests {
            is_learning: self.membership.is_learning(),
            is_asking: !self.requests.is_empty(),
            slowness: self.membership.slowness(),
        };
        let has_arrived = self.context.knowledge.send_if_modified(|knowledge| {
            let arrived = knowledge.applied(held, requests);
            arrived.iter().for_each(|peer| _ = self.untold.remove(peer));
            !arrived.is_empty()
        });
        if has_arrived {
            self.context.tell_lost_nodes(&self.pubsub, Instant::now());
        }
    }

    /// Lets the knowledge draw its conclusions, and passes them on to pub/sub and to the other members.
    fn review(&mut self) {
        self.is_review_due = false;
        let now = Instant::now();

        // A node that is cut off from a large realm must not turn to the DHT as soon as it returns.
        self.context.discovery.set_members(self.context.members.len() + self.away.len());

        let probes = self.membership.probes();
        let has_changed = self.context.knowledge.send_if_modified(|knowledge| knowledge.review(probes, now));

        let knowledge = self.context.knowledge();
        let (is_cut_off, lacks_half) = (knowledge.is_cut_off(), knowledge.lacks_half());
        let may_lack_values = knowledge.may_lack_values(now);
        drop(knowledge);

        self.context.tell_lost_nodes(&self.pubsub, now);
        self.pubsub.set_cut_off(may_lack_values);
        self.context.set_trait(Trait::CutOff, lacks_half);
        if is_cut_off {
            self.absence.note_cut_off(now);
        }
        if has_changed {
            self.context.conclusions.send_replace(());
        }
    }

    /// The node is no member any more, and is not missing either.
    fn remove(&mut self, peer: &PeerId) {
        self.context.learn(|knowledge| knowledge.left(peer));
        self.is_review_due = true;
    }

    /// Tells the subscribers if this node has been away. A node without others has missed nothing in a suspend.
    fn review_absence(&mut self) {
        let has_others = self.context.members.len() > 0 || !self.away.is_empty();
        let has_slept = self.absence.has_slept(self.context.config.membership.forget_down) && has_others;
        if has_slept {
            // If the others have declared this node down, it misses their messages until it has heard of that.
            self.absence.note_cut_off(Instant::now());
            self.begin_recheck(Instant::now());
        }

        let longest_silence = self.context.config.membership.suspicion;
        let was_declared_down =
            self.absence.was_declared_down(self.membership.verdicts(), longest_silence, Instant::now());

        if has_slept || was_declared_down {
            info!(has_slept, "this node was away from its realm, so its subscribers may have missed messages");
            self.pubsub.doubt_retained();
            self.pubsub.report_gap(|_| true);
        }
    }
}
