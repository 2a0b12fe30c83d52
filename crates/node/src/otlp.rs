//! Exports spans to a collector with OTLP over HTTP, encoded as protobuf.
//!
//! <https://opentelemetry.io/docs/specs/otlp/#otlphttp>. The standard `OTEL_EXPORTER_OTLP_HEADERS` sets request
//! headers.

mod collector;

use std::collections::VecDeque;
use std::future::{Future, pending};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use opentelemetry::trace::{SpanContext, SpanKind as Kind, Status, TraceFlags, TraceState};
use opentelemetry::{InstrumentationScope, KeyValue, SpanId, TraceId};
use opentelemetry_otlp::{ExporterBuildError, RetryPolicy, SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{SpanData, SpanEvents, SpanExporter as _, SpanLinks};
use sinew_observe::{Beats, Health, Pulse, Queues, Readings, Span, SpanKind, Spans};
use sinew_wire::PeerId;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, timeout};
use tracing::warn;

use self::collector::{Collector, Refused};
use crate::health::Tasks;

/// Interval of polling for new spans.
const LOOK: Duration = Duration::from_secs(1);

/// Spans in one request.
const BATCH: usize = 512;

/// How long a collector may take for one request, retries included.
const PATIENCE: Duration = Duration::from_secs(10);

/// How long shutdown waits for the last spans to be exported.
const FAREWELL: Duration = Duration::from_secs(2);

/// What every span says of the node that made it.
pub(crate) struct About {
    pub(crate) node: PeerId,
    pub(crate) realm: String,
    pub(crate) region: String,
}

/// Handle of the export task. Dropping it aborts the task.
#[derive(Debug)]
pub(crate) struct Otlp {
    stop: watch::Sender<bool>,
    done: watch::Receiver<bool>,
    task: JoinHandle<()>,
}

/// Span counts for metrics.
#[derive(Debug, Default)]
struct Counts {
    exported: AtomicU64,
    failed: AtomicU64,
    waiting: AtomicU64,
}

impl Otlp {
    /// Begins to export to the collector at `endpoint`, `http://host:port`.
    pub(crate) fn start(
        endpoint: &str,
        about: &About,
        spans: &Spans,
        (health, tasks): (&Health, &mut Tasks),
        (queues, readings): (&Queues, &Readings),
    ) -> Result<Self, ExporterBuildError> {
        let (stop, stopped) = watch::channel(false);
        let (tell_done, done) = watch::channel(false);
        let pulse = Pulse::new();
        tasks.add(health, "trace export", vec![pulse.clone()]);
        let counts = Arc::new(Counts::default());
        show(spans, &counts, queues, readings);
        let refused = Refused::default();
        let exporting = Exporting {
            exporter: Arc::new(exporter(endpoint, about, refused.clone())?),
            refused,
            spans: spans.clone(),
            backlog: VecDeque::new(),
            request: None,
            counts,
        };
        spans.want(true);
        let task = tokio::spawn(exporting.run(stopped, tell_done, pulse.beats()));
        Ok(Self { stop, done, task })
    }

    /// Stops recording spans and exports the remaining ones, for at most two seconds.
    pub(crate) async fn finish(&self) {
        self.stop.send_replace(true);
        let mut done = self.done.clone();
        let _late_or_ended = timeout(FAREWELL, done.wait_for(|done| *done)).await;
    }
}

impl Drop for Otlp {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Sends one batch at a time. New spans collect in the ring buffer, which drops the oldest when full.
struct Exporting {
    exporter: Arc<SpanExporter>,
    /// Spans that the collector rejected in the current request.
    refused: Refused,
    spans: Spans,
    backlog: VecDeque<Span>,
    request: Option<Request>,
    counts: Arc<Counts>,
}

/// A request in flight: its span count and its future result.
type Request = (usize, Pin<Box<dyn Future<Output = Result<(), String>> + Send>>);

impl Exporting {
    async fn run(mut self, mut stopped: watch::Receiver<bool>, done: watch::Sender<bool>, mut beats: Beats) {
        let mut ticks = tokio::time::interval(LOOK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut ending = false;
        loop {
            if ending && self.next_batch() == 0 {
                done.send_replace(true);
                return;
            }
            tokio::select! {
                _ = ticks.tick() => { self.next_batch(); }
                (spans, outcome) = answer(&mut self.request) => {
                    self.request = None;
                    self.count(spans, outcome);
                    self.next_batch();
                }
                changed = stopped.changed(), if !ending => {
                    if changed.is_err() {
                        return;
                    }
                    ending = true;
                    self.spans.want(false);
                }
                () = beats.due() => beats.beat().await,
            }
        }
    }

    /// Sends a batch unless one is in flight. Returns the number of spans in flight or queued.
    fn next_batch(&mut self) -> usize {
        if self.backlog.is_empty() {
            self.backlog = self.spans.take().items;
        }
        if self.request.is_none() && !self.backlog.is_empty() {
            let batch: Vec<SpanData> = self.backlog.drain(..BATCH.min(self.backlog.len())).map(data).collect();
            let (spans, exporter) = (batch.len(), Arc::clone(&self.exporter));
            let request = async move {
                match timeout(PATIENCE, exporter.export(batch)).await {
                    Ok(outcome) => outcome.map_err(|error| error.to_string()),
                    Err(_elapsed) => Err(format!("no answer within {} s", PATIENCE.as_secs())),
                }
            };
            self.request = Some((spans, Box::pin(request)));
        }
        let waiting = self.backlog.len() + self.request.as_ref().map_or(0, |(spans, _)| *spans);
        self.counts.waiting.store(waiting as u64, Ordering::Relaxed);
        waiting
    }

    fn count(&self, spans: usize, outcome: Result<(), String>) {
        match outcome {
            Ok(()) => {
                let refused = self.refused.take().min(spans as u64);
                self.counts.failed.fetch_add(refused, Ordering::Relaxed);
                self.counts.exported.fetch_add(spans as u64 - refused, Ordering::Relaxed)
            }
            Err(problem) => {
                warn!(spans, problem, "the collector of traces did not take spans; they are lost");
                self.counts.failed.fetch_add(spans as u64, Ordering::Relaxed)
            }
        };
    }
}

/// Waits for the request in flight. Never returns if there is none.
async fn answer(request: &mut Option<Request>) -> (usize, Result<(), String>) {
    match request {
        Some((spans, answer)) => (*spans, answer.as_mut().await),
        None => pending().await,
    }
}

fn exporter(endpoint: &str, about: &About, refused: Refused) -> Result<SpanExporter, ExporterBuildError> {
    // Use the standard path unless the endpoint has one.
    let has_path = endpoint.trim_start_matches("http://").trim_end_matches('/').contains('/');
    let url = if has_path { endpoint.to_owned() } else { format!("{}/v1/traces", endpoint.trim_end_matches('/')) };
    // Only the timeout limits retries.
    let retries = RetryPolicy::recommended().with_max_retries(usize::MAX);
    let mut exporter = SpanExporter::builder()
        .with_http()
        .with_http_client(Collector::new(PATIENCE, refused))
        .with_retry_policy(retries)
        .with_endpoint(url)
        .with_timeout(PATIENCE)
        .build()?;
    let resource = Resource::builder_empty()
        .with_service_name("sinew")
        .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
        .with_attribute(KeyValue::new("service.instance.id", about.node.to_string()))
        .with_attribute(KeyValue::new("sinew.realm", about.realm.clone()))
        .with_attribute(KeyValue::new("sinew.region", about.region.clone()));
    exporter.set_resource(&resource.build());
    Ok(exporter)
}

/// Converts a span, following OpenTelemetry's attribute conventions for messaging and RPC.
fn data(span: Span) -> SpanData {
    let Span { parent, id, kind, name, ended, took, outcome: (outcome, failed), other, reached } = span;
    let (word, kind, system, subject, other_name) = match kind {
        SpanKind::Publish => {
            ("publish", Kind::Producer, "messaging.system", "messaging.destination.name", "sinew.publisher")
        }
        SpanKind::Deliver => {
            ("deliver", Kind::Consumer, "messaging.system", "messaging.destination.name", "sinew.publisher")
        }
        SpanKind::Call => ("call", Kind::Client, "rpc.system", "rpc.method", "sinew.provider"),
        SpanKind::Serve => ("serve", Kind::Server, "rpc.system", "rpc.method", "sinew.provider"),
    };
    let mut attributes = vec![
        KeyValue::new(system, "sinew"),
        KeyValue::new(subject, name.to_string()),
        KeyValue::new("sinew.outcome", outcome),
    ];
    attributes.extend(other.map(|peer| KeyValue::new(other_name, peer.to_string())));
    if let Some((matched, nodes)) = reached {
        let count = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
        attributes.push(KeyValue::new("sinew.matched", count(matched)));
        attributes.push(KeyValue::new("sinew.nodes", count(nodes)));
    }
    SpanData {
        span_context: SpanContext::new(
            TraceId::from_bytes(parent.trace),
            SpanId::from_bytes(id),
            TraceFlags::new(parent.flags),
            false,
            TraceState::NONE,
        ),
        parent_span_id: SpanId::from_bytes(parent.span),
        parent_span_is_remote: true,
        span_kind: kind,
        name: format!("{word} {name}").into(),
        start_time: ended.checked_sub(took).unwrap_or(ended),
        end_time: ended,
        attributes,
        dropped_attributes_count: 0,
        events: SpanEvents::default(),
        links: SpanLinks::default(),
        status: if failed { Status::error(outcome) } else { Status::Unset },
        instrumentation_scope: InstrumentationScope::builder("sinew").build(),
    }
}

fn show(spans: &Spans, counts: &Arc<Counts>, queues: &Queues, readings: &Readings) {
    let (made, dropped, depth) = (spans.clone(), spans.clone(), spans.clone());
    readings.counter("trace_spans", "Spans made for traces of applications", move || made.emitted());
    readings.counter("trace_dropped", "Spans given up because the ring was full", move || dropped.dropped());
    queues.add_aside("trace_spans", Spans::CAPACITY as u64, move || depth.depth());
    let (exported, failed, waiting) = (Arc::clone(counts), Arc::clone(counts), Arc::clone(counts));
    let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
    readings.counter("trace_exported", "Spans that the collector took", move || read(&exported.exported));
    readings.counter("trace_failed", "Spans that the collector did not take", move || read(&failed.failed));
    readings.gauge("trace_waiting", "Spans on their way to the collector", move || read(&waiting.waiting));
}
