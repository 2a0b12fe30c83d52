//! Passes a W3C trace context from process to process, in the environment variables that OpenTelemetry uses for that.

use std::env;

use sinew_wire::{Headers, TRACEPARENT, TraceContext};
use tokio::process::Command;

const TRACESTATE: &str = "tracestate";
const PARENT_VARIABLE: &str = "TRACEPARENT";
const STATE_VARIABLE: &str = "TRACESTATE";

/// The standard lets a participant drop a longer `tracestate`.
const MAX_STATE: usize = 512;

/// Gives a child the trace of these headers, in place of that of this process.
pub(crate) fn pass_to(command: &mut Command, headers: Headers<'_>) {
    let is_printable = |text: &&str| text.bytes().all(|byte| matches!(byte, b' '..=b'~'));
    for (key, variable) in [(TRACEPARENT, PARENT_VARIABLE), (TRACESTATE, STATE_VARIABLE)] {
        let value = headers.iter().find(|(other, _)| other.eq_ignore_ascii_case(key));
        match value.and_then(|(_, value)| str::from_utf8(value).ok()).filter(is_printable) {
            Some(value) => command.env(variable, value),
            None => command.env_remove(variable),
        };
    }
}

/// The headers that continue the trace of this process. There are none if the `given` headers have a trace of their own.
pub(crate) fn inherited(given: &[(String, String)]) -> Vec<(String, String)> {
    let lacks = |name: &str| !given.iter().any(|(key, _)| key.eq_ignore_ascii_case(name));
    let parent = env::var(PARENT_VARIABLE).ok().and_then(|text| TraceContext::parse(text.as_bytes()));
    let Some(parent) = parent.filter(|_| lacks(TRACEPARENT)) else { return Vec::new() };

    let state = env::var(STATE_VARIABLE).ok().filter(|state| (1..=MAX_STATE).contains(&state.len()));
    let mut headers = vec![(TRACEPARENT.to_owned(), parent.to_string())];
    headers.extend(state.filter(|_| lacks(TRACESTATE)).map(|state| (TRACESTATE.to_owned(), state)));
    headers
}
