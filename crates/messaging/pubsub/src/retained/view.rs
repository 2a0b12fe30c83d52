//! A client's view of the retained values that match a pattern.
//!
//! The view follows the node's tables and not the messages. So it shows no message that was not retained, and it sees
//! every removal. A value is read when it is sent, so a slow client gets only the newest one.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use hashbrown::HashSet;
use sinew_access::{Permit, Verb};
use sinew_core::Progress;
use sinew_topic::Pattern;
use sinew_wire::view::{MAX_PART, ViewEvent, ViewValue};
use sinew_wire::{Limit, Refusal};
use tokio::sync::watch;

use super::followers::Follower;
use super::value::Value;
use super::values::{Values, Walk};
use crate::access::tables;
use crate::hub::PubSub;

/// The most views on a node.
const MAX_VIEWS: usize = 10_000;

/// One call of [`RetainedView::take`] stops after this many steps, each of which is a topic or a part of a value.
const STEPS: usize = 64;

/// Reports the retained values that the client may receive: first the existing ones, then the changes.
#[derive(Debug)]
pub struct RetainedView {
    pubsub: PubSub,
    permit: Permit,
    follower: Arc<Follower>,
    tables: Vec<Values>,
    /// What is left of the first list.
    walks: Vec<Walk>,
    page: VecDeque<Value>,
    /// The value that is being sent, and how many bytes of its entry have been.
    sending: Option<(Value, usize)>,
    /// Whether the node has caught up with its realm.
    node: watch::Receiver<Progress>,
    /// Set while the node has caught up. That many changes are older, and the view is not complete without them.
    owed: Option<usize>,
    is_complete: bool,
    reads_arrays: bool,
    /// The topics whose values the client lacks, because JSON cannot hold them. The retained values bound their number.
    unreadable: HashSet<String>,
}

impl PubSub {
    /// Starts a view of retained values.
    ///
    /// # Errors
    /// The client may not subscribe to the pattern, or the node has too many views.
    pub fn retained_view(&self, permit: &Permit, pattern: &Pattern, now: Instant) -> Result<RetainedView, Refusal> {
        let hub = &self.0;
        if sinew_topic::is_internal(pattern.as_str()) {
            return Err(Refusal::Reserved);
        }
        permit.check_subscription(pattern, false)?;

        let mut spread = hub.spread.lock();
        if spread.progress.receiver_count() >= MAX_VIEWS {
            return Err(Refusal::Limit { limit: Limit::Watches, allowed: MAX_VIEWS as u64 });
        }
        let node = hub.watch_progress(&mut spread, now);
        drop(spread);

        let key = hub.next_key.fetch_add(1, Ordering::Relaxed);
        let follower = Arc::new(Follower::new(key, pattern.clone(), hub.shared.budget.try_reserve(0)));
        let tables: Vec<_> = hub.shards_of(pattern).iter().flat_map(tables).collect();
        tables.iter().for_each(|values| values.follow(&follower));

        Ok(RetainedView {
            pubsub: self.clone(),
            permit: permit.clone(),
            follower,
            walks: tables.iter().map(|values| values.walk_for(pattern)).collect(),
            tables,
            page: VecDeque::new(),
            sending: None,
            node,
            owed: None,
            is_complete: false,
            reads_arrays: false,
            unreadable: HashSet::new(),
        })
    }

    /// The number of open views of retained values.
    pub fn retained_views(&self) -> usize {
        self.0.spread.lock().progress.receiver_count()
    }
}

impl RetainedView {
    /// Whether the client gets arrays as they are. By default it gets JSON, and the view is incomplete while JSON cannot
    /// hold one of its values.
    #[must_use]
    pub const fn reading_arrays(mut self, on: bool) -> Self {
        self.reads_arrays = on;
        self
    }

    /// Waits until [`Self::take`] may have something new. Cancel safe.
    pub async fn changed(&mut self) {
        if self.is_listing() || self.sending.is_some() || self.follower.backlog() != Some(0) {
            return;
        }

        tokio::select! {
            () = self.follower.wake.notified() => {}
            _ = self.node.changed() => {}
        }
    }

    /// The next events, and the progress of the view once they are applied. `None` if the view has missed changes, and
    /// must be opened again.
    pub fn take(&mut self, now: Instant) -> Option<(Vec<ViewEvent>, Progress)> {
        let node = *self.node.borrow_and_update();
        let lacks_value = self.pubsub.0.persistence.lacking.concern(&self.follower.pattern);
        let node = if lacks_value { Progress::Incomplete } else { node };
        let backlog = self.follower.backlog()?;
        self.owed = (node == Progress::Complete).then(|| self.owed.unwrap_or(backlog));

        let mut events = Vec::new();
        self.read_page(now);
        for step in 0..STEPS {
            // The list and the changes take turns, so that neither starves the other.
            if self.sending.is_some() {
                self.send_part(&mut events);
            } else if step % 2 == 0 && !self.page.is_empty() {
                self.send_listed(now, &mut events);
            } else if let Some(topic) = self.follower.pop() {
                self.owed = self.owed.map(|owed| owed.saturating_sub(1));
                self.send_topic(&topic, now, &mut events);
            } else if !self.send_listed(now, &mut events) {
                break;
            }

            // Judged after each step, because a busy view may be in the middle of a value after the last one.
            self.is_complete |= self.has_caught_up();
        }

        self.is_complete = node == Progress::Complete && (self.is_complete || self.has_caught_up());
        let progress = match node {
            _ if self.is_listing() => Progress::Listing,
            _ if !self.unreadable.is_empty() => Progress::Incomplete,
            Progress::Complete if !self.is_complete => Progress::Waiting,
            node => node,
        };
        Some((events, progress))
    }

    fn is_listing(&self) -> bool {
        !self.walks.is_empty() || !self.page.is_empty()
    }

    fn has_caught_up(&self) -> bool {
        self.owed == Some(0) && self.sending.is_none() && !self.is_listing()
    }

    /// Reads at most one page, because a pattern that matches little may have to pass many values.
    fn read_page(&mut self, now: Instant) {
        let Some(walk) = self.walks.last_mut().filter(|_| self.page.is_empty()) else { return };

        let pattern = &self.follower.pattern;
        let is_due = |value: &Value| is_live(value, now) && pattern.matches(value.topic());
        self.page = walk.page(is_due).unwrap_or_default().into();
        self.walks.pop_if(|walk| walk.is_done());
    }

    fn send_listed(&mut self, now: Instant, events: &mut Vec<ViewEvent>) -> bool {
        let Some(listed) = self.page.pop_front() else { return false };
        self.send_topic(listed.topic(), now, events);
        true
    }

    fn send_topic(&mut self, topic: &str, now: Instant, events: &mut Vec<ViewEvent>) {
        if sinew_topic::is_inbox(topic) || !self.permit.may(Verb::Subscribe, topic) {
            return;
        }

        // Under the lock of the shard, because an update may move the topic from one table to the other.
        let hub = &self.pubsub.0;
        let state = hub.shards[hub.shard_index(topic)].state.lock();
        let local = state.retained.values.get(topic.as_bytes());
        let persistent = state.persistent.values.get(topic.as_bytes());
        drop(state);

        let time = persistent.as_ref().filter(|_| local.is_none()).map_or(0, |value| value.stamp().time);
        let topic = topic.to_owned();
        let live = local.or(persistent).filter(|value| is_live(value, now));
        let Some(value) = self.readable(&topic, live) else {
            return events.push(ViewEvent::Deleted { topic, time });
        };

        let record = value.record();
        events.push(ViewEvent::Value(ViewValue {
            topic,
            time,
            ttl_ms: value.time_left(now).map_or(0, |left| left.as_millis() as u64 + 1),
            publisher: record.publisher,
            instance: record.instance,
            seq: record.seq,
            len: record.entry.len() as u32,
        }));
        self.sending = Some((value, 0));
        self.send_part(events);
    }

    fn readable(&mut self, topic: &str, value: Option<Value>) -> Option<Value> {
        self.unreadable.remove(topic);
        let value = value?;
        if self.reads_arrays || !value.has_arrays() {
            return Some(value);
        }

        let json = value.to_json(self.pubsub.0.shared.json_payload());
        if json.is_none() {
            self.unreadable.insert(topic.to_owned());
        }
        json
    }

    fn send_part(&mut self, events: &mut Vec<ViewEvent>) {
        self.sending.take_if(|(value, sent)| {
            let entry = value.record().entry;
            let end = entry.len().min(*sent + MAX_PART);

            events.push(ViewEvent::Part(entry[*sent..end].to_vec()));
            *sent = end;
            end == entry.len()
        });
    }
}

impl Drop for RetainedView {
    fn drop(&mut self) {
        self.tables.iter().for_each(|values| values.unfollow(&self.follower));
    }
}

fn is_live(value: &Value, now: Instant) -> bool {
    !value.is_deletion() && !value.is_expired(now)
}
