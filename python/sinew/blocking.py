"""The same API without `await`. It needs no event loop, and does not mind a running one, as in Jupyter.

Each class wraps its namesake in `sinew`, and has no logic of its own.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Generic, Self, TypeVar, Unpack, overload

from . import _client, _feeds, _open_call, _services, _views
from ._codec import BYTES, NOTHING, as_bytes
from ._kinds import Kind, Result
from ._lazy import Module, exports
from ._native import Message
from ._node import Node
from ._trace import OPENTELEMETRY, current, handled
from ._waiting import BLOCKING, block, finish
from ._wrapping import Feed, _blocks, _Closing, _feed, _iterate, _opens, _same, _wraps

if TYPE_CHECKING:
    from . import _blocking_store, records
    from . import options as _options
    from ._blocking_store import Bucket, DeadLetters, Job, Lock, Objects, Queue, Receipt, Runner, Stream, Transaction
else:
    _blocking_store = Module("._blocking_store")
    _options = Module(".options")
    records = Module(".records")

    _STORE = "Bucket DeadLetters Job Lock Objects Queue Receipt Runner Stream Transaction".split()
    __getattr__, __dir__ = exports(__name__, dict.fromkeys(_STORE, "_blocking_store"))

__all__ = [
    "Announcement", "Bucket", "Client", "DeadLetters", "Demand", "Feed", "Job", "Lock", "Objects", "PresenceView",
    "Queue", "Receipt", "RetainedView", "Runner", "Serving", "Stream", "Subscription", "Transaction", "View", "connect",
    "embedded", "OpenCall",
]  # fmt: skip

T = TypeVar("T")
F = TypeVar("F", bound=Callable[..., Any])


class Subscription(Feed[Message]):
    __doc__ = _feeds.Subscription.__doc__

    _inner: _feeds.Subscription

    set_every = _same(_feeds.Subscription.set_every)
    stop = _blocks(_feeds.Subscription.stop)

    def __iter__(self) -> Iterator[Message]:
        return self._inner._messages()

    def next(self, timeout: _options.Time | None = None) -> Message:
        """The next message. Raises `TimedOut` after the timeout, and `Ended` after the last message."""
        return self._inner._next_message(timeout)


class Demand(_Closing[_feeds.Demand]):
    __doc__ = _feeds.Demand.__doc__

    due = _blocks(_feeds.Demand.due)
    changed = _blocks(_feeds.Demand.changed)

    def __iter__(self) -> Iterator[None]:
        return _iterate(aiter(self._inner))

    @property
    def every(self) -> float:
        return self._inner.every

    @property
    def batch(self) -> int:
        return self._inner.batch

    @property
    def wanted(self) -> bool:
        return self._inner.wanted


class Announcement(_Closing[_services.Announcement]):
    __doc__ = _services.Announcement.__doc__

    wait_closed = _blocks(_services.Announcement.wait_closed)

    @property
    def name(self) -> str:
        return self._inner.name

    @property
    def announced(self) -> bool:
        return self._inner.announced

    def update(self, metadata: Mapping[str, str]) -> None:
        """Like `sinew.Announcement.update`."""
        finish(self._inner.update(metadata))


class Serving(Announcement):
    __doc__ = _services.Serving.__doc__

    set_health = _same(_services.Serving.set_health)


class OpenCall(_Closing[_open_call.OpenCall[Result]], Generic[Result]):
    __doc__ = _open_call.OpenCall.__doc__

    send = _blocks(_open_call.OpenCall.send)
    finish = _blocks(_open_call.OpenCall.finish)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Result:
        return next(_iterate(self._inner))


class View(_Closing[_views.View[T]]):
    __doc__ = _views.View.__doc__

    wait_complete = _blocks(_views.View.wait_complete)

    def __len__(self) -> int:
        return len(self._inner)

    def __contains__(self, name: object) -> bool:
        return name in self._inner

    @property
    def complete(self) -> bool:
        return self._inner.complete

    def changes(self) -> Iterator[records.ViewChange[T]]:
        """Like `sinew.View.changes`."""
        return _iterate(self._inner.changes())

    def next(self, timeout: _options.Time | None = None) -> records.ViewChange[T]:
        """Like `sinew.View.next`."""
        return finish(self._inner.next(timeout))


class PresenceView(View["records.Presence"]):
    __doc__ = _views.PresenceView.__doc__

    _inner: _views.PresenceView

    get = _same(_views.PresenceView.get)

    def __iter__(self) -> Iterator[records.ViewChange[records.Presence]]:
        return self.changes()

    @property
    def instances(self) -> list[records.Presence]:
        return self._inner.instances


class RetainedView(View[Message], _views.Values):
    """A read-only mapping from the topics that match a pattern to their retained values.

    As with any mapping, `for` yields the topics. `changes()` yields the changes.
    """

    def __init__(self, inner: _views.RetainedView) -> None:
        super().__init__(inner)
        self._native = inner._native


class Client(_Closing[_client.Client]):
    """A connection to the mesh, which reconnects by itself. Any thread may use it.

    In payloads, arguments and results, bytes stay bytes, a `str` is UTF-8, and other values are JSON or arrays.
    """

    def __init__(self, inner: _client.Client) -> None:
        self._inner, self._try_publish = inner, inner._try_publish

    @property
    def id(self) -> str:
        return self._inner.id

    @property
    def stale_reads(self) -> int:
        return self._inner.stale_reads

    @property
    def connection(self) -> records.Connection | None:
        return self._inner.connection

    @property
    def node(self) -> Node:
        return self._inner.node

    def publish(self, topic: str, payload: object = NOTHING, **options: Unpack[_options.PublishOptions]) -> None:
        """Queues a message, which each subscriber gets at most once. Waits up to `send_timeout` for room."""
        is_traced = (handled() or OPENTELEMETRY in sys.modules) and current()
        if options or is_traced or not self._try_publish(topic, payload):
            finish(self._inner._publish(topic, payload, options))

    events = _wraps(_client.Client.events, _feed)
    publish_reported = _blocks(_client.Client.publish_reported)
    publish_acked = _blocks(_client.Client.publish_acked)
    publish_durable = _blocks(_client.Client.publish_durable)
    send_durable = _opens(_client.Client.send_durable, lambda inner: _blocking_store.Receipt(inner))
    transaction = _wraps(_client.Client.transaction, lambda inner: _blocking_store.Transaction(inner))
    outcome = _blocks(_client.Client.outcome)
    flush = _blocks(_client.Client.flush)
    subscribe = _opens(_client.Client.subscribe, Subscription)
    settle = _blocks(_client.Client.settle)
    demand = _opens(_client.Client.demand, Demand)
    announce = _opens(_client.Client.announce, Announcement)
    lookup = _blocks(_client.Client.lookup)
    lookup_report = _blocks(_client.Client.lookup_report)
    shutdown = _blocks(_client.Client.shutdown)
    services = _blocks(_client.Client.services)
    services_report = _blocks(_client.Client.services_report)
    watch_services = _opens(_client.Client.watch_services, _feed)
    presence = _opens(_client.Client.presence, PresenceView)
    retained = _opens(_client.Client.retained, RetainedView)
    find = _blocks(_client.Client.find)
    stream = _wraps(_client.Client.stream, lambda inner: _blocking_store.Stream(inner))
    bucket = _wraps(_client.Client.bucket, lambda inner: _blocking_store.Bucket(inner))
    queue = _wraps(_client.Client.queue, lambda inner: _blocking_store.Queue(inner))
    objects = _wraps(_client.Client.objects, lambda inner: _blocking_store.Objects(inner))
    dead_letters = _wraps(_client.Client.dead_letters, lambda inner: _blocking_store.DeadLetters(inner))
    lock = _opens(_client.Client.lock, lambda inner: _blocking_store.Lock(inner))
    streams = _blocks(_client.Client.streams)
    wait_closed = _blocks(_client.Client.wait_closed)
    describe = _blocks(_client.Client.describe)
    wrap_calls = _same(_client.Client.wrap_calls)
    wrap_handlers = _same(_client.Client.wrap_handlers)

    # Spelled out, because a derived signature would lose the default of `Result`.
    def call(
        self,
        name: str,
        argument: object = NOTHING,
        *,
        result: Kind[Result] = BYTES,
        **options: Unpack[_options.CallOptions],
    ) -> Result:
        """Like `sinew.Client.call`."""
        inner = self._inner
        if inner._call_hooks:
            return finish(inner.call(name, argument, result=result, **options))

        # The path of nearly every call, so it does without the layers of coroutines.
        decode = as_bytes if result is bytes else _client._reader(result)
        row = block(inner._begin_call(name, argument, options, False, decode is None))
        answer: Result = row[0] if result is bytes and row[1] != "arrays" else _client._read(decode, *row)
        return answer

    def request(
        self,
        name: str,
        argument: object = NOTHING,
        *,
        result: Kind[Result] = BYTES,
        **options: Unpack[_options.CallOptions],
    ) -> Result:
        """Like `sinew.Client.request`."""
        return finish(self._inner.request(name, argument, result=result, **options))

    def upload(
        self,
        name: str,
        items: Iterable[object],
        *,
        result: Kind[Result] = BYTES,
        **options: Unpack[_options.CallOptions],
    ) -> Result:
        """Like `sinew.Client.upload`."""
        return finish(self._inner.upload(name, items, result=result, **options))

    def call_stream(
        self,
        name: str,
        argument: object = NOTHING,
        *,
        result: Kind[Result] = BYTES,
        **options: Unpack[_options.CallOptions],
    ) -> Generator[Result, None, None]:
        """Like `sinew.Client.call_stream`."""
        return _iterate(self._inner.call_stream(name, argument, result=result, **options))

    def open(
        self, name: str, *, result: Kind[Result] = BYTES, **options: Unpack[_options.CallOptions]
    ) -> OpenCall[Result]:
        """Like `sinew.Client.open`."""
        return OpenCall(finish(self._inner._open(name, result, options)))

    def exchange(
        self,
        name: str,
        items: Iterable[object],
        *,
        result: Kind[Result] = BYTES,
        **options: Unpack[_options.CallOptions],
    ) -> Generator[Result, None, None]:
        """Like `sinew.Client.exchange`."""
        return _iterate(self._inner.exchange(name, items, result=result, **options))

    def gather(
        self,
        name: str,
        argument: object = NOTHING,
        *,
        result: Kind[Result] = BYTES,
        answers: int = 0,
        **options: Unpack[_options.CallOptions],
    ) -> Generator[records.Answer[Result], None, None]:
        """Like `sinew.Client.gather`."""
        return _iterate(self._inner.gather(name, argument, result=result, answers=answers, **options))

    @overload
    def serve(self, name: str, **options: Unpack[_options.ServeOptions]) -> Callable[[F], F]: ...

    @overload
    def serve(self, name: str, handler: Callable[..., Any], **options: Unpack[_options.ServeOptions]) -> Serving: ...

    def serve(
        self, name: str, handler: Callable[..., Any] | None = None, **options: Unpack[_options.ServeOptions]
    ) -> Callable[[F], F] | Serving:
        """Serves a procedure, as a decorator or with a handler. Calls run in threads."""
        if handler is not None:
            return Serving(finish(self._inner._serve(name, handler, options)))

        def decorate(function: F) -> F:
            self.serve(name, function, **options)
            return function

        return decorate


def connect(servers: str | Sequence[str] | None = None, **options: Unpack[_options.ConnectOptions]) -> Client:
    """Like `sinew.connect`."""
    return Client(finish(_client.open_connected(BLOCKING, servers, options)))


def embedded(**options: Unpack[_options.NodeOptions]) -> Client:
    """Like `sinew.embedded`."""
    return Client(finish(_client.open_embedded(BLOCKING, options)))
