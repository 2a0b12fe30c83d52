"""Turns what the native module gives for stored data into records."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any, TypeVar

from .records import Entry, JobInfo, ObjectInfo, ScheduleInfo, StoredMessage, StreamInfo

M = TypeVar("M", bound=StoredMessage)


def stored(kind: Callable[..., M], row: Any, *own_fields: Any) -> M:
    message, seconds, deleted, source, key, attempts, error = row
    when = datetime.fromtimestamp(seconds, UTC)
    fields = message.topic, message._content, message.raw_headers, message.id, message.seq, when, deleted, source
    return kind(*fields, *own_fields, key=key, attempts=attempts, error=error)


def message(row: Any) -> StoredMessage:
    return stored(StoredMessage, row)


def entry(row: Any) -> Entry:
    key, value, revision, seconds, deleted, mark, is_stale = row
    return Entry(key, value, revision, datetime.fromtimestamp(seconds, UTC), deleted, mark, is_stale)


def stream_info(row: Any) -> StreamInfo:
    return StreamInfo(*(column for part in row for column in part))


def job_info(row: Any) -> JobInfo:
    seq, topic, key, state, attempts, due_ms, error = row
    return JobInfo(seq, topic, key, state, attempts, None if due_ms is None else _time(due_ms), error)


def schedule_info(row: Any) -> ScheduleInfo:
    name, topic, every_ms, cron, time_zone, next_ms, payload, owner, owner_known, pause_reason = row
    paused = pause_reason is not None
    every = every_ms and every_ms / 1000
    # The very end of that year would overflow in any time zone east of UTC.
    due = datetime(9999, 1, 1, tzinfo=UTC) if paused else _time(next_ms)
    return ScheduleInfo(name, topic, every, cron, time_zone, due, payload, owner, owner_known, paused, pause_reason)


def object_info(row: Any) -> ObjectInfo:
    name, size, digest, time_ms = row
    # The answer to a `put` has no time.
    return ObjectInfo(name, size, digest, _time(time_ms) if time_ms else datetime.now(UTC))


def _time(millis: int) -> datetime:
    try:
        return datetime.fromtimestamp(millis / 1000, UTC)
    except (OverflowError, ValueError):  # A delay may be infinite.
        return datetime.max.replace(tzinfo=UTC)
