//! Exports spans to a collector with OTLP over HTTP, encoded as protobuf.
//!
//! <https://opentelemetry.io/docs/specs/otlp/#otlphttp>. The standard `OTEL_EXPORTER_OTLP_HEADERS` sets request
//! headers, and `OTEL_RESOURCE_ATTRIBUTES` adds attributes to the resource.

mod collector;

use std::collections::VecDeque;
use std::future::{Future, pending};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use opentelemetry::trace::{SpanContext, SpanKind as Kind, Status, TraceFlags, TraceState};
use opentelemetry::{InstrumentationScope, KeyValue, SpanId, TraceId};
use opentelemetry_otlp::{ExporterBuildError, RetryPolicy, SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::resource::{EnvResourceDetector, ResourceDetector};
use opentelemetry_sdk::trace::{SpanData, SpanEvents, SpanExporter as _, SpanLinks};
use sinew_observe::{Beats, Counter, Gauge, Pulse, Queues, Readings, Span, SpanKind, Spans};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, timeout};
use tracing::warn;

use self::collector::{Collector, Refused};
use crate::StartError;
use crate::handles::Handles;
use crate::health::Tasks;
use crate::metrics::reader;

/// Interval of polling for new spans.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The service of the spans that belong to no procedure.
const OWN_SERVICE: &str = "sinew";

/// Spans in one request.
const BATCH: usize = 512;

/// How long a collector may take for one request, retries included.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long shutdown waits for the last spans to be exported.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);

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
    exported: Counter,
    failed: Counter,
    waiting: Gauge,
}

impl Otlp {
    /// Begins to export to the collector at `endpoint`, `http://host:port`.
    pub(crate) fn start(
        endpoint: &str,
        handles: &Handles,
        readings: &Readings,
        tasks: &mut Tasks,
    ) -> Result<Self, StartError> {
        let failed =
            |error: ExporterBuildError| StartError::Trace { url: endpoint.to_owned(), problem: error.to_string() };
        let spans = &handles.metrics.spans;
        let (stop, stopped) = watch::channel(false);
        let (set_done, done) = watch::channel(false);
        let pulse = Pulse::new();
        tasks.add(&handles.health, "trace export", vec![pulse.clone()]);
        let counts = Counts::default();
        register_metrics(spans, &counts, &handles.queues, readings);
        let refused = Refused::default();
        let exporting = ExportTask {
            exporter: Arc::new(exporter(endpoint, refused.clone()).map_err(failed)?),
            node: node_attributes(handles),
            refused,
            spans: spans.clone(),
            backlog: VecDeque::new(),
            request: None,
            counts,
        };
        spans.want(true);
        let task = tokio::spawn(exporting.run(stopped, set_done, pulse.beats()));
        Ok(Self { stop, done, task })
    }

    /// Stops recording spans and exports the remaining ones, for at most two seconds.
    pub(crate) async fn finish(&self) {
        self.stop.send_replace(true);
        let mut done = self.done.clone();
        let _late_or_ended = timeout(FINISH_TIMEOUT, done.wait_for(|done| *done)).await;
    }
}

impl Drop for Otlp {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Sends one batch at a time. New spans collect in the ring buffer, which drops the oldest when full.
struct ExportTask {
    /// Shared only with the request in flight.
    exporter: Arc<SpanExporter>,
    node: Vec<KeyValue>,
    /// Spans that the collector rejected in the current request.
    refused: Refused,
    spans: Spans,
    backlog: VecDeque<Span>,
    request: Option<Request>,
    counts: Counts,
}

/// A request in flight: its span count and its future result.
type Request = (usize, Pin<Box<dyn Future<Output = Result<(), String>> + Send>>);

impl ExportTask {
    async fn run(mut self, mut stopped: watch::Receiver<bool>, done: watch::Sender<bool>, mut beats: Beats) {
        let mut ticks = tokio::time::interval(POLL_INTERVAL);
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
            self.backlog.make_contiguous().sort_by(|one, other| service(one).cmp(service(other)));
        }
        if self.request.is_none()
            && let Some(name) = self.backlog.front().map(service)
            && let Some(exporter) = Arc::get_mut(&mut self.exporter)
        {
            // The exporter gives all spans of a request the same service.
            exporter.set_resource(&resource(name, &self.node));
            let count = self.backlog.iter().take(BATCH).take_while(|span| service(span) == name).count();
            let batch: Vec<SpanData> = self.backlog.drain(..count).map(data).collect();
            let (spans, exporter) = (batch.len(), Arc::clone(&self.exporter));
            let request = async move {
                match timeout(REQUEST_TIMEOUT, exporter.export(batch)).await {
                    Ok(outcome) => outcome.map_err(|error| error.to_string()),
                    Err(_elapsed) => Err(format!("no answer within {} s", REQUEST_TIMEOUT.as_secs())),
                }
            };
            self.request = Some((spans, Box::pin(request)));
        }
        let waiting = self.backlog.len() + self.request.as_ref().map_or(0, |(spans, _)| *spans);
        self.counts.waiting.set(waiting as i64);
        waiting
    }

    fn count(&self, spans: usize, outcome: Result<(), String>) {
        match outcome {
            Ok(()) => {
                let refused = self.refused.take().min(spans as u64);
                self.counts.failed.inc_by(refused);
                self.counts.exported.inc_by(spans as u64 - refused)
            }
            Err(problem) => {
                warn!(spans, problem, "the collector of traces did not take spans; they are lost");
                self.counts.failed.inc_by(spans as u64)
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

fn exporter(endpoint: &str, refused: Refused) -> Result<SpanExporter, ExporterBuildError> {
    // Use the standard path unless the endpoint has one.
    let has_path = endpoint.trim_start_matches("http://").trim_end_matches('/').contains('/');
    let url = if has_path { endpoint.to_owned() } else { format!("{}/v1/traces", endpoint.trim_end_matches('/')) };
    // Only the timeout limits retries.
    let retries = RetryPolicy::recommended().with_max_retries(usize::MAX);
    SpanExporter::builder()
        .with_http()
        .with_http_client(Collector::new(refused))
        .with_retry_policy(retries)
        .with_endpoint(url)
        .with_timeout(REQUEST_TIMEOUT)
        .build()
}

/// The service that a trace viewer shows a span under: `orders` for a call to `orders.create`.
fn service(span: &Span) -> &str {
    match span.kind {
        SpanKind::Call | SpanKind::Serve => span.name.rsplit_once('.').map_or(&span.name, |(service, _)| service),
        SpanKind::Publish | SpanKind::Deliver => OWN_SERVICE,
    }
}

/// Of two attributes with one key, the later counts.
fn node_attributes(handles: &Handles) -> Vec<KeyValue> {
    let given = EnvResourceDetector::new().detect();
    let own = [
        KeyValue::new("service.instance.id", handles.node.to_string()),
        KeyValue::new("sinew.node.name", handles.name.clone()),
        KeyValue::new("sinew.realm", handles.realm_name.clone()),
        KeyValue::new("sinew.region", handles.region.clone()),
    ];
    given.iter().map(|(key, value)| KeyValue::new(key.clone(), value.clone())).chain(own).collect()
}

fn resource(service: &str, node: &[KeyValue]) -> Resource {
    let version = (service == OWN_SERVICE).then(|| KeyValue::new("service.version", env!("CARGO_PKG_VERSION")));
    let attributes = node.iter().cloned().chain(version);
    Resource::builder_empty().with_attributes(attributes).with_service_name(service.to_owned()).build()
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

fn register_metrics(spans: &Spans, counts: &Counts, queues: &Queues, readings: &Readings) {
    readings.counter("trace_spans", "Spans recorded", reader(spans, Spans::emitted));
    readings.counter("trace_dropped", "Spans dropped because the ring buffer was full", reader(spans, Spans::dropped));
    queues.add_unchecked("trace_spans", Spans::CAPACITY as u64, reader(spans, Spans::depth));
    readings.counter("trace_exported", "Spans that the collector accepted", reader(&counts.exported, Counter::get));
    readings.counter("trace_failed", "Spans that the collector did not accept", reader(&counts.failed, Counter::get));
    readings.gauge("trace_waiting", "Spans being exported", reader(&counts.waiting, |n| n.get() as u64));
}
