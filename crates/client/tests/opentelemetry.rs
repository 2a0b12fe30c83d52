//! The program's spans and the SDK's join one trace. It is a program of its own, because the tracer is global.

use std::sync::Arc;
use std::time::Duration;

use opentelemetry::context::FutureExt;
use opentelemetry::trace::{SpanKind, Status, TraceContextExt, Tracer};
use opentelemetry::{Context, global};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SdkTracerProvider, Span, SpanData, SpanProcessor};
use parking_lot::Mutex;
use sinew_client::{AppError, Client, Request};
use sinew_node::{Node, Settings};

#[derive(Debug, Clone, Default)]
struct Ended(Arc<Mutex<Vec<SpanData>>>);

impl SpanProcessor for Ended {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, span: SpanData) {
        self.0.lock().push(span);
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}

fn span(name: &'static str) -> Context {
    Context::current_with_span(global::tracer("test").start(name))
}

#[tokio::test]
async fn spans_of_the_program_and_of_handlers_form_one_trace() -> anyhow::Result<()> {
    let ended = Ended::default();
    global::set_tracer_provider(SdkTracerProvider::builder().with_span_processor(ended.clone()).build());
    let node = Node::start_with(Settings::embedded("opentelemetry")).await?;
    let client = node.client().await?;

    let _inner = client.serve("inner").handler(async |_| Err::<(), _>(AppError::new(7, "no"))).await?;
    let outer = async |client: Client, request: Request| {
        let _failed = client.calling("inner").parent(&request).send("").with_context(span("step")).await;
        Ok(())
    };
    let _outer = client.serve("outer").handler_with(client.clone(), outer).await?;

    client.call("inner", "").await.expect_err("fails");
    assert!(ended.0.lock().is_empty(), "the SDK starts no trace");

    client.call("outer", "").with_context(span("root")).await?;
    let spans = ended.0.lock().clone();
    let names: Vec<_> = spans.iter().map(|span| &*span.name).collect();
    assert_eq!(names, ["handle inner", "step", "handle outer", "root"]);
    for pair in spans.windows(2) {
        assert_eq!(pair[0].parent_span_id, pair[1].span_context.span_id());
        assert_eq!(pair[0].span_context.trace_id(), pair[1].span_context.trace_id());
    }

    assert_eq!((&spans[0].status, &spans[0].span_kind), (&Status::error("application error 7: no"), &SpanKind::Server));
    assert_eq!(spans[2].status, Status::Unset);
    Ok(())
}
