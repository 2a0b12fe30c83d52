"""Several writes of which all take effect, or none."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Protocol, Self, TypeVar, Unpack

from . import _codec, _native
from ._attempt import Attempt
from ._payloads import Payload
from ._session import Session
from ._streams import Bucket, Delivery, Queue
from ._trace import traced
from .errors import Error, WrongRevision
from .options import DurableOptions, PushOptions, PutOptions
from .records import Stored

Handle = TypeVar("Handle", Bucket, Queue)


class Named(Protocol):
    """A bucket or a queue, with or without asyncio."""

    @property
    def name(self) -> str: ...


class Transaction:
    """Messages, keys and jobs that are stored together or not at all. `with` commits them unless its block raises.

    Nothing is sent before the commit. Conditions are about the state before the transaction.
    """

    stored: list[Stored]
    """After the commit: a result for each message, key and new job, in their order."""

    def __init__(self, session: Session) -> None:
        self.stored = []
        self._session = session
        self._native = _native.Transaction(session.native)
        # They run at the commit, because opening a bucket or a queue may have to wait.
        self._steps: list[Callable[[], Awaitable[None] | None]] = []
        self._handles: dict[str, Bucket | Queue] = {}
        self._jobs: list[_native.Delivery] = []
        # The keys and topics that have a condition, each with the revision that it expects.
        self._conditions: list[tuple[str, int | None]] = []
        self._has_ended = False

    def __repr__(self) -> str:
        return f"<sinew.Transaction of {len(self._steps)} parts>"

    def publish(self, topic: str, payload: object = _codec.NOTHING, **options: Unpack[DurableOptions]) -> None:
        """Stores a message in the stream of its topic."""
        packed = _codec.pack(payload, traced(options))
        self._add(lambda: self._native.publish(self._session.native, topic, *packed))
        self._conditions.append((topic, options.get("if_last")))

    def put(self, bucket: Named | str, key: str, value: object, **options: Unpack[PutOptions]) -> None:
        """Sets a key."""
        encoded, mark = _codec.encode(value)
        self._change(self._handle(Bucket, bucket), key, encoded, {**options, "_mark": mark})

    def delete(self, bucket: Named | str, key: str, *, if_revision: int | None = None) -> None:
        """Deletes a key."""
        self._change(self._handle(Bucket, bucket), key, None, {"if_revision": if_revision})

    def push(self, queue: Named | str, payload: object, **options: Unpack[PushOptions]) -> None:
        """Adds a job to a queue."""
        handle = self._handle(Queue, queue)
        packed = _codec.pack(payload, traced(options))

        async def step() -> None:
            self._native.push(await handle._open(), *packed)

        self._add(step)

    def finish(self, job: Attempt | Delivery) -> None:
        """Finishes a job, which must still be open. So its results are stored once, however often it has run."""
        if not isinstance(job, Attempt | Delivery):
            raise TypeError("finish takes a sinew.Job, or a handler's parameter of the type sinew.Attempt")

        # An attempt that a test has made is in no queue.
        native = job._attempt if isinstance(job, Attempt) else job._native
        if native is not None:
            self._add(lambda: self._native.finish(native))
        if isinstance(native, _native.Delivery):
            self._jobs.append(native)

    async def commit(self) -> list[Stored]:
        """Waits until all is on disk. After any error but `UnknownOutcome`, nothing is stored."""
        self._check_open()
        self._has_ended = True

        for step in self._steps:
            if opening := step():
                await opening
        try:
            self.stored = [Stored(*row) for row in await self._session.run(self._native.commit())]
        except WrongRevision as error:
            # The store names only the revisions, which several parts may share.
            if names := [name for name, revision in self._conditions if revision == error._expected]:
                error.args = (f"{' or '.join(names)}: {error}",)
            raise

        # This only ends their renewals.
        for job in self._jobs:
            if not job.is_settled():
                job.ack()
        return self.stored

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is None and not self._has_ended:
            await self.commit()
        self._has_ended = True

    def _check_open(self) -> None:
        if self._has_ended:
            raise Error("this transaction has ended: start another")

    def _add(self, step: Callable[[], Awaitable[None] | None]) -> None:
        self._check_open()
        self._steps.append(step)

    def _change(self, bucket: Bucket, key: str, value: Payload | None, options: dict[str, Any]) -> None:
        async def step() -> None:
            self._native.put(await bucket._open(), key, value, options)

        self._add(step)
        self._conditions.append((f"{bucket.name}/{key}", options.get("if_revision")))

    def _handle(self, kind: type[Handle], given: Named | str) -> Handle:
        handle: object = getattr(given, "_inner", given)
        if isinstance(given, str):
            handle = self._handles.setdefault(given, kind(self._session, given))
        if not isinstance(handle, kind):
            raise TypeError(f"expected a {kind.__name__} or its name, not {given!r}")
        return handle
