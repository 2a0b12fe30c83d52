//! Passes the trace context of a handler's call or job on to what the handler sends.

pub(crate) mod context;
pub(crate) mod handling;
#[cfg(not(feature = "opentelemetry"))]
mod no_otel;
#[cfg(feature = "opentelemetry")]
mod otel;
pub(crate) mod spans;
