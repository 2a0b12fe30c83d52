//! Keeps the catalog current: from the leader if there is one, and otherwise from other members.

use std::collections::BTreeSet;
use std::future::pending;
use std::io::ErrorKind::WouldBlock;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use sinew_connection::clock;
use sinew_observe::Health;
use sinew_wire::PeerId;
use sinew_wire::stream::Rejection;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::contents::{Contents, Knowledge};
use super::fetch::{self, Source};
use super::file;
use super::handle::Catalog;
use super::review::Review;
use crate::error::LogError;
use crate::host;
use crate::serve::context::Context;

/// The pause after a failure grows with the time for which there has been no success.
const SHORTEST_RETRY: Duration = Duration::from_millis(10);
const LONGEST_RETRY: Duration = Duration::from_secs(2);

/// The least pause between two saves, and between two channels to the leader.
const PAUSE: Duration = Duration::from_millis(100);

/// Other members are asked only if the leader takes longer than this.
const PREFER_LEADER: Duration = Duration::from_millis(200);

/// How many members are asked at once, because any one of them may be behind, and how long each may take.
const INFORMANTS: usize = 8;
const ANSWER_TIME: Duration = Duration::from_secs(4);

struct Follower {
    context: Arc<Context>,
    catalog: Arc<Catalog>,
    /// A leader may have changed its streams.
    announced: Notify,
}

/// Call it once the log has started, which until then seems not to exist. Clients may publish when it has returned.
/// The future never ends.
pub(in crate::serve) fn start(context: Arc<Context>, health: Health) -> impl Future<Output = ()> {
    let catalog = Arc::clone(&context.router.executor.catalog);
    let mut review = Review::new(Arc::clone(&catalog), health);
    let follower = Follower { context, catalog, announced: Notify::new() };
    follower.read_replica();
    review.update();

    async move {
        tokio::join!(
            follower.follow_leader(),
            follower.follow_announcements(),
            follower.follow_members(),
            follower.keep_saved(),
            review.run(),
        );
    }
}

impl Follower {
    async fn follow_leader(&self) {
        let local = &self.context.local;
        let mut wanted = self.catalog.wanted.subscribe();
        let mut changes = local.topics_changed.subscribe();
        let mut failing_since = None;
        let mut remote = None;
        loop {
            let asked = *wanted.borrow_and_update();
            changes.mark_unchanged();
            let has_replica = local.has_replica();
            let refreshed = match has_replica {
                true => self.confirm_replica().await.map(|()| None),
                // The router waits for the first answer, so that one takes a channel of its own.
                false => self.ask_leader(remote, asked > 0 && self.catalog.has_streams()).await.map(Some),
            };

            remote = refreshed.clone().ok().flatten();
            self.catalog.tried.send_replace(asked);
            match &refreshed {
                Ok(_) => _ = self.catalog.served.send_replace(asked),
                Err(_) => self.lose_leader(),
            }

            let has_no_log = refreshed == Err(Rejection::NoLog);
            let has_failed = refreshed.is_err() && !has_no_log;
            failing_since = has_failed.then(|| failing_since.unwrap_or_else(clock::now));
            let retry = failing_since.map_or(Duration::ZERO, clock::since) / 8;
            let news = async {
                // A round may visit all rows, so a large catalog is read less often.
                let rows = self.catalog.state.borrow().contents.rows.len() as u64;
                if rows >= 100 {
                    sleep(Duration::from_micros(10 * rows)).await;
                }
                tokio::select! {
                    _ = changes.changed() => {}
                    () = local.log.found_elsewhere(), if has_no_log => {}
                    () = self.leader_changed(remote.filter(|_| asked > 0), rows), if !has_replica => {}
                    () = sleep(retry.clamp(SHORTEST_RETRY, LONGEST_RETRY)), if has_failed => {}
                }
            };
            tokio::select! {
                _ = wanted.changed() => {}
                () = news => {}
            }
            local.topics_learned.send_replace(());
        }
    }

    /// Waits until the leader's catalog may have changed. With its version, the leader itself tells.
    async fn leader_changed(&self, known: Option<(PeerId, u64)>, rows: u64) {
        let announced = async {
            sleep(PAUSE + Duration::from_millis(rows)).await;
            self.announced.notified().await;
        };
        let told = async {
            let Some((_, version)) = known else { return pending().await };
            while Source::Router(&self.context.router).version(Some(version)).await == Ok(version) {}
        };
        tokio::select! {
            () = announced => {}
            () = told => {}
        }
    }

    /// Returns whether this node leads, and so needs no confirmation.
    fn read_replica(&self) -> bool {
        let local = &self.context.local;
        let was_leading = local.is_leading();
        let contents = fetch::of_replica(local);
        let is_leading = was_leading && local.is_leading();
        if is_leading {
            self.confirm(contents, local.log.node());
        } else {
            let contents = if local.has_replica() { contents.unless_empty() } else { Contents::default() };
            self.catalog.edit(|state| state.contents.add(contents));
        }
        is_leading
    }

    /// Takes only the streams that have changed. Returns false if all have to be read.
    ///
    /// The replica was current when it was last read whole, and has only moved forward since. So it may remove streams.
    fn read_redefined(&self) -> bool {
        let local = &self.context.local;
        let leader = local.view.borrow().leader;
        let known = self.catalog.state.borrow();
        let mirrors_replica = known.mirrors_replica && known.leader == leader;
        drop(known);
        if !mirrors_replica {
            return false;
        }

        let state = local.state.read();
        let Some(names) = local.redefined_for_catalog.take() else {
            drop(state);
            self.catalog.edit(|state| state.mirrors_replica = false);
            return false;
        };
        let changed = names.iter().map(|name| (name.clone(), state.catalog_rows_of(name))).collect();
        drop(state);
        self.catalog.replace(changed);
        true
    }

    async fn confirm_replica(&self) -> Result<(), Rejection> {
        let local = &self.context.local;
        let is_mirrored = self.read_redefined();
        let is_leading = if is_mirrored { local.is_leading() } else { self.read_replica() };
        if is_leading {
            return Ok(());
        } else if local.view.borrow().leader.is_none() {
            return Err(LogError::no_leader().into());
        }

        local.log.read_index().await?;
        if self.read_redefined() {
            return Ok(());
        }

        let contents = fetch::of_replica(local);
        // A replica that restarts empties its state.
        let leader = local.view.borrow().leader.ok_or_else(LogError::no_leader)?;
        self.confirm(contents, leader);
        Ok(())
    }

    /// Returns the leader and the version of its catalog, which were `known` last time.
    async fn ask_leader(&self, known: Option<(PeerId, u64)>, stays: bool) -> Result<(PeerId, u64), Rejection> {
        let log = &self.context.local.log;
        if !log.is_elsewhere() {
            return Err(Rejection::NoLog);
        }

        // Each replica starts its versions at a random number, so one that is close is of the same leader.
        let mut source = Source::Router(&self.context.router);
        let leader = match known.filter(|_| stays) {
            Some((leader, version)) if source.version(None).await?.wrapping_sub(version) < 1 << 32 => leader,
            _ => log.leader().await?,
        };
        if leader == log.node() {
            return Err(LogError::NotLeader.into());
        } else if !stays {
            // The router would connect every node to the leader for good.
            source = Source::Channel(log.connect(leader).await?);
        }

        let (contents, version) = source.of_leader().await?;
        self.confirm(contents, leader);
        Ok((leader, version))
    }

    /// Takes the word of a current replica.
    fn confirm(&self, mut contents: Contents, leader: PeerId) {
        if contents.knowledge == Knowledge::Told {
            // The announcement of a newer stream may have overtaken the answer.
            contents.add_patterns(self.catalog.announced(Some(leader)));
        }
        self.catalog.edit(|state| {
            state.mirrors_replica = contents.knowledge == Knowledge::Own;
            state.contents = contents;
            state.leader = Some(leader);
        });
    }

    /// Without a leader, the announcements of the last one stand for its answer.
    fn lose_leader(&self) {
        let announced =
            Contents { patterns: self.catalog.announced(None), ..Contents::new(Knowledge::Told, Vec::new()) };
        self.catalog.edit(|state| {
            state.contents.add(announced.unless_empty());
            state.leader = None;
        });
    }

    /// Takes new patterns at once, because the leader may stop before it is asked.
    async fn follow_announcements(&self) {
        loop {
            self.context.pubsub.remote_blocking_changed().await;
            let leader = self.catalog.state.borrow().leader;
            if leader.is_none() || !self.context.local.has_replica() {
                let announced = self.catalog.announced(leader);
                self.catalog.edit(|state| state.contents.add_patterns(announced));
                self.announced.notify_one();
            }

            // Each round visits all patterns.
            let patterns = self.catalog.state.borrow().contents.patterns.len();
            sleep(Duration::from_micros(10 * patterns as u64)).await;
        }
    }

    async fn follow_members(&self) {
        let mut changes = self.catalog.state.subscribe();
        while changes.wait_for(|state| state.leader.is_none()).await.is_ok() {
            tokio::select! {
                () = async { _ = changes.wait_for(|state| state.leader.is_some()).await } => {}
                () = self.ask_members() => {}
            }
        }
    }

    /// Asks the members in turn, until enough of them have answered. Never returns.
    async fn ask_members(&self) {
        let log = &self.context.local.log;
        let mut answered = BTreeSet::new();
        let mut tried = BTreeSet::new();
        let mut pause = PREFER_LEADER;
        while answered.len() < INFORMANTS {
            log.found_elsewhere().await;
            sleep(pause).await;
            pause = LONGEST_RETRY.min(pause * 2);

            let mut members = log.informants();
            members.retain(|node| !answered.contains(node));
            if members.iter().all(|node| tried.contains(node)) {
                tried.clear();
            }
            let members: Vec<_> = members.into_iter().filter(|node| tried.insert(*node)).take(INFORMANTS).collect();

            // The answers count together, or the quickest would end the doubt.
            let answers = join_all(members.iter().map(|node| timeout(ANSWER_TIME, fetch::of_member(log, *node)))).await;
            self.catalog.edit(|state| {
                for (node, answer) in members.into_iter().zip(answers) {
                    let Ok(Ok(contents)) = answer else { continue };
                    answered.extend(contents.knowledge.has_streams().then_some(node));
                    state.contents.add(contents);
                }
            });
        }
        pending().await
    }

    async fn keep_saved(&self) {
        let log = &self.context.local.log;
        let realm = &log.config().realm;
        let Some(path) = file::path(log.config()) else { return };
        let is_users = log.config().data_dir.is_none();
        let mut saved = file::load(&path, realm).map(|contents| file::encode(&contents, realm));
        let mut changes = self.catalog.state.subscribe();
        let mut has_failed = false;
        loop {
            let (encoded, has_streams) = {
                let (state, nothing) = (changes.borrow_and_update(), Contents::default());
                let has_streams = state.contents.knowledge.has_streams();
                // A store may be created while the user's programs do not run.
                let contents = if is_users && !has_streams { &nothing } else { &state.contents };
                (file::encode(contents, realm), has_streams)
            };
            let is_needless = saved.is_none() && !has_streams && (is_users || !log.realm().is_told_to_join());
            if is_needless || saved.as_ref() == Some(&encoded) {
                let _never_closed = changes.changed().await;
                continue;
            }

            let path = path.clone();
            let Ok(result) = host::blocking(move || file::save(&path, is_users, &encoded).map(|()| encoded)).await
            else {
                return;
            };
            if !has_failed && let Some(error) = result.as_ref().err().filter(|error| error.kind() != WouldBlock) {
                tracing::warn!(%error, "cannot save the stored topics");
            }
            has_failed = result.is_err();
            saved = result.ok().or(saved);
            sleep(if has_failed { LONGEST_RETRY } else { PAUSE }).await;
        }
    }
}
