//! Follows the realm's subscriptions, services and retained values, once for all links of the node.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, Once};
use std::time::Duration;

use parking_lot::Mutex;
use sinew_access::{Permit, Verb};
use sinew_pubsub::{FAR_SIDES_SETTLE, Listening, RetainedMark};
use sinew_services::find::{Watch, Watched};
use sinew_topic::{Pattern, Topic};
use sinew_uplink::{Filters, Wanted, origin};
use sinew_wire::PeerId;
use sinew_wire::retained::Record;
use tokio::sync::{Notify, OnceCell};
use tokio::time::{sleep, timeout};

use crate::context::Context;

/// Changes that come within this time cross together.
const PAUSE: Duration = Duration::from_millis(5);

/// How often changed retained values are looked for. That takes a search through all values.
const RETAINED_POLL: Duration = Duration::from_secs(1);

/// Beyond this many changed values that a session has not taken, it compares all.
pub(crate) const MAX_RETAINED: usize = 65_536;

/// How long a client's `settle` waits for the other realms.
const SETTLE_TIME: Duration = Duration::from_secs(4);

/// What may cross one link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Terms {
    /// The leaf's key.
    pub(crate) key: PeerId,
    pub(crate) inbound: Filters,
    pub(crate) outbound: Filters,
}

impl Terms {
    /// The part of `inbound` that the other realm may publish.
    pub(crate) fn permitted(&self, permit: &Permit) -> Filters {
        match permit.is_enforced() {
            true => self.inbound.within(permit.permissions().allowed(Verb::Publish).map(|(_, pattern)| pattern)),
            false => self.inbound.clone(),
        }
    }
}

/// What a session has yet to tell the other end.
#[derive(Debug)]
pub(crate) struct News {
    pub(crate) wanted: Wanted,
    /// The instances of the services that have changed.
    pub(crate) services: HashMap<Arc<str>, u32>,
    /// The topics whose retained value has changed. `None` stands for all.
    pub(crate) retained: Option<HashSet<Topic>>,
    pub(crate) above: Option<Vec<u64>>,
    /// Whether the link is up, and the other realm has yet to confirm what it was told.
    pub(crate) is_settling: bool,
    pub(crate) is_up: bool,
}

#[derive(Debug)]
pub(crate) struct Mailbox {
    pub(crate) terms: Terms,
    far_side: u64,
    pub(crate) news: Mutex<News>,
    pub(crate) changed: Notify,
}

impl Mailbox {
    fn set_listeners(&self, pattern: &Pattern, listeners: &[Listening]) {
        let wanted = &mut self.news.lock().wanted;
        if !wanted.concerns(pattern) {
            return;
        }
        let others = listeners.iter().filter(|listening| listening.far_side != self.far_side);
        let direct = others.clone().find(|listening| listening.group.is_none()).map(|listening| listening.every);
        let is_watched = others.clone().map(|listening| listening.is_watcher).min().unwrap_or(false);
        let mut groups: Vec<_> = others.filter_map(|listening| listening.group.clone()).collect();
        groups.dedup();
        wanted.set(pattern, direct, &groups);
        wanted.set_watched(pattern, is_watched);
        if wanted.is_changed() {
            self.changed.notify_one();
        }
    }

    fn tell(&self, change: impl FnOnce(&mut News)) {
        change(&mut self.news.lock());
        self.changed.notify_one();
    }

    fn is_settled(&self) -> bool {
        let news = self.news.lock();
        !news.is_up || !(news.is_settling || news.wanted.is_changed() || !news.services.is_empty())
    }
}

/// The limits on the realm's subscriptions and services bound its tables.
#[derive(Debug, Default)]
struct State {
    listeners: HashMap<Pattern, Vec<Listening>>,
    services: HashMap<Arc<str>, u32>,
    links: BTreeMap<u64, Arc<Mailbox>>,
}

impl State {
    fn tell_all(&self, link: &Mailbox) {
        self.listeners.iter().for_each(|(pattern, listeners)| link.set_listeners(pattern, listeners));
        let services = self.services.iter().filter(|(name, _)| link.terms.inbound.allows(name));
        link.tell(|news| news.services.extend(services.map(|(name, instances)| (Arc::clone(name), *instances))));
    }
}

/// Its tasks start with the first link, so that a node without links pays nothing.
#[derive(Debug)]
pub(crate) struct Board {
    pub(crate) context: Arc<Context>,
    state: Mutex<State>,
    watch: tokio::sync::Mutex<Option<Watch>>,
    wants_watch: Notify,
    started: Once,
    announced: OnceCell<()>,
}

impl Board {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        let (state, watch, wants_watch) = Default::default();
        Self { context, state, watch, wants_watch, started: Once::new(), announced: OnceCell::new() }
    }

    /// Call it before a link comes up. A client's `settle` waits only for the boards that its node knows of.
    pub(crate) async fn open(self: &Arc<Self>) {
        self.started.call_once(|| self.start());
        self.announced.get_or_init(|| self.context.settle()).await;
    }

    /// Adds a link that wants what `permitted` lets in. Call [`Board::leave`] when it ends.
    pub(crate) fn join(&self, far_side: u64, terms: Terms, permitted: &Filters) -> Arc<Mailbox> {
        self.read_listeners();
        let news = News {
            wanted: Wanted::new(permitted),
            services: HashMap::new(),
            retained: Some(HashSet::new()),
            above: None,
            is_settling: false,
            is_up: false,
        };
        let mailbox = Arc::new(Mailbox { terms, far_side, news: Mutex::new(news), changed: Notify::new() });
        let mut state = self.state.lock();
        state.tell_all(&mailbox);
        state.links.insert(far_side, Arc::clone(&mailbox));
        mailbox
    }

    /// Replaces what a link was `permitted` when it joined.
    pub(crate) fn permit(&self, mailbox: &Mailbox, permitted: &Filters) {
        let state = self.state.lock();
        mailbox.news.lock().wanted.set_filters(permitted);
        state.tell_all(mailbox);
    }

    pub(crate) fn leave(&self, mailbox: &Mailbox) {
        self.state.lock().links.remove(&mailbox.far_side);
    }

    fn start(self: &Arc<Self>) {
        let (this, pubsub) = (Arc::clone(self), &self.context.services.pubsub);
        let (attendance, mark) = (pubsub.attend(FAR_SIDES_SETTLE), pubsub.retained_mark());
        self.context.spawn(async move {
            let settling = attendance.answer(|| this.settle());
            tokio::join!(
                this.follow_listeners(),
                this.follow_services(),
                this.follow_retained(mark),
                this.follow_above(),
                settling
            );
        });
    }

    fn links(&self) -> Vec<Arc<Mailbox>> {
        self.state.lock().links.values().cloned().collect()
    }

    async fn follow_listeners(&self) {
        loop {
            self.context.services.pubsub.patterns_changed().await;
            self.read_listeners();
            sleep(PAUSE).await;
        }
    }

    fn read_listeners(&self) {
        let (pubsub, State { listeners, links, .. }) = (&self.context.services.pubsub, &mut *self.state.lock());
        let all = || pubsub.patterns().into_iter().chain(listeners.keys().cloned()).collect();
        for pattern in pubsub.changed_patterns().unwrap_or_else(all) {
            let now = pubsub.listening(&pattern);
            if listeners.get(&pattern).map_or(&[][..], Vec::as_slice) != now {
                links.values().for_each(|link| link.set_listeners(&pattern, &now));
                if now.is_empty() {
                    listeners.remove(&pattern)
                } else {
                    listeners.insert(pattern, now)
                };
            }
        }
    }

    async fn follow_services(&self) {
        loop {
            let mut watch = self.watch.lock().await;
            let Some(watch) = self.read_services(&mut watch) else {
                sleep(RETAINED_POLL).await;
                continue;
            };
            tokio::select! {
                () = watch.changed() => {}
                () = self.wants_watch.notified() => {}
            }
        }
    }

    /// Returns the watch, unless the node has too many.
    fn read_services<'a>(&self, watch: &'a mut Option<Watch>) -> Option<&'a mut Watch> {
        if watch.is_none() {
            *watch = self.context.services.discovery.watch(&Permit::unrestricted(), "").ok();
        }
        let (watch, State { services, links, .. }) = (watch.as_mut()?, &mut *self.state.lock());
        let mut changed = HashSet::new();
        for change in watch.take(usize::MAX) {
            match change {
                Watched::Changed { name, instances } => {
                    if instances == 0 {
                        services.remove(&name)
                    } else {
                        services.insert(Arc::clone(&name), instances)
                    };
                    changed.insert(name);
                }
                Watched::Resync => changed.extend(services.drain().map(|(name, _)| name)),
            }
        }
        for name in changed {
            let instances = services.get(&name).copied().unwrap_or(0);
            for link in links.values().filter(|link| link.terms.inbound.allows(&name)) {
                link.tell(|news| _ = news.services.insert(Arc::clone(&name), instances));
            }
        }
        Some(watch)
    }

    async fn follow_retained(&self, mut mark: RetainedMark) {
        let pubsub = &self.context.services.pubsub;
        loop {
            sleep(RETAINED_POLL).await;
            let since = std::mem::replace(&mut mark, pubsub.retained_mark());
            if since != mark {
                let (chunks, links) = (pubsub.retained_since(&since), self.links());
                let tell = move || chunks.for_each(|chunk| tell_retained(&chunk, &links));
                let _node_stops = tokio::task::spawn_blocking(tell).await;
            }
        }
    }

    async fn follow_above(&self) {
        let (mut members, mut standing, mut known) = (self.context.members(), self.context.standing.subscribe(), None);
        loop {
            let keys = self.context.keys_above();
            if known.replace(keys.clone()).is_some_and(|before| before != keys) {
                self.links().iter().for_each(|link| link.tell(|news| news.above = Some(keys.clone())));
            }
            tokio::select! {
                () = members.changed() => {}
                _ = standing.changed() => {}
            }
        }
    }

    /// Waits until the realms at the links that are up know this one's subscriptions and services.
    async fn settle(&self) {
        self.read_listeners();
        self.wants_watch.notify_one();
        let settled = async {
            self.read_services(&mut *self.watch.lock().await);
            let mut links = self.links();
            while let Some(link) = links.pop() {
                while !link.is_settled() {
                    sleep(PAUSE).await;
                }
            }
        };
        let _slow_link = timeout(SETTLE_TIME, settled).await;
    }
}

fn tell_retained(mut records: &[u8], links: &[Arc<Mailbox>]) {
    while let Ok(record) = Record::decode_trusted(&mut records) {
        let is_for = |link: &&Arc<Mailbox>| {
            link.terms.outbound.allows(record.topic)
                && !origin::came_by(link.terms.key, (record.publisher, record.instance))
        };
        for link in links.iter().filter(is_for) {
            link.tell(|news| {
                news.retained.take_if(|topics| topics.len() >= MAX_RETAINED);
                news.retained.iter_mut().for_each(|topics| topics.extend(Topic::parse(record.topic)));
            });
        }
    }
}
