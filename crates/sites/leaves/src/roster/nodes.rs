//! Keeps a node's roster current, and exchanges it with the other nodes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sinew_admission::AccessControl;
use sinew_observe::wall_clock_ms;
use sinew_peers::{AskError, Effort, Exchange, Subject, Tag, Tagged};
use sinew_uplink::State;
use sinew_wire::PeerId;
use sinew_wire::stream::CopyHealth;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use super::book::{Book, LinkRow, Record};
use super::file;
use super::presence::{Presence, View, tag_of, view_of};
use crate::context::Context;
use crate::status::LinkStatus;

const SUBJECT: Subject = Subject { channel: "roster", step: Duration::from_secs(10), max_answering: 64 };
const MAX_ANSWER_BYTES: usize = 256 << 20;

/// The questions.
const LEAVES: &[u8] = b"leaves";
const UPLINK: &[u8] = b"uplink";
const VIEW: &[u8] = b"view";

/// A reader waits 2 s for the news of its copy.
const UPLINK_EFFORT: Effort = Effort { attempts: 2, deadline: Duration::from_secs(1) };
const LEAVES_EFFORT: Effort = Effort { attempts: 2, deadline: Duration::from_secs(3) };

/// How often the links are looked at. Each leaf adds a millisecond.
const PAUSE: Duration = Duration::from_secs(1);

/// How often a node with leaves asks the others, and saves times and backlogs.
const REFRESH: Duration = Duration::from_secs(60);

#[derive(Default, Serialize, Deserialize)]
struct Report {
    sessions: Vec<LinkRow>,
    leaves: BTreeMap<String, Record>,
    view: View,
    /// That of the view.
    tag: Option<String>,
}

pub(crate) struct RosterParts {
    pub(crate) context: Arc<Context>,
    pub(crate) access: AccessControl,
    /// This node's name.
    pub(crate) node: String,
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) uplink: Box<dyn Fn() -> Option<LinkStatus> + Send + Sync>,
    pub(crate) leaves: Box<dyn Fn() -> Vec<LinkStatus> + Send + Sync>,
    /// The last status of each session that has ended.
    pub(crate) ended: Mutex<mpsc::Receiver<LinkStatus>>,
}

pub(crate) struct Roster {
    parts: RosterParts,
    book: Mutex<Book>,
    presence: Mutex<Presence>,
    /// Held during a save.
    path: Mutex<Option<PathBuf>>,
    /// The holder's last answer, which all readers of this node share.
    holder: tokio::sync::Mutex<Option<(Instant, Option<LinkRow>)>>,
}

impl std::fmt::Debug for Roster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Roster").finish_non_exhaustive()
    }
}

impl Roster {
    pub(crate) fn start(parts: RosterParts) -> Arc<Self> {
        let context = Arc::clone(&parts.context);
        let path = parts.data_dir.as_ref().map(|directory| directory.join(file::NAME));
        let book = path.as_deref().map(file::load).unwrap_or_default();
        let this = Arc::new(Self {
            parts,
            book: book.into(),
            presence: Mutex::default(),
            path: path.into(),
            holder: Default::default(),
        });

        if let Some(mesh) = &context.services.mesh {
            let roster = Arc::downgrade(&this);
            mesh.answer(SUBJECT, move |exchange| {
                let roster = roster.upgrade();
                async move { roster.ok_or_else(|| AskError::unusable("the node stops"))?.answer(exchange).await }
            });
        }
        context.spawn(Arc::clone(&this).follow());
        this
    }

    async fn follow(self: Arc<Self>) {
        let mut refreshed = None::<Instant>;
        let mut tag = None::<String>;
        loop {
            let sessions = self.sessions();
            let has_sessions = sessions.iter().any(|row| !row.is_uplink());

            let view = self.view(&sessions);
            // Otherwise all nodes of a large realm would ask each other.
            let has_had_leaves = tag.is_some() || self.book.lock().has_leaves_of(&self.parts.node);
            let new_tag = has_had_leaves.then(|| tag_of(&view));
            if tag != new_tag {
                tag = new_tag;
                self.parts.context.services.mesh.iter().for_each(|mesh| mesh.set_tag(Tag::Roster, tag.clone()));
            }
            self.publish(view).await;

            let is_due = self.len() > 0 && refreshed.is_none_or(|at| at.elapsed() >= REFRESH);
            if is_due {
                refreshed = Some(Instant::now());
                self.gather().await;
            }

            self.save(is_due && has_sessions).await;
            tokio::time::sleep(PAUSE + Duration::from_millis(self.len() as u64)).await;
        }
    }

    fn view(&self, sessions: &[LinkRow]) -> View {
        view_of(self.book.lock().leaves.keys(), sessions)
    }

    /// The other nodes that have had leaves.
    fn others(&self) -> Vec<Tagged> {
        self.parts.context.services.mesh.as_ref().map(|mesh| mesh.tagged(Tag::Roster)).unwrap_or_default()
    }

    /// Tells this node's clients which leaves are up, after asking the nodes at which that has changed.
    async fn publish(&self, own: View) {
        let nodes = self.others();
        let changed = nodes.iter().filter(|node| self.presence.lock().lacks(node));
        let asked: Vec<_> = changed.map(|node| self.learn_view(node)).collect();
        join_all(asked).await;

        self.presence.lock().publish(own, &nodes, &self.parts.context.services.pubsub);
    }

    async fn learn_view(&self, node: &Tagged) {
        let Some(report) = self.ask(node.peer, VIEW, LEAVES_EFFORT).await else { return };

        let has_strangers = report.view.keys().any(|name| !self.book.lock().leaves.contains_key(name));
        // The answer may be later than the tag, which may then stay as it is.
        self.presence.lock().note(node.peer, report.tag.unwrap_or_default(), report.view);

        // A leaf must still be known as down when its node has been replaced.
        if has_strangers && let Some(report) = self.ask(node.peer, LEAVES, LEAVES_EFFORT).await {
            self.book.lock().merge(report.leaves, wall_clock_ms());
            self.tidy();
        }
    }

    /// The leaves of the realm, and whether each is up.
    pub(crate) fn presence(&self) -> Vec<(String, bool)> {
        self.presence.lock().leaves()
    }

    fn tidy(&self) {
        let access = self.parts.access.shared().load();
        self.book.lock().tidy(|leaf| leaf.key.parse().is_ok_and(|key| access.is_client_revoked(key, &leaf.name)));
    }

    /// The number of leaves.
    pub(crate) fn len(&self) -> usize {
        self.book.lock().leaves.len()
    }

    /// Saves what the drain has changed.
    pub(crate) async fn close(self: &Arc<Self>) {
        self.sessions();
        self.save(self.len() > 0).await;
    }

    async fn save(self: &Arc<Self>, even_without_news: bool) {
        let has_news = std::mem::take(&mut self.book.lock().has_news);
        if !has_news && !even_without_news {
            return;
        }

        let this = Arc::clone(self);
        let write = move || {
            let path = this.path.lock();
            let Some(path) = path.as_deref() else { return };
            let book = this.book.lock().clone();
            if let Err(error) = file::save(path, book) {
                tracing::warn!(path = %path.display(), %error, "the roster of leaves could not be saved");
            }
        };
        let _node_stops = spawn_blocking(write).await;
    }

    fn noted(&self, link: LinkStatus) -> LinkRow {
        let now_ms = wall_clock_ms();
        let mut row = LinkRow::new(link, &self.parts.node, now_ms);
        self.book.lock().note(&mut row, now_ms);
        row
    }

    fn uplink(&self) -> Option<LinkRow> {
        (self.parts.uplink)().map(|link| self.noted(link))
    }

    /// This node's uplink, and then its sessions with leaves by name.
    pub(crate) fn sessions(&self) -> Vec<LinkRow> {
        let mut ended = self.parts.ended.lock();
        let mut leaves = (self.parts.leaves)();
        while let Ok(link) = ended.try_recv() {
            self.noted(link);
        }

        leaves.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        self.uplink().into_iter().chain(leaves.into_iter().map(|link| self.noted(link))).collect()
    }

    /// [`Self::sessions`], and the other leaves that have had a loss.
    pub(crate) fn with_losses(&self) -> Vec<LinkRow> {
        let mut rows = self.sessions();
        rows.extend(self.book.lock().absent(&rows, true, wall_clock_ms()));
        rows
    }

    /// This node's uplink, and then all leaves of the realm by name.
    pub(crate) async fn all(&self) -> Vec<LinkRow> {
        let mut rows = self.sessions();
        rows.extend(self.gather().await);
        rows.extend(self.book.lock().absent(&rows, false, wall_clock_ms()));
        rows.sort_by(|a, b| (&a.to, &a.name).cmp(&(&b.to, &b.name)));
        rows
    }

    /// Merges the other nodes' records, and returns their sessions.
    async fn gather(&self) -> Vec<LinkRow> {
        let nodes = self.others();
        let asked: Vec<_> =
            nodes.iter().filter(|node| node.up).map(|node| self.ask(node.peer, LEAVES, LEAVES_EFFORT)).collect();
        let reports = join_all(asked).await;

        let mut sessions = Vec::new();
        for report in reports.into_iter().flatten() {
            self.book.lock().merge(report.leaves, wall_clock_ms());
            sessions.extend(report.sessions.into_iter().filter(|row| !row.is_uplink()));
        }
        self.tidy();
        sessions
    }

    /// `None` if the node gives no usable answer. The mesh logs and counts that.
    async fn ask(&self, node: PeerId, question: &'static [u8], effort: Effort) -> Option<Report> {
        let mesh = self.parts.context.services.mesh.as_ref()?;
        let attempt = || async move {
            let mut exchange = mesh.exchange(node, SUBJECT).await?;
            exchange.send(Bytes::from_static(question)).await?;
            let answer = exchange.receive(MAX_ANSWER_BYTES).await?;

            let decoded = spawn_blocking(move || serde_json::from_slice::<Report>(&answer)).await;
            decoded.map_err(AskError::unusable)?.map_err(AskError::unusable)
        };
        mesh.ask(node, SUBJECT, effort, attempt).await.ok()
    }

    async fn answer(self: Arc<Self>, mut exchange: Exchange) -> Result<(), AskError> {
        let question = exchange.receive(64).await?;
        let encode = move || {
            let report = match &*question {
                LEAVES => {
                    Report { sessions: self.sessions(), leaves: self.book.lock().leaves.clone(), ..Report::default() }
                }
                VIEW => {
                    let view = self.view(&self.sessions());
                    Report { tag: Some(tag_of(&view)), view, ..Report::default() }
                }
                UPLINK => Report { sessions: self.uplink().into_iter().collect(), ..Report::default() },
                _ => return Err(AskError::unusable("the question is unknown")),
            };
            serde_json::to_vec(&report).map_err(AskError::unusable)
        };

        let answer = spawn_blocking(encode).await.map_err(AskError::unusable)??;
        exchange.send(answer.into()).await?;
        exchange.finish().await;
        Ok(())
    }

    /// The uplink, as the node that holds it sees it.
    async fn held_uplink(&self) -> Option<LinkRow> {
        let own = self.uplink();
        let best = self.parts.context.candidates().into_iter().max_by_key(|(_, standing)| standing.state);
        let Some((node, standing)) = best else { return own };
        if own.as_ref().is_some_and(|own| own.is(State::Up) || standing.state == State::Standby) {
            return own;
        }

        let mut holder = self.holder.lock().await;
        if holder.as_ref().is_none_or(|(at, _)| at.elapsed() >= PAUSE) {
            let report = self.ask(node, UPLINK, UPLINK_EFFORT).await;
            *holder = Some((Instant::now(), report.and_then(|mut report| report.sessions.pop())));
        }

        // The holder may not have answered, but its record has the state.
        let mut row = holder.as_ref().and_then(|(_, row)| row.clone()).or(own).unwrap_or_default();
        standing.state.as_str().clone_into(&mut row.state);
        Some(row)
    }

    pub(crate) async fn copy_health(&self, stream: &str) -> CopyHealth {
        let Some(link) = self.held_uplink().await else {
            let problem = Some("no running node of this realm has an --uplink".to_owned());
            return CopyHealth { problem, ..CopyHealth::default() };
        };

        let copy = link.copies.iter().find(|copy| copy.stream == stream).cloned().unwrap_or_default();
        let problem = match &link.problem {
            _ if link.is(State::Up) => {
                copy.problem.or_else(|| copy.is_behind.then(|| "it has yet to catch up with the hub".to_owned()))
            }
            Some(cause) => Some(format!("the uplink is down: {cause}")),
            None => Some("the uplink is down".to_owned()),
        };
        CopyHealth { backlog: copy.backlog, problem, ..CopyHealth::default() }
    }
}
