//! An MQTT session while it has no connection: its will, its stored messages and its expiry.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use sinew_connection::sleep_until;
use sinew_core::session::Session;
use sinew_mqtt::saved::{Link, Malformed, Rank, Record};
use sinew_mqtt::{MqttCodec, MqttConfig};
use sinew_observe::wall_clock_ms;
use sinew_wire::Refusal;
use tokio::time::{timeout, timeout_at};

use super::fill::{Filler, Filling};
use super::key::Key;
use super::records::{Records, clock};
use super::saver::Saver;
use crate::context::Context;
use crate::session::{ClientSession, Taken, UnstoredWill};

/// The longest that a session waits for the results of its QoS 2 messages before it is saved or moves.
const RESULTS_TIMEOUT: Duration = Duration::from_millis(500);
/// A client that has lost its connection through a fault of the nodes has this long to return before its will is published.
const WILL_GRACE: Duration = Duration::from_secs(5);

/// All that belongs to a session. A resumed session moves to the task of its new connection.
///
/// A node has many of these, so its parts box the state that an idle client lacks.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) session: ClientSession,
    pub(super) codec: MqttCodec,
    pub(super) saver: Saver,
    /// Only for a persistent session.
    pub(super) filling: Option<Box<Filling>>,
    offline_since: Instant,
    /// The will is not published before this time.
    grace_until: Instant,
}

/// What an offline session has waited for.
#[derive(Debug, Clone, Copy)]
pub(super) enum Due {
    Will,
    End,
}

impl Client {
    pub(super) fn new(session: ClientSession, codec: MqttCodec, saver: Saver) -> Box<Self> {
        session.queue().serve_mqtt();
        let now = Instant::now();
        Box::new(Self { session, codec, saver, filling: None, offline_since: now, grace_until: now })
    }

    /// Starts the subscriptions of a saved session. Their messages stay queued until [`Self::restore`].
    ///
    /// Fails if the login is revoked or removed, or if a limit refuses one of the subscriptions.
    pub(super) fn resubscribe(
        context: &Arc<Context>,
        config: &MqttConfig,
        records: &Arc<Records>,
        key: &Key,
        record: &Record,
    ) -> Result<Box<Self>, Refusal> {
        let mut session = ClientSession::reopen(context, &key.client_id(), &record.status.login, key.login())?;
        session.queue().filter_wide_patterns();
        session.set_disconnected();

        // Only the codec knows the session's version.
        session.set_watcher(true);
        session.keep_denied(true);
        let mut codec = session.resubscribe(|session| MqttCodec::resubscribe(record, config, session, clock()))?;
        codec.track(records.process());
        session.set_watcher(codec.version() == sinew_mqtt::Version::V3);

        let saver = Saver::new(records, key.with_login(session.login()), record.status.clone());
        Ok(Self::new(session, codec, saver))
    }

    /// Takes over the will and the messages of a saved session.
    pub(super) fn restore(&mut self, record: &Record, filler: Option<&Arc<Filler>>) -> Result<(), Malformed> {
        let clock = clock();
        if record.is_persistent() {
            self.start_filling(filler);
        }
        self.codec.restore(record, clock)?;
        self.session.will_topic = self.codec.will_topic().map(Into::into);
        let status = &mut self.saver.status;
        *status = record.status.clone();
        if std::mem::take(&mut status.link) == Link::Connected {
            status.offline_ms = clock.unix_ms;
        }
        let away = Duration::from_millis(clock.unix_ms.saturating_sub(status.offline_ms));
        self.offline_since = clock.now.checked_sub(away).unwrap_or(clock.now);
        Ok(())
    }

    pub(super) fn start_filling(&mut self, filler: Option<&Arc<Filler>>) {
        if let Some(filler) = filler.filter(|_| self.filling.is_none()) {
            self.filling = Some(Filling::start(filler, &self.session, self.saver.key(), &mut self.codec));
        }
    }

    /// See [`Filling::tend`].
    pub(super) fn tend(&mut self, now: Instant) {
        self.filling.iter_mut().for_each(|filling| filling.tend(&mut self.codec, now));
    }

    /// Notes that the session's node has failed, or has stopped while other nodes went on.
    pub(super) fn set_recovered(&mut self) {
        self.codec.report_gap();
        self.saver.status.recovered_ms = wall_clock_ms();
        self.postpone_will();
    }

    pub(super) fn postpone_will(&mut self) {
        self.grace_until = Instant::now() + WILL_GRACE;
    }

    pub(super) fn is_will_postponed(&self) -> bool {
        Instant::now() < self.grace_until
    }

    /// `None` without a will, and while a refusal keeps the session from publishing it.
    pub(super) fn will_delay(&self) -> Option<Duration> {
        self.codec.will_delay().filter(|_| self.session.is_admitted())
    }

    pub(super) const fn is_recovered(&self) -> bool {
        self.saver.status.recovered_ms > 0
    }

    /// The key under the client's present login.
    pub(super) fn key(&self) -> Key {
        self.saver.key().with_login(self.session.login())
    }

    pub(super) fn rank(&self) -> Rank {
        self.saver.status.rank()
    }

    /// Notes that the client has connected or disconnected, and saves the session.
    pub(super) fn set_link(&mut self, link: Link) {
        let (status, clock) = (&mut self.saver.status, clock());
        // A node may notice the end of a connection long after the next one has begun.
        status.used_ms |= u64::from(link != Link::Connected);
        (status.link, status.offline_ms, status.recovered_ms) = (link, clock.unix_ms, 0);
        (self.offline_since, self.grace_until) = (clock.now, clock.now);
        self.save();
    }

    pub(super) fn save(&mut self) {
        self.saver.save(&self.codec);
    }

    /// Whether a later connection may resume the session.
    pub(super) fn is_persistent(&self) -> bool {
        !self.codec.session_expiry().is_zero() && !self.session.has_lost_login()
    }

    /// Publishes the will, if there is one. Returns it if it has yet to be stored.
    pub(super) fn publish_will(&mut self) -> Option<UnstoredWill> {
        if let Some(topic) = self.codec.will_topic()
            && self.session.permit().permissions().awaits_token()
        {
            tracing::info!(topic, "will dropped: its saved session lacks a claim that is now required");
            self.codec.discard_will();
        }

        let now = Instant::now();
        let mut unstored = None;
        self.codec.publish_will(|will| {
            let (seq, rest) = self.session.publish_will(will, now)?;
            unstored = rest;
            Ok(seq)
        });
        self.session.flush(now);
        unstored
    }

    /// Waits until the will is in the queues of its subscribers. Cancel safe.
    pub(super) async fn await_will(&mut self) {
        let _ended = self.store_while(|client| client.codec.is_will_pending()).await;
    }

    /// Takes the subscriptions and the messages of another copy of this session.
    pub(super) fn merge(&mut self, other: &mut Self) {
        let now = Instant::now();
        self.tend(now);
        other.tend(now);

        self.session.resubscribe(|session| self.codec.merge_subscriptions(&other.codec, session, now));
        other.codec.without_limits(|codec| drop(other.session.deliver_rest(codec)));
        self.codec.merge(&other.codec, &mut self.session, now);
    }

    /// Without these results, another node would publish the repetitions of QoS 2 messages. Cancel safe.
    pub(super) async fn await_results(&mut self) {
        if self.codec.awaits_results() {
            let _late = timeout(RESULTS_TIMEOUT, self.store_while(|client| client.codec.awaits_results())).await;
        }
    }

    /// Stores messages until the will is due, the session expires or the node ends it. Cancel safe.
    pub(super) async fn stay_offline(&mut self) -> Due {
        let stays = |client: &Self| !client.session.has_lost_login() && client.codec.needs_saving();
        while stays(self) {
            let delay = self.will_delay();
            let (at, due) = match delay {
                Some(delay) => (self.grace_until.max(self.offline_since + delay), Due::Will),
                None => (self.offline_since + self.codec.session_expiry(), Due::End),
            };

            match timeout_at(at.into(), self.store_while(|client| stays(client) && client.will_delay() == delay)).await
            {
                Ok(Ok(())) => {}
                Ok(Err(_ended)) => break,
                Err(_elapsed) => return due,
            }
        }
        Due::End
    }

    /// Passes the queue's items to the offline codec, which writes nothing.
    async fn store_while(&mut self, condition: impl Fn(&Self) -> bool) -> Result<(), Refusal> {
        loop {
            let now = Instant::now();
            self.session.advance(now);
            // A refused session gets no messages, so its position in the store must not advance.
            if !self.session.is_admitted() {
                self.codec.report_gap();
            }
            self.tend(now);
            self.session.deliver(&mut self.codec, &mut BytesMut::new(), now);
            self.filling.iter_mut().for_each(|filling| filling.count(&mut self.codec));
            self.saver.follow(&self.codec, now);
            if !condition(self) {
                return Ok(());
            }
            let deadline = self.session.deadline();
            tokio::select! {
                changed = self.session.changed() => changed?,
                () = sleep_until(deadline) => {}
            }
        }
    }

    /// Stores all that is queued, beyond the limits of an offline session. Returns which messages those were.
    pub(super) fn store_rest(&mut self) -> Vec<Taken> {
        self.tend(Instant::now());
        let mut taken = Vec::new();
        self.codec.without_limits(|codec| taken = self.session.deliver_rest(codec));
        self.save();
        taken
    }

    /// Ends the session, after its will.
    pub(super) async fn finish(mut self: Box<Self>) {
        self.codec.hand_over(true, &mut self.session);
        self.session.count_dropped(self.codec.stored() as u64);
        self.saver.remove();
        self.finish_session().await;
    }

    /// Ends the session in favour of another with its key.
    pub(super) async fn give_way(mut self: Box<Self>) {
        self.codec.hand_over(true, &mut self.session);

        // What a recovered session holds is a copy, or has been counted as missed by the nodes that published it.
        if !self.is_recovered() {
            self.session.count_dropped(self.codec.stored() as u64);
        }
        self.forget().await;
    }

    /// Removes a session that goes on elsewhere.
    pub(super) async fn forget(mut self: Box<Self>) {
        self.saver.remove();
        self.close().await;
    }

    /// Ends the session in this process, and leaves its record.
    pub(super) async fn close(mut self: Box<Self>) {
        self.session.discard_queued();
        self.finish_session().await;
    }

    async fn finish_session(self: Box<Self>) {
        // Boxed, because it is several times the size of a session, and each offline session's task would keep room for it.
        Box::pin(self.session.finish()).await;
    }
}
