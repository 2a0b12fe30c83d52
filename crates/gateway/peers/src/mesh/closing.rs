//! Delivers what is queued for other nodes, and leaves the realm.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use sinew_membership::Tag;
use sinew_pubsub::Remote;
use sinew_wire::PeerId;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::Mesh;
use crate::realm::config::LEAVE_TIME;
use crate::realm::driver::{Command, request};
use crate::realm::farewell::Gaps;

/// How often a drain checks whether everything is flushed.
const DRAIN_POLL: Duration = Duration::from_millis(10);

/// A link on which nothing was acknowledged for this long is not moving data. A dead link is replaced sooner.
const STALL: Duration = Duration::from_secs(5);

/// This share of the time is kept for telling the subscribers what they will not get.
const NOTICE_SHARE: u32 = 15;

/// The queues of the members at the beginning of a shutdown. They keep their counts even if their members go.
#[derive(Debug)]
pub struct Closing(Vec<Arc<Remote>>);

/// When each member has last acknowledged something.
#[derive(Default)]
struct Movement(HashMap<PeerId, (Option<u64>, Instant)>);

impl Movement {
    /// Whether a link to the node is being opened, or is moving data.
    fn is_promising(&mut self, remote: &Remote, now: Instant) -> bool {
        let progress = remote.progress();
        let (known, changed) = self.0.entry(remote.node()).or_insert((progress, now));
        if std::mem::replace(known, progress) != progress {
            *changed = now;
        }

        !remote.is_idle() && (progress.is_none() || now < *changed + STALL)
    }
}

impl Mesh {
    /// Waits up to `limit` until other nodes have acknowledged everything queued for them. Cancel safe.
    pub async fn flush(&self, limit: Duration) {
        let flushed = async {
            while self.context.members.list().iter().any(|member| member.is_busy()) {
                sleep(DRAIN_POLL).await;
            }
        };
        let _timed_out = timeout(limit, flushed).await;
    }

    /// Starts to count the messages that are lost during a shutdown, for [`Mesh::deliver`].
    pub fn begin_closing(&self) -> Closing {
        let remotes = self.pubsub.remotes();
        remotes.iter().for_each(|remote| remote.begin_closing());
        Closing(remotes)
    }

    /// [Flushes](Self::flush) for up to `usual`, and for up to `longest` while links are being opened or data is moving.
    /// Then it discards the rest and tells the subscribers. Returns the number of messages that may not have arrived,
    /// counted once for each node, and the number of retained values that may be lost.
    pub async fn deliver(&self, closing: Closing, usual: Duration, longest: Duration) -> (u64, u64) {
        let notice_time = longest / NOTICE_SHARE;
        self.flush_patiently(usual, longest - notice_time).await;

        // Once the queues are discarded, a lost copy cannot be told from an acknowledged one.
        let values = self.pubsub.retained_at_risk();
        if values > 0 {
            warn!(values, "the node stops with retained values that no other node has confirmed, so they may be lost");
        }

        let mut remotes = closing.0;
        for remote in self.begin_closing().0 {
            if !remotes.iter().any(|known| Arc::ptr_eq(known, &remote)) {
                remotes.push(remote);
            }
        }

        remotes.iter().for_each(Remote::discard_queue);
        let told = async {
            while remotes.iter().any(|remote| remote.progress().is_some() && !remote.is_idle()) {
                sleep(DRAIN_POLL).await;
            }
        };
        let _timed_out = timeout(notice_time, told).await;

        let mut discarded = 0;
        let mut gaps = Gaps::new();
        for remote in &remotes {
            let undelivered = remote.undelivered();
            discarded += undelivered.messages;
            undelivered.patterns.iter().for_each(|pattern| gaps.insert(remote.node(), pattern));
        }
        if let Some(gaps) = gaps.to_tag() {
            self.set_tag(Tag::Gaps, Some(gaps));
        }
        (discarded, values as u64)
    }

    async fn flush_patiently(&self, usual: Duration, longest: Duration) {
        let begun = Instant::now();
        let mut movement = Movement::default();

        loop {
            // The subscribers of messages that were published too early learn of their gap when the join ends.
            let must_join = self.pubsub.unheard_while_joining() > 0 && self.is_joining();
            let members = self.context.members.list();
            let is_busy = must_join || members.iter().any(|member| member.is_busy());

            let now = Instant::now();
            let promising = members.iter().filter(|member| movement.is_promising(&member.remote, now)).count();
            let limit = if must_join || promising > 0 { longest } else { usual.min(longest) };
            if !is_busy || now >= begun + limit {
                return;
            }
            sleep(DRAIN_POLL).await;
        }
    }

    /// Leaves the membership, and then closes the links with a goodbye. Cancel safe.
    pub async fn leave(&self) {
        if request(&self.commands, |done| Command::Leave { done }).await.is_some() {
            // The announcements are only queued so far.
            sleep(LEAVE_TIME).await;
        }
        self.context.pool.drain().await;
        self.stop().await;
    }

    /// Shuts down in order: [delivers](Self::deliver) for up to `limit`, and then [leaves](Self::leave).
    ///
    /// Call it after the node's own clients are gone. Cancel safe: a dropped drain can be started again.
    pub async fn drain(&self, limit: Duration) {
        self.deliver(self.begin_closing(), limit, limit).await;
        self.leave().await;
    }
}
