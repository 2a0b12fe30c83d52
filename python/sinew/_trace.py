"""Passes the W3C trace context from a handler's call or job on to what the handler sends.

OpenTelemetry is never imported here: a program that uses it has done so.
"""

from __future__ import annotations

import contextlib
import contextvars
import functools
import re
import sys
from collections.abc import Iterator, Mapping
from typing import Any, Literal, TypeAlias

from ._marks import RawHeaders

Trace: TypeAlias = Mapping[str, str]
"""The header `traceparent`, and possibly `tracestate`."""

OPENTELEMETRY = "opentelemetry.trace"

_PARENT, _STATE = "traceparent", "tracestate"
# A later version may append fields.
_VALID_PARENT = r"(?!ff)[0-9a-f]{2}-(?!0{32})[0-9a-f]{32}-(?!0{16})[0-9a-f]{16}-[0-9a-f]{2}(?:\Z|(?<!^00.{53})-)"
_TRACE_ID, _SPAN_ID, _FLAGS = slice(3, 35), slice(36, 52), slice(53, 55)
# The standard asks for no more. A caller could otherwise leave a handler no room for the headers of its own calls.
_MAX_STATE_BYTES = 512
MAX_CALL_HEADER_BYTES, _MAX_MESSAGE_HEADER_BYTES = 4 << 10, 32 << 10
_BYTES_PER_HEADER = 3
# For the header of the payload's mark, and the key of the version's header, which are added later.
_RESERVED_BYTES = 40

_handled: contextvars.ContextVar[Trace | None] = contextvars.ContextVar("sinew.trace", default=None)

handled = _handled.get
"""The trace of the call or job whose handler runs the current code."""


def _opentelemetry() -> Any:
    """`None` also while another thread is still importing it."""
    api = sys.modules.get(OPENTELEMETRY)
    return api if api is not None and hasattr(api, "use_span") else None


def _trace(parent: str, state: str) -> Trace:
    return {_PARENT: parent, _STATE: state} if 0 < len(state.encode()) <= _MAX_STATE_BYTES else {_PARENT: parent}


def current() -> Trace | None:
    """The program's own span, or else the trace of the running handler."""
    if OPENTELEMETRY in sys.modules and (api := _opentelemetry()):
        span = api.get_current_span().get_span_context()
        if span.is_valid:
            parent = f"00-{span.trace_id:032x}-{span.span_id:016x}-{span.trace_flags:02x}"
            return _trace(parent, span.trace_state.to_header())
    return handled()


def traced(options: Mapping[str, Any], limit: int = _MAX_MESSAGE_HEADER_BYTES) -> Mapping[str, Any]:
    """The options of a call, message or job with the current trace, unless they name another.

    A trace must not make an operation fail, so it is left out if the headers would exceed `limit` bytes.
    """
    if (trace := current()) is None:
        return options

    headers = options.get("headers") or {}
    of_parent = getattr(options.get("parent"), "headers", {}).get(_PARENT)
    if _PARENT in headers or (of_parent and of_parent[_TRACE_ID] != trace[_PARENT][_TRACE_ID]):
        return options

    joined = {**trace, **headers}
    return options if headers and _size(joined, options.get("version")) > limit else {**options, "headers": joined}


def _size(headers: Mapping[str, Any], version: object) -> int:
    texts = [part for part in (*headers, *headers.values(), version) if isinstance(part, str | bytes)]
    size = sum(len(text.encode(errors="replace") if isinstance(text, str) else text) for text in texts)
    return size + _BYTES_PER_HEADER * len(headers) + _RESERVED_BYTES


def received(headers: RawHeaders) -> Trace | None:
    """`None` if the headers have no valid trace."""
    parent = state = None
    for key, value in headers:
        if key == _PARENT and parent is None:
            parent = value.decode(errors="replace")
        elif key == _STATE and state is None:
            state = value.decode(errors="replace")

    if parent is None or not re.match(_VALID_PARENT, parent):
        return None
    return _trace(f"00{parent[2 : _FLAGS.stop]}", state or "")


@contextlib.contextmanager
def handling(trace: Trace | None, span_name: str, kind: Literal["SERVER", "CONSUMER"]) -> Iterator[None]:
    """Makes the trace current. A program with OpenTelemetry also gets a span, which an exception marks as failed."""
    if trace is None:
        yield
        return

    before = handled()
    _handled.set(trace)
    try:
        with _span(api, trace, span_name, kind) if (api := _opentelemetry()) else contextlib.nullcontext():
            yield
    finally:
        # Not `reset`, which fails if another task ends the block.
        _handled.set(before)


def _span(api: Any, trace: Trace, name: str, kind: str) -> Any:
    parent = trace[_PARENT]
    remote = api.SpanContext(
        int(parent[_TRACE_ID], 16),
        int(parent[_SPAN_ID], 16),
        is_remote=True,
        trace_flags=api.TraceFlags(int(parent[_FLAGS], 16)),
        trace_state=api.TraceState.from_header([trace.get(_STATE, "")]),
    )
    context = api.set_span_in_context(api.NonRecordingSpan(remote))
    return _tracer(api).start_as_current_span(name, context, api.SpanKind[kind])


@functools.cache
def _tracer(api: Any) -> Any:
    return api.get_tracer("sinew")


def outside() -> contextvars.Context:
    """The current context without its trace. Handlers must not join the trace of the code that has started them."""
    context = contextvars.copy_context()
    context.run(_handled.set, None)
    if api := _opentelemetry():
        context.run(sys.modules["opentelemetry.context"].attach, api.set_span_in_context(api.INVALID_SPAN))
    return context
