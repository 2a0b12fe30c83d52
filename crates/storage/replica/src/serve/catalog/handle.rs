//! The catalog, as the rest of the node and other members use it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use sinew_pubsub::{Acknowledge, Leader, PubSub, StoredTopics};
use sinew_topic::Pattern;
use sinew_wire::stream::{CatalogPage, CatalogRow, PAGE_BYTES, Response};
use sinew_wire::{MAX_TOPIC, PeerId, codec};
use tokio::sync::watch;

use super::contents::{Contents, Knowledge, Patterns, Rows, acknowledge};
use super::file;
use super::presence::{Doubt, Opinion};
use crate::network::{Peer, Tag};
use crate::serve::errand::Answer;
use crate::serve::local::Local;

const PAGE_PATTERNS: usize = PAGE_BYTES / MAX_TOPIC;

/// A reader that is more changes behind than this reads all streams again.
const MAX_RECENT: usize = 1_024;

/// One version of the catalog's rows.
#[derive(Debug)]
pub struct CatalogUpdate {
    /// See [`Catalog::version`].
    pub version: u64,
    /// The rows of each stream, by its name. The stream's own row is the first. Drop them soon, or the next change has
    /// to copy them.
    pub rows: Arc<BTreeMap<String, Vec<CatalogRow>>>,
    /// The streams that were created, changed or removed since the reader's version. `None` stands for all.
    pub changed: Option<Vec<String>>,
}

/// The realm's streams, as far as this node knows them.
#[derive(Debug)]
pub struct Catalog {
    pub(super) local: Arc<Local>,
    pubsub: PubSub,
    pub(super) state: watch::Sender<State>,
    /// Counts the calls of [`Catalog::sync`].
    pub(super) wanted: watch::Sender<u64>,
    /// The last of those that was tried, and the last that was served.
    pub(super) tried: watch::Sender<u64>,
    pub(super) served: watch::Sender<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct State {
    pub(super) contents: Contents,
    /// The leader that has confirmed the contents, until it fails to answer.
    pub(super) leader: Option<PeerId>,
    /// While this is set, any topic may be stored.
    pub(super) doubt: Option<Doubt>,
    /// Whether all addresses to join had answered when the doubt was last reviewed.
    pub(super) has_met_all: bool,
    /// The contents are exactly what the local replica had when its redefined streams were last taken.
    pub(super) mirrors_replica: bool,
    /// Changes with the rows.
    version: u64,
    /// The streams that have changed after the version `recent_since`, each with the version of its change.
    recent: VecDeque<(u64, String)>,
    recent_since: u64,
}

impl Catalog {
    /// Starts with the saved copy.
    pub(in crate::serve) fn load(local: Arc<Local>, pubsub: PubSub) -> Self {
        let config = local.log.config();
        let saved = file::path(config).and_then(|path| file::load(&path, &config.realm));
        // Earlier releases saved nothing in a realm without streams.
        let unsaved = if config.remembers_members { Knowledge::NoStore } else { Knowledge::Unknown };
        let contents = saved.unwrap_or_else(|| Contents::new(unsaved, Vec::new()));

        let catalog = Self {
            local,
            pubsub,
            state: watch::Sender::default(),
            wanted: watch::Sender::default(),
            tried: watch::Sender::default(),
            served: watch::Sender::default(),
        };
        catalog.edit(|state| state.contents = contents);
        catalog
    }

    /// A number that rises when the rows change. It is 0 until there are any.
    pub fn version(&self) -> u64 {
        self.state.borrow().version
    }

    /// Waits for rows of another version than `known`, and returns them. Cancel safe.
    pub async fn rows_after(&self, known: u64) -> CatalogUpdate {
        let _never_closed = self.state.subscribe().wait_for(|state| state.version != known).await.is_ok();
        let state = self.state.borrow();
        let recent = state.recent.iter().rev().take_while(|(version, _)| *version > known);
        let is_recent = (state.recent_since..state.version).contains(&known);
        let changed = is_recent.then(|| recent.map(|(_, name)| name.clone()).collect());
        CatalogUpdate { version: state.version, rows: Arc::clone(&state.contents.rows), changed }
    }

    /// Waits until the catalog has all changes that are done by now, which needs a leader. Cancel safe.
    ///
    /// From the first call on, a node without a replica follows every change, and not only those of topics.
    pub async fn sync(&self) {
        self.ask_and_await(&self.served).await;
    }

    /// Like [`Catalog::sync`], but it also returns after one failure.
    pub async fn try_sync(&self) {
        self.ask_and_await(&self.tried).await;
    }

    async fn ask_and_await(&self, progress: &watch::Sender<u64>) {
        self.wanted.send_modify(|wanted| *wanted += 1);
        let number = *self.wanted.borrow();
        let _never_closed = progress.subscribe().wait_for(|reached| *reached >= number).await.is_ok();
    }

    /// Whether the node holds all acknowledgements, because it does not know the stored topics.
    pub fn is_in_doubt(&self) -> bool {
        self.state.borrow().doubt.is_some()
    }

    /// Waits until it is not in doubt. Cancel safe.
    pub async fn known(&self) {
        let _never_closed = self.state.subscribe().wait_for(|state| state.doubt.is_none()).await.is_ok();
    }

    pub(super) fn has_streams(&self) -> bool {
        self.state.borrow().contents.knowledge.has_streams()
    }

    /// Waits until a replica or a member has named the streams, even if there are none. Cancel safe.
    pub(in crate::serve) async fn streams_named(&self) {
        let mut state = self.state.subscribe();
        let _never_closed = state.wait_for(|state| state.contents.knowledge.has_streams()).await.is_ok();
    }

    /// Whether a store may be on a node that this one has yet to meet. Other doubts last until the first stream is
    /// created, which begins with learning that there is none.
    pub(in crate::serve) fn awaits_members(&self) -> bool {
        let state = self.state.borrow();
        state.doubt.is_some() && !state.has_met_all
    }

    /// Whether this node knows of a stored topic.
    pub fn has_patterns(&self) -> bool {
        !self.state.borrow().contents.patterns.is_empty()
    }

    /// Whether there is or may be a store, even if no replica is known.
    pub(in crate::serve) fn has_store(&self) -> bool {
        self.has_patterns() || self.is_in_doubt() || !self.announced(None).is_empty()
    }

    /// Whether this node last found that the realm stores no topic, or has the operator's word for it. Unlike a request
    /// to the store, this needs no other node.
    pub fn stores_nothing(&self) -> bool {
        let has_learned = self.state.borrow().contents.knowledge != Knowledge::Unknown;
        let is_told = self.local.log.config().expected == Some(false);
        (has_learned || is_told) && !self.has_store()
    }

    /// Whether a member has yet to say that it knows no store. One that starts is a member before it shows its replica.
    pub fn member_may_have_store(&self) -> bool {
        self.opinions().iter().any(|(_, opinion)| matches!(opinion, None | Some(Opinion::Undecided)))
    }

    /// What the members that are up say.
    pub(super) fn opinions(&self) -> Vec<(Peer, Option<Opinion>)> {
        let Some(network) = self.local.log.network() else { return Vec::new() };

        let tags: BTreeMap<_, _> =
            network.tagged(Tag::Catalog).into_iter().map(|(peer, tag)| (peer.node, tag)).collect();
        let opinion_of = |node| tags.get(&node).and_then(|tag| Opinion::from_tag(tag));
        let members = network.peers().into_iter().filter(|peer| peer.up);
        members.map(|peer| (opinion_of(peer.node), peer)).map(|(opinion, peer)| (peer, opinion)).collect()
    }

    /// The patterns that leaders have marked. If one fails just after creating a stream, nothing else shows that.
    pub(super) fn announced(&self, leader: Option<PeerId>) -> Patterns {
        let marked = self.pubsub.marked_patterns(leader).into_iter();
        marked.map(|(pattern, acknowledge)| (pattern.to_string(), acknowledge == Acknowledge::AtOnce)).collect()
    }

    /// For another node: the first patterns that sort after this one. An empty page is the last.
    pub(in crate::serve) fn page_of_patterns(&self, after: &str) -> Answer {
        let leader = self.state.borrow().leader;
        let announced = self.announced(leader);
        let state = self.state.borrow();
        if !state.contents.knowledge.has_streams() {
            return Response::unavailable("this node does not know the streams").into();
        }

        let rest = (Bound::Excluded(after), Bound::Unbounded);
        let mut page = Patterns::new();
        for patterns in [&announced, &state.contents.patterns] {
            let first = patterns.range::<str, _>(rest).take(PAGE_PATTERNS);
            page.extend(first.map(|(pattern, no_ack)| (pattern.clone(), *no_ack)));
        }

        let page: Patterns = page.into_iter().take(PAGE_PATTERNS).collect();
        Answer::new(Response::Done, codec::encode(&page).into())
    }

    /// For another node: the rows from `offset` on.
    pub(in crate::serve) fn page_of_rows(&self, offset: u64) -> Answer {
        let state = self.state.borrow();
        let mut rows = state.contents.lasting_rows().skip(offset as usize).peekable();
        let mut page = CatalogPage { version: state.version, ..CatalogPage::default() };
        let mut bytes = 0;
        while let Some(row) = rows.next_if(|_| bytes <= PAGE_BYTES) {
            bytes += codec::encode(row).len();
            page.rows.push(row.clone());
        }

        page.has_more = rows.peek().is_some();
        Response::Catalog(page).into()
    }

    /// Replaces the rows of some streams, without looking at the others. Only the task that calls `edit` may call it.
    pub(super) fn replace(&self, mut changed: Rows) {
        let old = self.state.borrow();
        changed.retain(|name, rows| old.contents.rows.get(name).map(Vec::as_slice).unwrap_or_default() != &rows[..]);
        drop(old);
        if changed.is_empty() {
            return;
        }

        self.state.send_modify(|state| {
            state.version += 1;
            let version = state.version;
            state.recent.extend(changed.keys().map(|name| (version, name.clone())));
            let excess = state.recent.len().saturating_sub(MAX_RECENT);
            if let Some((forgotten, _)) = state.recent.drain(..excess).next_back() {
                state.recent_since = forgotten;
            }

            let (former, new) = state.contents.replace(changed);
            if former != new {
                self.pubsub.change_stored_topics(parsed(&former), parsed(&new));
                self.local.metrics.patterns.store(state.contents.patterns.len() as u64, Ordering::Relaxed);
            }
        });
        self.local.topics_learned.send_replace(());
    }

    /// Only one task may call it. It visits all streams.
    pub(super) fn edit(&self, change: impl FnOnce(&mut State)) {
        let mut new = self.state.borrow().clone();
        new.mirrors_replica = false;
        change(&mut new);
        new.doubt.take_if(|_| new.contents.knowledge.has_streams());

        let old = self.state.borrow();
        if new == *old {
            return;
        }
        if new.contents.rows != old.contents.rows {
            new.version += 1;
            new.recent.clear();
            new.recent_since = new.version;
        }
        let keeps_routes = new.contents.patterns == old.contents.patterns
            && new.leader == old.leader
            && new.doubt.is_some() == old.doubt.is_some();
        drop(old);

        if !keeps_routes {
            self.pubsub.set_stored_topics(self.stored_topics(&new));
            self.local.metrics.patterns.store(new.contents.patterns.len() as u64, Ordering::Relaxed);
        }
        self.state.send_replace(new);
        self.local.topics_learned.send_replace(());
    }

    fn stored_topics(&self, state: &State) -> StoredTopics {
        let leader = match state.leader {
            Some(_) => Leader::Current,
            None => Leader::Unknown,
        };
        StoredTopics::new(parsed(&state.contents.patterns), leader, state.doubt.is_some())
    }
}

fn parsed(patterns: &Patterns) -> impl Iterator<Item = (Pattern, Acknowledge)> {
    patterns.iter().filter_map(|(pattern, no_ack)| Some((Pattern::parse(pattern).ok()?, acknowledge(*no_ack))))
}
