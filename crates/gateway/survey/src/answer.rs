//! Answers questions about this node.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};
use sinew_access::report::DeniedRow;
use sinew_admission::denials::Line;
use sinew_observe::api::Load;
use sinew_peers::{ClientInfo, Gateway};
use sinew_pubsub::Recording;
use sinew_services::calls::{BreakerState, InstanceView, ProcedureLoad};
use sinew_wire::view::ViewSource;

use crate::question::{Calls, Changes, Last, Mark, Question, Rows, Sent};
use crate::shown;

/// A recording costs every publish a copy, so it ends this long after the last question about topics.
pub(crate) const RECORD_FOR: Duration = Duration::from_secs(300);

/// A run has the time at which it was read, and may be noted this much later.
const OVERLAP: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(crate) struct Answerer {
    gateway: Gateway,
    running: Mutex<Option<Running>>,
}

#[derive(Debug)]
struct Running {
    recording: Recording,
    id: u64,
    started: Instant,
    asked: Instant,
}

impl Answerer {
    pub(crate) fn new(gateway: Gateway) -> Self {
        Self { gateway, running: Mutex::default() }
    }

    /// On a blocking thread, because an answer may visit every topic or client.
    pub(crate) async fn answer(self: &Arc<Self>, question: Question) -> Option<Vec<u8>> {
        fn encode(answer: impl Serialize) -> Option<Vec<u8>> {
            serde_json::to_vec(&answer).ok()
        }
        let this = Arc::clone(self);
        let answering = tokio::task::spawn_blocking(move || match question {
            Question::Topics { since } => encode(this.changes(since)),
            Question::Values { topics, preview } => encode(this.values(topics, preview)),
            Question::Clients { text, limit } => encode(this.clients(&text, limit)),
            Question::Disconnect { session } => encode(this.gateway.disconnect(session)),
            Question::Denials { limit } => encode(rows(this.gateway.denials(), limit, denial)),
            Question::Calls { service } => encode(this.calls(&service)),
            Question::Load => encode(this.load()),
            Question::Procedures => {
                encode(this.gateway.services().calls.served().iter().map(|name| &**name).collect::<Vec<_>>())
            }
        });
        answering.await.ok()?
    }

    pub(crate) async fn tidy(self: &Arc<Self>) {
        if self.running.try_lock().is_some_and(|running| running.is_some()) {
            let this = Arc::clone(self);
            let end = move || drop(this.running.lock().take_if(|running| running.asked.elapsed() > RECORD_FOR));
            let _shutting_down = tokio::task::spawn_blocking(end).await;
        }
    }

    fn recorded<T>(&self, read: impl FnOnce(&Running) -> T) -> T {
        let (mut running, now) = (self.running.lock(), Instant::now());
        let running = running.get_or_insert_with(|| Running {
            recording: self.gateway.services().pubsub.record(),
            id: rand::random(),
            started: now,
            asked: now,
        });
        running.asked = now;
        read(running)
    }

    fn changes(&self, since: Option<Mark>) -> Changes {
        let mut views = BTreeMap::new();
        for (_, source) in self.gateway.views() {
            if let ViewSource::Retained(pattern) = &*source {
                *views.entry(pattern.clone()).or_default() += 1;
            }
        }

        self.recorded(|Running { recording, id, started, asked }| {
            let since = since.filter(|mark| mark.recording == *id);
            let since =
                since.and_then(|mark| started.checked_add(Duration::from_micros(mark.micros))?.checked_sub(OVERLAP));
            let topics = recording.changes(since, *asked).into_iter();
            Changes {
                mark: Mark { recording: *id, micros: (*asked - *started).as_micros() as u64 },
                topics: topics.map(|(topic, messages)| (topic.as_str().to_owned(), messages)).collect(),
                is_full: recording.is_full(),
                views: views.into_iter().collect(),
            }
        })
    }

    fn values(&self, topics: Vec<String>, preview: Option<usize>) -> Vec<Last> {
        self.recorded(|running| {
            let last = |topic: String| {
                let last = running.recording.last(&topic, running.asked)?;
                let age_ms = last.received.elapsed().as_millis() as u64;
                Some(Last { age_ms, message: shown::last(&topic, &last, false, preview)?, topic })
            };
            topics.into_iter().filter_map(last).collect()
        })
    }

    fn clients(&self, text: &str, limit: usize) -> Rows {
        let (mut clients, text) = (self.gateway.clients(), text.to_lowercase());
        let all_views = self.gateway.views();
        let mut views: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (session, source) in &all_views {
            views.entry(*session).or_default().insert(match &**source {
                ViewSource::Presence { prefix, .. } => ("presence", prefix.as_str()),
                ViewSource::Retained(pattern) => ("retained", pattern.as_str()),
            });
        }
        let views_of = |session| views.get(&session).into_iter().flatten().take(ClientInfo::MAX_PATTERNS);

        clients.retain(|client| {
            let patterns = client.patterns.iter().map(|(pattern, _)| pattern.as_str());
            let patterns = patterns.chain(views_of(client.session).map(|(_, pattern)| *pattern));
            let names =
                [&client.name, client.access_name.as_deref().unwrap_or_default(), &client.remote, client.protocol];
            names.into_iter().chain(patterns).any(|field| field.to_lowercase().contains(&text))
        });
        clients.sort_by_key(|client| Reverse((client.missed, client.queued)));
        rows(clients, limit, |one| {
            let views = views_of(one.session).map(|(kind, pattern)| json!({ "kind": kind, "pattern": pattern }));
            client(one, views.collect())
        })
    }

    fn load(&self) -> BTreeMap<String, Load> {
        let loads = self.gateway.services().calls.load().into_iter();
        loads
            .map(|(name, ProcedureLoad { running, free, waiting, no_provider })| {
                (name.to_string(), Load { running, free, waiting, no_provider })
            })
            .collect()
    }

    fn calls(&self, service: &str) -> Calls {
        let view = self.gateway.services().calls.view();
        let sent = |view: &InstanceView| Sent {
            node: view.id.node.to_string(),
            instance: view.id.id,
            calls: view.started,
            failed: view.failed + view.errors,
            latency_us: view.latency.map(|latency| latency.as_micros() as u64),
            is_avoided: matches!(view.breaker, BreakerState::Open { .. }),
        };
        let procedure = view.procedures.iter().find(|procedure| procedure.name == service);
        let providers = view.providers.iter().filter(|provider| provider.name == service);
        Calls {
            sent: procedure.iter().flat_map(|procedure| &procedure.instances).map(sent).collect(),
            clients: providers.filter_map(|one| Some((one.instance, self.gateway.client_name(one.session)?))).collect(),
        }
    }
}

fn rows<T>(all: Vec<T>, limit: usize, row: impl Fn(T) -> Value) -> Rows {
    Rows { total: all.len(), rows: all.into_iter().take(limit).map(row).collect() }
}

fn client(mut client: ClientInfo, views: Vec<Value>) -> Value {
    client.patterns.sort_unstable();
    let patterns = client.patterns.iter();
    let patterns = patterns.map(|(pattern, queue)| json!({ "pattern": pattern.as_str(), "queue": queue.as_deref() }));
    json!({
        "session": client.session,
        "name": client.name,
        "access_name": client.access_name,
        "protocol": client.protocol,
        "transport": client.transport,
        "remote": client.remote,
        "connected_seconds": client.since.elapsed().as_secs(),
        "subscriptions": client.subscriptions,
        "patterns": patterns.collect::<Value>(),
        "views": views,
        "queued": client.queued,
        "missed": client.missed,
    })
}

fn denial((row, line): (DeniedRow, Option<Line>)) -> Value {
    json!({
        "name": row.name,
        "address": row.address,
        "protocol": row.protocol,
        "action": row.action,
        "subject": row.subject,
        "reason": row.reason,
        "line": line,
        "enforced": row.enforced,
        "count": row.count,
        "first": row.first,
        "last": row.last,
    })
}
