"""The values that operations return."""

from __future__ import annotations

import contextlib
import copyreg
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, fields
from datetime import datetime
from typing import Any, ClassVar, Generic, Literal, TypeAlias, TypeVar

from . import _codec, _marks
from ._kinds import Kind, Result, T
from ._message import Message as Message
from ._payloads import Payload
from .errors import Error

E_co = TypeVar("E_co", covariant=True)
R = TypeVar("R", bound="Readable")


class Readable:
    """Reads the bytes of a record."""

    __slots__ = ()

    # Set by `content_in`.
    _CONTENT: ClassVar[str]
    _content: ClassVar[Callable[[Any], Any]]

    def __repr__(self) -> str:
        record: Any = self
        values = self._fields()
        shown = ", ".join(f"{one.name}={values[one.name]!r}" for one in fields(record) if one.repr)
        return f"{type(self).__qualname__}({shown})"

    def _fields(self) -> dict[str, Any]:
        """The values that the record was made with. Unlike its attributes, they never turn arrays into JSON."""
        record: Any = self
        names = [one.name for one in fields(record)]
        return {name: self._content() if name == self._CONTENT else getattr(self, name) for name in names}

    def _payload(self) -> Payload:
        payload: Payload = self._content()
        return payload

    def _mark(self) -> _marks.Mark:
        raise NotImplementedError

    @property
    def text(self) -> str:
        """The content as text."""
        return _codec.as_bytes(self._payload()).decode()

    def json(self, kind: Kind[T] = Any) -> T:
        """The content, parsed as JSON. Raises ValueError unless it is a `kind`."""
        return _codec.parse(self._payload(), self._mark(), kind)

    def read(self, kind: Kind[T] = Any) -> T:
        """The value that was sent, as a handler's parameter of this type would get it. Raises ValueError."""
        value: T = _codec.decoder(kind)(self._payload(), self._mark())
        return value


def content_in(name: str) -> Callable[[type[R]], type[R]]:
    """Names the field that holds the payload. For arrays the attribute gives JSON, made at its first use."""

    def install(record: Any) -> Any:
        get: Callable[[Any], Any] = lambda self: vars(self)[name]  # noqa: E731
        put: Callable[[Any, Any], None] = lambda self, content: vars(self).update({name: content})  # noqa: E731
        if "__slots__" in vars(record):
            get, put = vars(record)[name].__get__, vars(record)[name].__set__
            # The state that a dataclass pickles by itself would have the JSON.
            record.__reduce__ = lambda self: (vars(copyreg)["__newobj__"], (type(self),), [*self._fields().values()])

        setattr(record, name, property(lambda self: _codec.as_bytes(get(self)), put))
        record._CONTENT, record._content = name, lambda self: get(self)
        return record

    return install


@dataclass(frozen=True)
class Lagged:
    """Messages are missing here: the reader was too slow, or retention removed them."""

    missed: int


@dataclass(frozen=True)
class Resumed:
    """A subscription may have missed messages, while it or a node was cut off. A reader is no longer `Stale`."""


@dataclass(frozen=True)
class CaughtUp:
    """A reader has had all that was stored when it began."""


@dataclass(frozen=True)
class Stale:
    """A reader's node is cut off from the leader, so its data may be old."""


Event: TypeAlias = Lagged | Resumed | CaughtUp | Stale


@dataclass(frozen=True)
class ConnectionEvent:
    kind: Literal[
        "connected", "disconnected", "reconnecting", "resubscribed", "subscription-lost", "service-lost",
        "publish-denied", "lost", "closed", "missed", "other",
    ]  # fmt: skip
    text: str

    def __str__(self) -> str:
        return self.text


@dataclass(frozen=True)
class Connection:
    server: str
    node: str
    max_message_bytes: int


@dataclass(frozen=True)
class Report:
    """What became of a message, in numbers of subscribers."""

    matched: int
    delivered: int
    dropped: int
    unknown: int
    duplicates: int
    complete: bool
    """All expected deliveries succeeded. Also true without subscribers."""
    unreachable: int = 0
    """The nodes that cannot be reached, and had a matching subscriber. The other fields leave those subscribers out."""


@dataclass(frozen=True)
class Settled:
    """How many other nodes know this client's subscriptions, and how many did not answer."""

    nodes: int
    missing: int


@dataclass(frozen=True)
class AnsweredBy:
    """The instance that has answered a call. `provider` and `instance` are those of its `Instance`."""

    provider: str
    instance: int
    version: str | None


@dataclass(frozen=True)
class Description:
    """What a procedure does, takes and returns. The last four are JSON Schemas, or `None` if it states none."""

    about: str | None
    """Its `about`, or else the docstring of a Python handler."""
    version: str | None
    host: str | None
    argument: dict[str, Any] | None
    result: dict[str, Any] | None
    input_item: dict[str, Any] | None
    output_item: dict[str, Any] | None


@content_in("body")
@dataclass(frozen=True, repr=False)
class Reply(Readable):
    """A result with its headers. A handler may return one, and a caller asks for it with `result=Reply`."""

    body: bytes
    headers: Mapping[str, str] = field(default_factory=dict)
    answered_by: AnsweredBy | None = field(default=None, repr=False, compare=False, kw_only=True)
    """`None` for a cached result, for the reply of a subscriber, and if the client's node is older than 0.3.0."""
    _received: tuple[Payload, _marks.Mark] | None = field(default=None, repr=False, compare=False, kw_only=True)

    def _encoded(self) -> tuple[Payload, _marks.Mark]:
        """A reply that a handler passes on keeps its mark."""
        body = self._content()
        with contextlib.suppress(ValueError):
            # After `dataclasses.replace`, the body is the JSON of the arrays.
            if self._received and (body is self._received[0] or body is _codec.as_bytes(*self._received)):
                return self._received
        return _codec.encode(body)

    def _payload(self) -> Payload:
        return self._encoded()[0]

    def _mark(self) -> _marks.Mark:
        return self._encoded()[1]


@dataclass(frozen=True)
class Answer(Generic[Result]):
    """One provider's answer to `gather`."""

    node: str
    provider: str
    error: Error | None
    _result: Any
    instance: int | None = None
    """Tells apart the clients that share the identity `provider`. `None` if the answer stands for a silent node."""

    @property
    def result(self) -> Result:
        """Raises `error` if there is one."""
        if self.error is not None:
            raise self.error
        result: Result = self._result
        return result


@dataclass(frozen=True)
class Instance:
    """One provider of a service."""

    name: str
    node: str
    provider: str
    region: str
    metadata: dict[str, str]
    instance: int = 0
    """Tells apart the clients that share the identity `provider`."""


class Instances(list[Instance]):
    """The providers that a lookup has found. `missing` and `complete` are those of a `LookupReport`."""

    missing: list[str]
    complete: bool


@dataclass(frozen=True)
class LookupReport:
    """The providers of a service, and the nodes that may have further ones."""

    providers: list[Instance]
    missing: list[str]
    """The ids of up to 32 nodes that have not answered. The client's own node is one if it has not met its realm."""
    complete: bool
    """False if a node is missing, or if the providers do not fit into one answer."""


@dataclass(frozen=True)
class Closed:
    """What an embedded node had to give up when it stopped."""

    discarded: int
    """Messages that it had accepted and could not hand over, counted once for each node that lacks them.

    A retained value that no other node has confirmed counts even without subscribers.
    """


@dataclass(frozen=True)
class Service:
    name: str
    instances: int
    nodes: int


class Services(list[Service]):
    """The services of the realm. `missing` and `complete` are those of a `ServicesReport`."""

    missing: list[str]
    complete: bool


@dataclass(frozen=True)
class ServicesReport:
    """The services of the realm, and the nodes that may have further services or instances."""

    services: list[Service]
    missing: list[str]
    complete: bool


@dataclass(frozen=True)
class ServiceChange:
    name: str
    instances: int
    """0 if the service is gone."""


@dataclass(frozen=True)
class Resync:
    """Forget all services: the watch lists them again."""


@dataclass(frozen=True)
class Presence:
    """One instance of a service, in a view of presence."""

    name: str
    provider: str
    """The id of the client that has announced it."""
    instance: int
    """Tells apart the clients that share the identity `provider`."""
    metadata: dict[str, str]
    login: str | None = None
    """The name of that client's login, which its node sets. `None` without a login, and without `show_login`."""


@dataclass(frozen=True)
class ViewChange(Generic[E_co]):
    """A change of one entry of a view, or of whether the view is complete."""

    kind: Literal["added", "updated", "removed", "complete", "incomplete"]
    entry: E_co | None = None
    """The new entry, or the last one before its removal. `None` for "complete" and "incomplete"."""


@dataclass(frozen=True)
class Match:
    name: str
    about: str
    fit: float
    """From 0 to 1. Comparable only within one search."""
    instances: int
    metadata: dict[str, str]


class Found(list[Match]):
    """The matches of a search, best first."""

    missing: int = 0
    """Nodes that did not answer in time."""


@dataclass(frozen=True)
class Stored:
    """A message is on the disks of a majority of the replicas."""

    seq: int
    disks: int
    replicas: int
    duplicate: bool


@content_in("payload")
@dataclass(frozen=True, slots=True, repr=False)
class StoredMessage(Readable):
    topic: str
    payload: bytes
    raw_headers: list[tuple[str, bytes]] = field(repr=False)
    id: bytes | None
    seq: int
    """Its number in the stream."""
    time: datetime
    deleted: bool
    """It marks a key of a bucket as deleted."""
    source: tuple[str, int] | None
    """A dead letter's original topic and number."""
    key: str | None = field(default=None, kw_only=True)
    """The key that a job was pushed with."""
    attempts: int | None = field(default=None, kw_only=True)
    """How often a dead letter was delivered."""
    error: str | None = field(default=None, kw_only=True)
    """Why a dead letter's last attempt has failed."""

    @property
    def ticks(self) -> int:
        """How many ticks the job of a schedule stands for: more than 1 if the schedule has missed some."""
        text = self.headers.get("Sinew-Ticks", "")
        return int(text) if text.isdecimal() else 1

    @property
    def headers(self) -> dict[str, str]:
        return _marks.text_headers(self.raw_headers)

    def _mark(self) -> _marks.Mark:
        return _marks.mark_in(self.raw_headers)


@content_in("value")
@dataclass(frozen=True, slots=True, repr=False)
class Entry(Readable):
    """One revision of a key."""

    key: str
    value: bytes
    revision: int
    time: datetime
    deleted: bool
    _stored_mark: _marks.Mark = field(default=None, repr=False, compare=False)
    is_stale: bool = field(default=False, compare=False)
    """The key may have a newer value: the bucket is a copy that lags, or a listing or a watch has no leader."""

    def _mark(self) -> _marks.Mark:
        return self._stored_mark


@dataclass(frozen=True)
class StreamInfo:
    """Times are in seconds, and `None` is no limit."""

    name: str
    kind: Literal["stream", "bucket", "queue"]
    topics: list[str]
    messages: int
    bytes: int
    first_seq: int
    last_seq: int
    consumers: int
    keep: float | None
    keep_bytes: int | None
    keep_count: int | None
    keep_last: int | None
    full: Literal["drop-oldest", "refuse"]
    dedup: float
    id: int = field(default=0, compare=False)
    """Tells it from earlier streams of the same name."""
    is_stale: bool = field(default=False, compare=False)
    """No leader has confirmed this description, so it may be out of date."""


@dataclass(frozen=True)
class ConsumerInfo:
    name: str
    filter: list[str]
    ack_wait: float
    max_deliveries: int
    pending: int
    in_progress: int
    retrying: int
    dead: int
    missed: int


@dataclass(frozen=True)
class TopicInfo:
    topic: str
    messages: int
    last_seq: int


JobState: TypeAlias = Literal["waiting", "blocked", "delayed", "running", "retrying"]
"""A blocked job waits for an earlier one with its key."""


@dataclass(frozen=True)
class JobInfo:
    seq: int
    topic: str
    key: str | None
    state: JobState
    attempts: int
    due: datetime | None
    """The end of its lease or its delay."""
    error: str | None
    """Why its last attempt has failed."""


@dataclass(frozen=True)
class ScheduleInfo:
    name: str
    topic: str
    """That of what it adds."""
    every: float | None
    """In seconds."""
    cron: str | None
    time_zone: str | None
    next: datetime
    payload: bytes | None
    """None in a stream, and for a client that may not read the queue."""
    owner: str | None = None
    """The login that has set it. None if it has no owner."""
    owner_known: bool = False
    """True in every listing."""
    paused: bool = False
    """Whether it adds nothing, because its owner was revoked or lacks a permission. `next` is then in the year 9999."""
    pause_reason: str | None = None
    """Why it is paused."""


@dataclass(frozen=True)
class ObjectInfo:
    name: str
    size: int
    digest: str
    """`SHA-256=` and the hash in Base64 for URLs."""
    time: datetime
