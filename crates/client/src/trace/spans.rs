//! The spans of the program's OpenTelemetry, if the feature is on.

#[cfg(not(feature = "opentelemetry"))]
pub(crate) use super::no_otel::{HandlerSpan, carry, current};
#[cfg(feature = "opentelemetry")]
pub(crate) use super::otel::{HandlerSpan, carry, current};
