//! Joins the program's OpenTelemetry spans and the traces of calls and jobs.

use opentelemetry::trace::{
    SpanContext, SpanId, SpanKind, Status, TraceContextExt, TraceFlags, TraceId, TraceState, Tracer,
};
use opentelemetry::{Context, global};
use sinew_wire::TraceContext;

use super::context::{Handled, Trace};

/// The context of the program's current span.
#[inline]
pub(crate) fn current() -> Option<Trace> {
    Context::map_current(|context| {
        let span = context.has_active_span().then(|| context.span())?;
        let span = Some(span.span_context()).filter(|span| span.is_valid())?;
        let parent = TraceContext {
            trace: span.trace_id().to_bytes(),
            span: span.span_id().to_bytes(),
            flags: span.trace_flags().to_u8(),
        };
        Some(Trace::new(parent, span.trace_state().header().as_bytes()))
    })
}

/// Lets `work` run in the current span, in another thread.
pub(crate) fn carry<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let context = Context::current();
    move || {
        let _attached = context.attach();
        work()
    }
}

/// The span of one run of a handler. It ends when it is dropped. There is none for a call or job without a trace.
pub(crate) struct HandlerSpan(Option<Context>);

impl HandlerSpan {
    #[inline]
    pub(crate) fn start(handled: Handled<'_>, trace: Option<&Trace>) -> Self {
        Self(trace.and_then(|trace| start(handled, trace)))
    }

    #[inline]
    pub(crate) fn in_scope<T>(&self, work: impl FnOnce() -> T) -> T {
        let _attached = self.0.clone().map(Context::attach);
        work()
    }

    pub(crate) fn fail(&self, description: impl FnOnce() -> String) {
        if let Some(context) = &self.0 {
            context.span().set_status(Status::error(description()));
        }
    }
}

impl Drop for HandlerSpan {
    fn drop(&mut self) {
        // A task that the handler has spawned may hold the context for much longer.
        self.0.iter().for_each(|context| context.span().end());
    }
}

/// `None` if the program has no tracer provider. The incoming context is then passed on unchanged.
fn start(handled: Handled<'_>, Trace { parent, state }: &Trace) -> Option<Context> {
    let state = str::from_utf8(state).ok().and_then(|state| state.parse::<TraceState>().ok()).unwrap_or_default();
    let (trace, span) = (TraceId::from_bytes(parent.trace), SpanId::from_bytes(parent.span));
    let remote = SpanContext::new(trace, span, TraceFlags::new(parent.flags), true, state);
    let remote = Context::new().with_remote_span_context(remote);

    let (name, kind) = match handled {
        Handled::Procedure(name) => (format!("handle {name}"), SpanKind::Server),
        Handled::Queue(name) => (format!("process {name}"), SpanKind::Consumer),
    };
    let tracer = global::tracer("sinew");
    let context = remote.with_span(tracer.span_builder(name).with_kind(kind).start_with_context(&tracer, &remote));

    let is_new = context.span().span_context().is_valid() && context.span().span_context().span_id() != span;
    is_new.then_some(context)
}
