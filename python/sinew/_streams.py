"""Streams, buckets and queues."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any, ClassVar, Self, Unpack

from . import _codec, _native
from ._feeds import Feed
from ._session import Session
from ._waiting import opens
from .options import PushOptions, PutOptions, Start, StreamOptions, Time, WorkOptions
from .records import ConsumerInfo, Entry, Stored, StoredMessage, StreamInfo


def as_list(texts: str | Sequence[str] | None) -> list[str]:
    return [texts] if isinstance(texts, str) else list(texts or ())


def _position(start: Start) -> tuple[str, int]:
    if isinstance(start, datetime | timedelta):
        seconds = start.timestamp() if isinstance(start, datetime) else time.time() - start.total_seconds()
        return "time", max(0, int(seconds * 1000))
    return ("seq", start) if isinstance(start, int) else (str(start), 0)


def _stored_fields(row: Any) -> tuple[str, bytes, Any, bytes | None, int, datetime, bool, Any]:
    message, stored, deleted, source = row
    when = datetime.fromtimestamp(stored, UTC)
    return message.topic, message.payload, message.raw_headers, message.id, message.seq, when, deleted, source


def _entry(row: Any) -> Entry:
    key, value, revision, stored, deleted = row
    return Entry(key, value, revision, datetime.fromtimestamp(stored, UTC), deleted)


def stream_info(row: Any) -> StreamInfo:
    return StreamInfo(*(column for part in row for column in part))


class Receipt:
    """A message that is on its way to the disks. Dropping the receipt does not recall it."""

    def __init__(self, session: Session, native: _native.Receipt) -> None:
        self._session, self._native = session, native

    async def wait(self) -> Stored:
        """Waits until a majority of the replicas has it."""
        return Stored(*await self._session.run(self._native.wait()))


@dataclass(frozen=True, slots=True)
class Delivery(StoredMessage):
    """A message that a worker has to settle. One that is dropped unsettled counts as failed, and comes again."""

    deliveries: int
    """Including this one."""
    ack_wait: float
    """Call `progress` more often than this during a longer job."""
    _native: _native.Delivery = field(repr=False, compare=False)
    _session: Session = field(repr=False, compare=False)


class Job(Delivery):
    """A message for a worker. `async with job` acknowledges it, or reports a failure if the block raises."""

    __slots__ = ()

    async def ack(self, *, wait: bool = True) -> None:
        """Reports that it is done. Without `wait` it returns before that is stored."""
        confirmation = self._native.ack()
        if wait:
            await self._session.run(confirmation)

    async def nak(self, delay: Time = 0) -> None:
        """Reports a failure, and has it delivered again after the delay."""
        await self._session.run(self._native.nak(delay))

    async def term(self) -> None:
        """Makes it a dead letter now."""
        await self._session.run(self._native.term())

    async def progress(self) -> None:
        """Restarts its `ack_wait`."""
        await self._session.run(self._native.progress())

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is not None:
            self._native.fail()
        elif not self._native.is_settled():
            await self.ack()


def _jobs(session: Session, name: str, source: _native.Source) -> Feed[Job]:
    return Feed(session, name, source, lambda row: Job(*_stored_fields(row[0]), row[1], row[2], row[3], session))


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
        return stream_info(await self._session.run(self._stream.info()))

    async def consumers(self) -> list[ConsumerInfo]:
        """Its consumers and their progress."""
        return [ConsumerInfo(*row) for row in await self._session.run(self._stream.consumers())]

    async def remove(self) -> None:
        """Removes it with all its messages and consumers."""
        await self._session.run(self._stream.remove(None))


class Stream(Managed):
    """Stores all messages on some topics, and numbers them from 1."""

    _KIND = "stream"

    @opens
    async def read(
        self, start: Start = "first", *, filter: str | Sequence[str] = (), follow: bool = True
    ) -> Feed[StoredMessage]:
        """The stored messages and then, with `follow`, the new ones: each once and in order, across reconnects."""
        source = await self._session.run(self._stream.read(_position(start), as_list(filter)))
        return Feed(self._session, self.name, source, lambda row: StoredMessage(*_stored_fields(row)), follow)

    @opens
    async def consume(
        self, consumer: str, *, start: Start = "first", filter: str | Sequence[str] = (), **options: Unpack[WorkOptions]
    ) -> Feed[Job]:
        """Shares the messages with the other workers that name this consumer. `start` applies only to a new one."""
        work = _native.consume(self._stream, consumer, as_list(filter), {**options, "start": _position(start)})
        return _jobs(self._session, self.name, await self._session.run(work))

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
        return None if row is None else _entry(row)

    async def put(self, key: str, value: object, **options: Unpack[PutOptions]) -> int:
        """Sets the key's value, and returns its new revision."""
        return await self._session.run((await self._open()).put(key, _codec.encode(value), options))

    async def delete(self, key: str, *, if_revision: int | None = None) -> int:
        """Deletes the key, and returns the revision of that."""
        return await self._session.run((await self._open()).put(key, None, {"if_revision": if_revision}))

    async def entries(self, pattern: str = ">") -> list[Entry]:
        """The current values of the keys that match, sorted by key."""
        return [_entry(row) for row in await self._session.run((await self._open()).entries(pattern))]

    async def history(self, key: str) -> list[Entry]:
        """The stored revisions of a key, oldest first."""
        return [_entry(row) for row in await self._session.run((await self._open()).history(key))]

    @opens
    async def watch(self, pattern: str = ">") -> Feed[Entry]:
        """The current values of the keys that match, and then each change."""
        return Feed(self._session, self.name, await self._session.run((await self._open()).watch(pattern)), _entry)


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
        push = (await self._open()).push(_codec.encode(payload), options)
        return Receipt(self._session, await self._session.run(push))

    @opens
    async def work(self, **options: Unpack[WorkOptions]) -> Feed[Job]:
        """Starts a worker, which gets a share of the jobs, each at least once."""
        return _jobs(self._session, self.name, await self._session.run((await self._open()).work(options)))
