"""Streams, buckets and queues."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any, ClassVar, Self, Unpack

from . import _codec, _native, _rows, _trace
from ._arguments import as_list
from ._feeds import Feed
from ._runner import Runner, reason_of, ungrouped, work_options
from ._session import Session
from ._waiting import opens
from .errors import GiveUp, NotFound, Retry
from .options import (
    PurgeOptions,
    PushOptions,
    PutOptions,
    RunOptions,
    ScheduleOptions,
    Start,
    StreamOptions,
    Time,
    WorkOptions,
)
from .records import ConsumerInfo, Entry, JobInfo, JobState, ScheduleInfo, Stored, StoredMessage, StreamInfo, TopicInfo


def _position(start: Start) -> tuple[str, int]:
    if isinstance(start, datetime | timedelta):
        seconds = start.timestamp() if isinstance(start, datetime) else time.time() - start.total_seconds()
        return "time", max(0, int(seconds * 1000))
    return ("seq", start) if isinstance(start, int) else (str(start), 0)


class Receipt:
    """A message that is on its way to the disks. Dropping the receipt does not recall it."""

    def __init__(self, session: Session, native: _native.Receipt) -> None:
        self._session, self._native = session, native

    async def wait(self) -> Stored:
        """Waits until a majority of the replicas has it."""
        return Stored(*await self._session.run(self._native.wait()))


@dataclass(frozen=True, slots=True, repr=False)
class Delivery(StoredMessage):
    """A message that a worker has to settle. One that is dropped unsettled counts as failed, and comes again."""

    deliveries: int
    """Including this one."""
    ack_wait: float
    """Call `progress` more often than this during a longer job, unless `with job` renews it."""
    _native: _native.Delivery = field(repr=False, compare=False)
    _session: Session = field(repr=False, compare=False)
    _renews: bool = field(repr=False, compare=False)
    _source: str = field(repr=False, compare=False)
    _traces: list[contextlib.AbstractContextManager[None]] = field(default_factory=list, repr=False, compare=False)

    @property
    def cancelled(self) -> bool:
        """Whether `with job` has found that it was cancelled, or has gone to another worker."""
        return self._native.is_lost()

    def _enter(self) -> None:
        if self._renews:
            self._native.keep()
        if trace := _trace.received(self.raw_headers):
            self._traces.append(_trace.handling(trace, f"process {self._source}", "CONSUMER"))
            self._traces[-1].__enter__()


class Job(Delivery):
    """A message for a worker. `async with job` acknowledges it, or reports a failure if the block raises.

    The block keeps the job from other workers for up to an hour, unless this worker was given an `ack_wait`.
    """

    __slots__ = ()

    async def ack(self, *, wait: bool = True) -> None:
        """Reports that it is done. Without `wait` it returns before that is stored."""
        confirmation = self._native.ack()
        if wait:
            await self._session.run(confirmation)

    async def nak(self, delay: Time | None = 0, *, reason: str = "") -> None:
        """Reports a failure, and has it delivered again after the delay, or with `None` after the usual pause."""
        await self._session.run(self._native.fail(reason, delay))

    async def term(self, reason: str = "") -> None:
        """Makes it a dead letter now."""
        await self._session.run(self._native.reject(reason))

    async def release(self) -> None:
        """Returns a job that was not begun, without using one of its attempts."""
        await self._session.run(self._native.release())

    async def progress(self) -> None:
        """Restarts its `ack_wait`. Raises `JobLost` if this worker no longer holds it."""
        await self._session.run(self._native.progress())

    async def renew(self) -> float:
        """Like `progress`, and returns the seconds that are left."""
        return await self._session.run(self._native.renew())

    async def __aenter__(self) -> Self:
        self._enter()
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None = None, *_: object) -> None:
        if self._traces:
            self._traces.pop().__exit__(kind, error, error.__traceback__ if error else None)
        if self._native.is_settled():
            return

        error = None if error is None else ungrouped(error)
        if self.cancelled:
            # The block may have left its work to the next holder.
            self._native.fail("", None)
        elif kind is None:
            await self._session.run(self._native.ack())
        elif isinstance(error, GiveUp):
            self._native.reject(reason_of(error))
        else:
            reason = kind.__name__ if error is None else reason_of(error)
            self._native.fail(reason, error.delay if isinstance(error, Retry) else None)


async def _work(session: Session, name: str, consumer: _native.Consumer, options: WorkOptions) -> Feed[Job]:
    # A program that sets `ack_wait` may count on it as a time limit.
    renews = options.get("ack_wait") is None
    source = await session.run(consumer.work())
    return Feed(session, name, source, lambda row: _rows.stored(Job, row[0], *row[1:], session, renews, name))


class Managed:
    """What streams, buckets and queues have in common."""

    _KIND: ClassVar[str]

    def __init__(self, session: Session, name: str) -> None:
        self.name = name
        self._session, self._stream = session, _native.Stream(session.native, name)

    def __repr__(self) -> str:
        return f"<sinew.{type(self).__name__} {self.name}>"

    async def create(self, **options: Unpack[StreamOptions]) -> None:
        """Creates it. Raises `Conflict` if it exists with other settings."""
        await self._session.run(self._stream.create(self._KIND, options))

    async def update(self, **options: Unpack[StreamOptions]) -> None:
        """Changes the given settings. Lower limits remove messages at once."""
        await self._session.run(self._stream.update(options))

    async def info(self) -> StreamInfo:
        """Its settings and size."""
        return _rows.stream_info(await self._session.run(self._stream.info()))

    async def replies(self) -> str:
        """Which requests of NATS clients it acknowledges: "always", "if-unanswered" or "never"."""
        return await self._session.run(self._stream.replies())

    async def consumers(self) -> list[ConsumerInfo]:
        """Its consumers and their progress."""
        return [ConsumerInfo(*row) for row in await self._session.run(self._stream.consumers())]

    async def schedules(self) -> list[ScheduleInfo]:
        """Its schedules, sorted by name."""
        return [_rows.schedule_info(row) for row in await self._session.run(_native.list_schedules(self._stream))]

    async def unschedule(self, name: str) -> bool:
        """Removes a schedule, and returns whether it existed. What it has added stays."""
        return await self._session.run(_native.unschedule(self._stream, name))

    async def remove(self) -> None:
        """Removes it with all its messages and consumers."""
        await self._session.run(self._stream.remove(None))


class Stream(Managed):
    """Stores all messages on some topics, and numbers them from 1."""

    _KIND = "stream"

    @opens
    async def read(
        self, start: Start = "first", *, filter: str | Sequence[str] = (), follow: bool = True, stale: bool = False
    ) -> Feed[StoredMessage]:
        """The stored messages and then, with `follow`, the new ones: each once and in order, across reconnects.

        A number resumes: what was removed from there on is reported as `Lagged`. One beyond the next raises `Conflict`.
        Without `follow` it needs the store's leader, unless `stale` accepts data that may be out of date.
        """
        reading = self._stream.read(_position(start), as_list(filter), follow or stale)
        source, is_stale = await self._session.run(reading)
        return Feed(self._session, self.name, source, _rows.message, follow, is_stale)

    @opens
    async def consume(
        self, consumer: str, *, start: Start = "first", filter: str | Sequence[str] = (), **options: Unpack[WorkOptions]
    ) -> Feed[Job]:
        """Shares the messages with the other workers that name this consumer. `start` applies only to a new one."""
        return await _work(self._session, self.name, self._consumer(consumer, start, filter, **options), options)

    async def run(
        self,
        consumer: str,
        handler: Callable[..., Any],
        *,
        start: Start = "first",
        filter: str | Sequence[str] = (),
        **options: Unpack[RunOptions],
    ) -> None:
        """Like `Queue.run`, for the messages of a consumer."""
        runner = Runner(self._session, self.name, handler)
        await runner._run(self._consumer(consumer, start, filter, **work_options(options)), options)

    @opens
    async def runner(
        self,
        consumer: str,
        handler: Callable[..., Any],
        *,
        start: Start = "first",
        filter: str | Sequence[str] = (),
        **options: Unpack[RunOptions],
    ) -> Runner:
        """Like `Queue.runner`, for the messages of a consumer."""
        runner = Runner(self._session, self.name, handler)
        return await runner._open(self._consumer(consumer, start, filter, **work_options(options)), options)

    def _consumer(
        self, name: str, start: Start = "first", filter: str | Sequence[str] = (), /, **options: object
    ) -> _native.Consumer:
        return _native.Consumer(self._stream, name, as_list(filter), {**options, "start": _position(start)})

    async def jobs(self, consumer: str, state: JobState | None = None, *, limit: int = 100) -> list[JobInfo]:
        """A consumer's unfinished messages, oldest first."""
        return [_rows.job_info(row) for row in await self._session.run(self._consumer(consumer).jobs(state, limit))]

    async def order(self, consumer: str) -> str:
        """A consumer's `order_by`: "none", "topic", "keyed", or tokens such as "2,3"."""
        return await self._session.run(self._consumer(consumer).order())

    async def get(self, seq: int, *, filter: str | Sequence[str] = ()) -> StoredMessage | None:
        """The message with this number."""
        row = await self._session.run(self._stream.get(seq, as_list(filter)))
        return None if row is None else _rows.message(row)

    async def last(self, filter: str | Sequence[str] = ()) -> StoredMessage | None:
        """The newest message that matches."""
        row = await self._session.run(self._stream.get(None, as_list(filter)))
        return None if row is None else _rows.message(row)

    async def topics(self, filter: str | Sequence[str] = ()) -> list[TopicInfo]:
        """The topics that match and have messages, sorted."""
        return [TopicInfo(*row) for row in await self._session.run(self._stream.topics(as_list(filter)))]

    async def purge(self, filter: str | Sequence[str] | None = None, **options: Unpack[PurgeOptions]) -> int:
        """Removes the messages that match, or without a filter all, and returns their number."""
        if filter is not None and not as_list(filter):
            return 0
        return await self._session.run(self._stream.purge(as_list(filter), options))

    async def remove_consumer(self, consumer: str) -> None:
        """Removes a consumer, and ends its workers."""
        await self._session.run(self._stream.remove(consumer))


class Bucket(Managed):
    """The last values of each key. A key has the form of a topic. The first use creates the bucket."""

    _KIND = "bucket"
    _bucket: _native.Bucket | None = None

    async def _open(self) -> _native.Bucket:
        if self._bucket is None:
            self._bucket = await self._session.run(_native.open_bucket(self._session.native, self.name))
        return self._bucket

    async def get(self, key: str, *, stale: bool = False) -> Entry | None:
        """The key's value, after all acknowledged writes. `stale` skips the check with the leader."""
        row = await self._session.run((await self._open()).get(key, stale))
        return None if row is None else _rows.entry(row)

    async def put(self, key: str, value: object, **options: Unpack[PutOptions]) -> int:
        """Sets the key's value, and returns its new revision."""
        encoded, mark = _codec.encode(value)
        return await self._session.run((await self._open()).put(key, encoded, {**options, "_mark": mark}))

    async def delete(self, key: str, *, if_revision: int | None = None) -> int:
        """Deletes the key, and returns the revision of that."""
        return await self._session.run((await self._open()).put(key, None, {"if_revision": if_revision}))

    async def purge(self, key: str, *, if_revision: int | None = None) -> int:
        """Like `delete`, and also removes the key's history."""
        return await self._session.run((await self._open()).purge(key, if_revision))

    async def entries(self, pattern: str = ">", *, stale: bool = False) -> list[Entry]:
        """The current values of the keys that match, sorted by key. With `stale`, it works without a leader."""
        return [_rows.entry(row) for row in await self._session.run((await self._open()).entries(pattern, stale))]

    async def keys(self, pattern: str = ">") -> list[str]:
        """The keys that match and have a value, sorted. Unlike `entries`, it reads no values."""
        return await self._session.run((await self._open()).keys(pattern))

    async def history(self, key: str, *, stale: bool = False) -> list[Entry]:
        """The stored revisions of a key, oldest first. With `stale`, it works without a leader."""
        return [_rows.entry(row) for row in await self._session.run((await self._open()).history(key, stale))]

    @opens
    async def watch(self, pattern: str = ">") -> Feed[Entry]:
        """The current values of the keys that match, and then each change."""
        return Feed(self._session, self.name, await self._session.run((await self._open()).watch(pattern)), _rows.entry)


class Queue(Managed):
    """Jobs, each of which is kept until a worker acknowledges it. The first use creates the queue."""

    _KIND = "queue"
    _queue: _native.Queue | None = None

    async def _open(self) -> _native.Queue:
        if self._queue is None:
            self._queue = await self._session.run(_native.open_queue(self._session.native, self.name))
        return self._queue

    async def push(self, payload: object, **options: Unpack[PushOptions]) -> Stored:
        """Adds a job, and waits until it is on disk."""
        return await (await self.send(payload, **options)).wait()

    async def send(self, payload: object, **options: Unpack[PushOptions]) -> Receipt:
        """Like `push`, but returns once the job is queued. Keep many receipts open for a high rate."""
        push = (await self._open()).push(*_codec.pack(payload, _trace.traced(options)))
        return Receipt(self._session, await self._session.run(push))

    async def schedule(self, name: str, payload: object = _codec.NOTHING, **options: Unpack[ScheduleOptions]) -> None:
        """Makes the store add this job by `every` or by `cron`.

        It replaces the schedule of this name. With the same timing its next tick stays, so call it at each start.
        """
        await self._session.run(_native.schedule(await self._open(), name, *_codec.pack(payload, options)))

    @opens
    async def work(self, **options: Unpack[WorkOptions]) -> Feed[Job]:
        """Starts a worker, which gets a share of the jobs, each at least once."""
        return await _work(self._session, self.name, (await self._open()).consumer(options), options)

    async def run(self, handler: Callable[..., Any], **options: Unpack[RunOptions]) -> None:
        """Runs the handler for each job until SIGTERM or Ctrl-C, and then finishes the jobs that have begun.

        The handler gets the payload as its annotation says, or without one an `Attempt`. A `def` runs in a thread.
        If it raises, the exception is logged and stored with the job, which is retried.
        """
        runner = Runner(self._session, self.name, handler)
        await runner._run((await self._open()).consumer(work_options(options)), options)

    @opens
    async def runner(self, handler: Callable[..., Any], **options: Unpack[RunOptions]) -> Runner:
        """Like `run`, but in the background of a program, and until it is closed. It leaves signals alone."""
        runner = Runner(self._session, self.name, handler)
        return await runner._open((await self._open()).consumer(work_options(options)), options)

    async def jobs(self, state: JobState | None = None, *, limit: int = 100) -> list[JobInfo]:
        """The unfinished jobs, oldest first."""
        consumer = (await self._open()).consumer({})
        return [_rows.job_info(row) for row in await self._session.run(consumer.jobs(state, limit))]

    async def cancel(self, seq: int) -> bool:
        """Removes a job that waits or runs, and frees its id. Returns whether there was one."""
        return await self._session.run((await self._open()).cancel(seq))

    async def order(self) -> str:
        """Its `order_by`. The order by key is called "topic"."""
        return await self._session.run((await self._open()).consumer({}).order())

    async def purge(self, **options: Unpack[PurgeOptions]) -> int:
        """Removes the jobs, and returns their number."""
        return await self._session.run(self._stream.purge([], options))


class DeadLetters:
    """The messages of one queue or stream that have used up their attempts, or were given up."""

    def __init__(self, session: Session, name: str) -> None:
        self.name = name
        self._session = session
        self._source = _native.Stream(session.native, name)

    def __repr__(self) -> str:
        return f"<sinew.DeadLetters {self.name}>"

    async def requeue(self, seq: int | None = None) -> int:
        """Gives all letters, or the one with this `seq`, back to their queue or consumer. Returns their number."""
        return await self._session.run(self._source.clear_dead(seq, True))

    async def republish(self, seq: int | None = None) -> int:
        """Like `requeue`, but stores them again on their topics, for all consumers."""
        return await self._session.run(self._source.republish_dead(seq))

    async def discard(self, seq: int | None = None) -> int:
        """Removes all letters, or the one with this `seq`. Returns their number."""
        return await self._session.run(self._source.clear_dead(seq, False))

    async def list(self, *, limit: int | None = None) -> list[StoredMessage]:
        """The letters, oldest first, each with its `attempts` and its last `error`."""
        try:
            reader = await Stream(self._session, "dead-letters").read(filter=f"$dead.{self.name}.>", follow=False)
        except NotFound:  # The realm has never had a consumer.
            return []

        letters: list[StoredMessage] = []
        async with reader:
            while len(letters) != limit and (letter := await anext(reader, None)):
                letters.append(letter)
        return letters
