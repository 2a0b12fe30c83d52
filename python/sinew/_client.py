"""The client, for asyncio. `blocking.py` wraps the same code."""

from __future__ import annotations

import contextlib
import functools
import math
import os
import re
import sys
from collections.abc import (
    AsyncGenerator,
    AsyncIterable,
    AsyncIterator,
    Callable,
    Collection,
    Iterable,
    Mapping,
    Sequence,
)
from typing import TYPE_CHECKING, Any, TypeVar, Unpack, overload

from . import _codec, _marks, _native, _node, _session, _sigterm
from ._arguments import as_list
from ._codec import BYTES, NOTHING
from ._feeds import Demand, Feed, Subscription
from ._kinds import Kind, Result
from ._lazy import Module, exports
from ._log import log
from ._node import Node
from ._open_call import OpenCall
from ._payloads import Decode
from ._services import Announcement, Serving
from ._session import Session
from ._termination import Termination
from ._trace import MAX_CALL_HEADER_BYTES, OPENTELEMETRY, current, handled, traced
from ._views import PresenceView, RetainedView
from ._waiting import ASYNCIO, Closing, Opening, Style, opens
from .errors import ConnectError, Error, InvalidArgument, TimedOut, UnknownOutcome

if TYPE_CHECKING:
    import json

    from . import _handlers, _hooks, _lock, _objects, _rows, _streams, _transaction, records
    from . import options as _options
else:
    json = Module("json")
    _handlers = Module("._handlers")
    _hooks = Module("._hooks")
    _lock = Module("._lock")
    _objects = Module("._objects")
    _rows = Module("._rows")
    _streams = Module("._streams")
    _transaction = Module("._transaction")
    _options = Module(".options")
    records = Module(".records")

    # Pickles of 0.1.5 look for it here.
    __getattr__, __dir__ = exports(__name__, {"Answer": "records"})

F = TypeVar("F", bound=Callable[..., Any])
H = TypeVar("H", bound="_hooks.HandlerHook")
C = TypeVar("C", bound="_hooks.CallHook")

# The variable with the address of the node that the fixture `sinew_client` has started.
TEST_SERVER = "_SINEW_TEST_SERVER"

_ONE_RESULT = "idle_timeout is for a stream of answers: limit a call with one result by its timeout"
_UNSENT = "%s: an item was taken from the source and not sent; send with open() to keep such items"

_DEFAULTS = {"close_timeout": 5.0, "send_timeout": 20.0}


def _reader(kind: Any) -> Decode | None:
    """Decodes results, or is `None` for a `Reply`.

    Made before the call, so that a type that cannot be read fails without executing anything.
    """
    if kind is bytes:
        return _codec.as_bytes
    # Text does not need the records.
    return None if kind is not str and kind is records.Reply else _codec.decoder(kind)


def _read(
    decode: Decode | None,
    body: Any,
    mark: _marks.Mark,
    headers: _marks.RawHeaders = (),
    answerer: tuple[str, int, str | None] | None = None,
) -> Any:
    if decode is None:
        answered_by = records.AnsweredBy(*answerer) if answerer else None
        return records.Reply(body, _marks.text_headers(headers), answered_by=answered_by, _received=(body, mark))
    try:
        return decode(body, mark)
    except ValueError as problem:
        error = InvalidArgument(f"invalid result: {problem}")
        error.executed = "yes"
        raise error from None


class Client(Closing):
    """A connection to the mesh, which reconnects by itself. Any task, thread or event loop may use it.

    In payloads, arguments and results, bytes stay bytes, a `str` is UTF-8, and other values are JSON or arrays.
    """

    def __init__(
        self, session: Session, close_timeout: _options.Time, send_timeout: _options.Time, node: Node | None = None
    ) -> None:
        self._session, self._native, self._run = session, session.native, session.run
        self._try_publish = session.native.try_publish
        self._close_timeout, self._node = close_timeout, node
        self._send_timeout = send_timeout
        self._call_hooks: list[_hooks.Hook] = []

    def __repr__(self) -> str:
        return f"<sinew.Client {'closed' if self._session.is_closed else 'open'}>"

    @property
    def id(self) -> str:
        """The client's identity, which others see as `publisher` and `caller`."""
        return self._native.id()

    @property
    def stale_reads(self) -> int:
        """How many results of the store may have been out of date. It also counts those that cannot carry a mark, such
        as a missing key of a copy that lags."""
        return self._native.stale_reads()

    @property
    def connection(self) -> records.Connection | None:
        """`None` while the client is disconnected."""
        row = self._native.connection()
        return None if row is None else records.Connection(*row)

    @property
    def node(self) -> Node:
        """The node that `embedded` has started."""
        if self._node is None:
            raise AttributeError("only the client of `embedded` has a node")
        return self._node

    def events(self) -> Feed[records.ConnectionEvent]:
        """The changes of the connection from now on."""
        return Feed(self._session, "events", self._native.events(), lambda row: records.ConnectionEvent(*row))

    async def publish(self, topic: str, payload: object = NOTHING, **options: Unpack[_options.PublishOptions]) -> None:
        """Queues a message, which each subscriber gets at most once. Waits up to `send_timeout` for room."""
        is_traced = (handled() or OPENTELEMETRY in sys.modules) and current()
        if options or is_traced or not self._try_publish(topic, payload):
            await self._publish(topic, payload, options)

    async def _publish(self, topic: str, payload: object, options: _options.PublishOptions) -> None:
        _check_retained(payload, options)
        encoded, mark = _codec.encode(payload)
        with_trace = traced(options)
        is_untried = not with_trace and not isinstance(payload, bytes | str)
        if is_untried and self._native.try_publish_encoded(topic, encoded, mark):
            return
        publish = _native.publish(self._native, topic, encoded, _marks.marked(with_trace, mark), False, None)
        await self._send(publish, awaits_answer=bool(options.get("require_subscribers")))
        if not options:
            # The fast way refuses now and then, so that a loop of publishes does not starve the other tasks.
            await self._session.style.sleep(0)

    async def _send(
        self, operation: _native.Operation[Any], awaits_answer: bool, timeout: _options.Time | None = None
    ) -> Any:
        try:
            return await self._session.within(self._send_timeout if timeout is None else timeout, operation)
        except TimedOut as error:
            error.args = (f"{error}: {'the node is behind' if self.connection else 'the client is not connected'}",)
            if awaits_answer:
                error.executed = "maybe"
            raise

    async def publish_reported(
        self, topic: str, payload: object = NOTHING, **options: Unpack[_options.PublishOptions]
    ) -> records.Report:
        """Like `publish`, and reports for how many subscribers the message was queued."""
        _check_retained(payload, options)
        publish = _native.publish(self._native, topic, *_codec.pack(payload, traced(options)), True, None)
        return records.Report(*await self._send(publish, awaits_answer=True))

    async def publish_acked(
        self,
        topic: str,
        payload: object = NOTHING,
        *,
        timeout: _options.Time = 5.0,
        **options: Unpack[_options.PublishOptions],
    ) -> records.Report:
        """Delivers a message at least once, and reports how many subscribers have read it within the timeout."""
        _check_retained(payload, options)
        publish = _native.publish(self._native, topic, *_codec.pack(payload, traced(options)), True, timeout)
        return records.Report(*await self._run(publish))

    async def publish_durable(
        self, topic: str, payload: object = NOTHING, **options: Unpack[_options.DurableOptions]
    ) -> records.Stored:
        """Stores a message in the stream of its topic, and waits until it is on disk."""
        return await (await self.send_durable(topic, payload, **options)).wait()

    async def send_durable(
        self, topic: str, payload: object = NOTHING, **options: Unpack[_options.DurableOptions]
    ) -> _streams.Receipt:
        """Like `publish_durable`, but returns once the message is queued. Keep many receipts open for a high rate."""
        store = _native.store(self._native, topic, *_codec.pack(payload, traced(options)))
        return _streams.Receipt(self._session, await self._run(store))

    def transaction(self) -> _transaction.Transaction:
        """Stores messages, keys and jobs, and finishes jobs: all or nothing."""
        return _transaction.Transaction(self._session)

    async def outcome(self, error: UnknownOutcome) -> records.Stored:
        """Goes on waiting for an unanswered write. Unlike writing again, this cannot store it twice."""
        return await _streams.Receipt(self._session, error._receipt).wait()

    async def flush(self, timeout: _options.Time | None = None) -> None:
        """Waits until the node has processed all that was published. Raises if some of it was denied or may be lost."""
        await self._send(self._native.flush(), awaits_answer=True, timeout=timeout)

    @opens
    async def subscribe(self, pattern: str, **options: Unpack[_options.SubscribeOptions]) -> Subscription:
        """Subscribes to topics: `*` matches one token, and a final `>` one or more."""
        source = await self._run(_native.subscribe(self._native, pattern, options))
        return Subscription(self._session, pattern, source, is_latest=options.get("policy") == "latest")

    async def settle(self, timeout: _options.Time = 5.0) -> records.Settled:
        """Waits until all nodes know the subscriptions and services of this client."""
        return records.Settled(*await self._run(_native.settle(self._native, timeout)))

    @opens
    async def demand(self, topic: str) -> Demand:
        """Follows how often a topic's messages are wanted, so that its source can rest."""
        return Demand(self._session, await self._run(_native.follow_demand(self._native, topic)))

    async def call(
        self,
        name: str,
        argument: object = NOTHING,
        *,
        result: Kind[Result] = BYTES,
        **options: Unpack[_options.CallOptions],
    ) -> Result:
        """Calls one provider, and reads its answer as `result`. An error says whether the call was `executed`."""
        if self._call_hooks:
            async with self._calling(name, options) as hooked:
                return await self._call(name, argument, result, hooked, asks_subscribers=False)
        decode = _codec.as_bytes if result is bytes else _reader(result)
        row = await self._run(self._begin_call(name, argument, options, False, decode is None))
        return row[0] if result is bytes and row[1] != "arrays" else _read(decode, *row)  # type: ignore[no-any-return]

    async def request(
        self,
        name: str,
        argument: object = NOTHING,
        *,
        result: Kind[Result] = BYTES,
        **options: Unpack[_options.CallOptions],
    ) -> Result:
        """Like `call`, but without a provider it asks the topic's subscribers, such as NATS and MQTT responders."""
        if self._call_hooks:
            async with self._calling(name, options) as hooked:
                return await self._call(name, argument, result, hooked, asks_subscribers=True)
        return await self._call(name, argument, result, options, asks_subscribers=True)

    @contextlib.asynccontextmanager
    async def _calling(self, name: str, options: _options.CallOptions) -> AsyncIterator[Mapping[str, Any]]:
        """Runs the hooks around a call, and gives its options. The trace comes last: a hook may start a span."""
        if not self._call_hooks:
            yield traced(options, MAX_CALL_HEADER_BYTES)
            return

        headers = dict(options.get("headers") or {})
        async with _hooks.around(self._call_hooks, self._session.style is ASYNCIO, name, headers):
            yield traced({**options, "headers": headers}, MAX_CALL_HEADER_BYTES)

    async def _call(
        self, name: str, argument: object, kind: Kind[Result], options: Mapping[str, Any], asks_subscribers: bool
    ) -> Result:
        decode = _reader(kind)
        call = self._begin_call(name, argument, options, asks_subscribers, decode is None)
        result: Any = _read(decode, *await self._run(call))
        return result  # type: ignore[no-any-return]

    def _begin_call(
        self, name: str, argument: object, options: Mapping[str, Any], asks_subscribers: bool, is_detailed: bool
    ) -> _native.Operation[tuple[Any, ...]]:
        if "idle_timeout" in options and options["idle_timeout"] is not None:
            raise InvalidArgument(_ONE_RESULT)
        if handled() or OPENTELEMETRY in sys.modules:
            options = traced(options, MAX_CALL_HEADER_BYTES)

        if isinstance(argument, bytes) and "headers" not in options:
            return _native.call(self._native, name, argument, options, asks_subscribers, is_detailed, True)
        return _native.call(self._native, name, *_codec.pack(argument, options), asks_subscribers, is_detailed, False)

    async def call_stream(
        self,
        name: str,
        argument: object = NOTHING,
        *,
        result: Kind[Result] = BYTES,
        **options: Unpack[_options.CallOptions],
    ) -> AsyncGenerator[Result, None]:
        """Sends one argument, and yields the answers. Closing the generator cancels the call."""
        decode = _reader(result)
        async with self._calling(name, options) as hooked:
            opening = _native.open_call(self._native, name, *_codec.pack(argument, hooked), False, decode is None)
            answers, _ = await self._run(opening)
            with contextlib.closing(answers):
                while (answer := await self._run(answers.next())) is not None:
                    yield _read(decode, *answer)

    def open(
        self, name: str, *, result: Kind[Result] = BYTES, **options: Unpack[_options.CallOptions]
    ) -> Opening[OpenCall[Result]]:
        """Opens a call with a stream in each direction. Unlike with `exchange`, the program sends each item itself."""
        return Opening(self._open(name, result, options))

    async def _open(self, name: str, result: Kind[Result], options: _options.CallOptions) -> OpenCall[Result]:
        decode = _reader(result)
        async with contextlib.AsyncExitStack() as hooks:
            hooked = await hooks.enter_async_context(self._calling(name, options))
            ends = await self._run(_native.open_call(self._native, name, None, hooked, False, decode is None))
            return OpenCall(self._session, name, ends, functools.partial(_read, decode), hooks.pop_all())

    async def exchange(
        self,
        name: str,
        items: Iterable[object] | AsyncIterable[object],
        *,
        result: Kind[Result] = BYTES,
        **options: Unpack[_options.CallOptions],
    ) -> AsyncGenerator[Result, None]:
        """Sends items and yields answers at the same time. An exception in `items` cancels the call.

        If the call ends after an item was taken from an iterator and before it was sent, a warning is logged. To keep
        such an item, use `open`.
        """
        decode = _reader(result)
        async with (
            self._calling(name, options) as hooked,
            contextlib.aclosing(self._exchange(name, items, hooked, False, decode is None)) as answers,
        ):
            async for answer in answers:
                yield _read(decode, *answer)

    async def _exchange(
        self,
        name: str,
        items: Iterable[object] | AsyncIterable[object],
        options: Mapping[str, Any],
        needs_answer: bool,
        is_detailed: bool,
    ) -> AsyncGenerator[tuple[Any, ...], None]:
        if isinstance(items, str | bytes):
            raise TypeError("items must be an iterable of payloads, not one payload")
        opening = _native.open_call(self._native, name, None, options, needs_answer, is_detailed)
        answers, sender = await self._run(opening)
        failures: list[Exception] = []

        async def send_all() -> None:
            try:
                await self._send_items(name, sender, items)
            except Exception as failure:
                failures.append(failure)
                answers.close()

        cancel = self._session.style.spawn(send_all())
        try:
            while (answer := await self._run(answers.next())) is not None:
                yield answer
        finally:
            answers.close()
            cancel()
        if failures:
            raise failures[0]

    async def _send_items(
        self, name: str, sender: _native.Sender, items: Iterable[object] | AsyncIterable[object]
    ) -> None:
        async def send(item: object) -> bool:
            is_sent = False
            try:
                return (is_sent := await self._run(sender.send(*_codec.encode(item))))
            finally:
                # Nothing stops a thread that waits in the source, so this may be long after the call has ended.
                if not is_sent and not isinstance(items, Collection):
                    log.warning(_UNSENT, name)

        if isinstance(items, AsyncIterable):
            async for item in items:
                if not await send(item):
                    return
        else:
            for item in items:
                if not await send(item):
                    return
        await self._run(sender.finish())

    async def upload(
        self,
        name: str,
        items: Iterable[object] | AsyncIterable[object],
        *,
        result: Kind[Result] = BYTES,
        **options: Unpack[_options.CallOptions],
    ) -> Result:
        """Sends items, and returns the one result."""
        if options.get("idle_timeout") is not None:
            raise InvalidArgument(_ONE_RESULT)
        decode = _reader(result)
        async with self._calling(name, options) as hooked:
            async for answer in self._exchange(name, items, hooked, True, decode is None):
                last = answer
            value: Result = _read(decode, *last)
        return value

    async def gather(
        self,
        name: str,
        argument: object = NOTHING,
        *,
        result: Kind[Result] = BYTES,
        answers: int = 0,
        **options: Unpack[_options.CallOptions],
    ) -> AsyncGenerator[records.Answer[Result], None]:
        """Calls all providers, and yields their answers as they arrive: all, or the first `answers`."""
        decode = _reader(result)
        async with self._calling(name, options) as hooked:
            body, marked = _codec.pack(argument, hooked)
            rows = await self._run(_native.gather(self._native, name, body, answers, marked))
            with contextlib.closing(rows):
                while (row := await self._run(rows.next())) is not None:
                    node, provider, instance, outcome, mark = row
                    try:
                        outcome = outcome if isinstance(outcome, Error) else _read(decode, outcome, mark)
                    except Error as error:
                        outcome = error
                    failure = outcome if isinstance(outcome, Error) else None
                    yield records.Answer(node, provider, failure, outcome, instance)

    async def describe(self, name: str, timeout: _options.Time = 5.0) -> records.Description:
        """What a procedure does, takes and returns. It asks the provider with the highest weight, even a busy one."""
        about, version, host, encoded = await self._run(_native.describe(self._native, name, timeout))
        schemas = map(json.loads(encoded).get, ("argument", "result", "input_item", "output_item"))
        return records.Description(about, version, host, *schemas)

    def wrap_calls(self, hook: C) -> C:
        """Wraps all later calls of this client in `hook(name, headers)`, a generator that yields once.

        The call happens at the `yield`, which raises its error. Before that, the hook may change the headers, or raise.
        """
        self._call_hooks.append(_hooks.Hook(hook, self._session.style is ASYNCIO))
        return hook

    def wrap_handlers(self, hook: H) -> H:
        """Wraps all handlers of this client's procedures and runners in `hook(name, request)`, which yields once.

        The handler runs at the `yield`, which raises its exception. To refuse a call, raise an `AppError` before that.
        `request` is a `Request`, or for a job an `Attempt`. An `async def` hook needs `async def` handlers.
        """
        self._session.handler_hooks.append(_hooks.Hook(hook, self._session.style is ASYNCIO))
        return hook

    @overload
    def serve(self, name: str, **options: Unpack[_options.ServeOptions]) -> Callable[[F], F]: ...

    @overload
    def serve(
        self, name: str, handler: Callable[..., Any], **options: Unpack[_options.ServeOptions]
    ) -> Opening[Serving]: ...

    def serve(
        self, name: str, handler: Callable[..., Any] | None = None, **options: Unpack[_options.ServeOptions]
    ) -> Callable[[F], F] | Opening[Serving]:
        """Serves a procedure, as a decorator or with `await client.serve(name, handler)`, which waits for the node.

        The handler's annotations say how to read the argument. A generator answers with a stream, and a parameter
        annotated as an iterator receives one. A plain `def` runs in a thread. With `batch`, the handler takes a list
        of arguments and returns a list of results, in which an exception fails its own call.
        """
        if handler is not None:
            return Opening(self._serve(name, handler, options))

        def decorate(function: F) -> F:
            Serving(self._session, name, function, options)._open_soon()
            return function

        return decorate

    async def _serve(
        self,
        name: str,
        handler: Callable[..., Any],
        options: _options.ServeOptions,
        declared: _handlers.Declared | None = None,
    ) -> Serving:
        return await Serving(self._session, name, handler, options, declared)._open()

    @opens
    async def announce(self, name: str, **options: Unpack[_options.AnnounceOptions]) -> Announcement:
        """Announces a service that is reached by another protocol, or a name for the views of `presence`."""
        return Announcement(self._session, name, await self._run(_native.announce(self._native, name, options)))

    async def lookup(self, name: str, timeout: _options.Time = 5.0) -> records.Instances:
        """The instances of a service. Raises `NotFound` if there are none.

        It waits for every member that may have the service. At the timeout it returns what it has found, and the
        list's `complete` is false.
        """
        rows, missing, complete = await self._run(_native.lookup(self._native, name, timeout))
        found = records.Instances(_instances(rows))
        found.missing, found.complete = missing, complete
        return found

    async def lookup_report(self, name: str, timeout: _options.Time = 5.0) -> records.LookupReport:
        """Like `lookup`, but finding nothing is no error."""
        rows, missing, complete = await self._run(_native.lookup_report(self._native, name, timeout))
        return records.LookupReport(_instances(rows), missing, complete)

    async def services(self) -> records.Services:
        """The services of the realm, sorted by name. The list's `complete` is false while nodes are missing."""
        report = await self.services_report()
        found = records.Services(report.services)
        found.missing, found.complete = report.missing, report.complete
        return found

    async def services_report(self) -> records.ServicesReport:
        """The services, and the nodes whose services may be missing."""
        rows, missing = await self._run(_native.services_report(self._native))
        return records.ServicesReport([records.Service(*row) for row in rows], missing, not missing)

    @opens
    async def watch_services(self, prefix: str = "") -> Feed[records.ServiceChange | records.Resync]:
        """The services whose names start with `prefix`, and then each change."""
        source = await self._run(_native.watch_services(self._native, prefix))
        return Feed(
            self._session, "services", source, lambda row: records.ServiceChange(*row) if row else records.Resync()
        )

    @opens
    async def presence(self, prefix: str = "", *, by_name: bool = False) -> PresenceView:
        """A live view of the instances whose names start with `prefix`, and that this client may call.

        It returns with the first list, which is not reported as changes. An instance that reconnects within 5 s does
        not leave. With `by_name`, all instances of a name are one entry, which joins once and leaves once.
        """
        return PresenceView(self._session, prefix, await self._run(_native.presence(self._native, prefix, by_name)))

    @opens
    async def retained(self, pattern: str) -> RetainedView:
        """A live view of the retained values whose topics match. It follows their deletion and expiry too.

        It returns with the first list, which is not reported as changes. It needs the permission to subscribe.
        """
        return RetainedView(self._session, pattern, await self._run(_native.retained(self._native, pattern)))

    async def find(self, question: str, *, wait: _options.Time = 0) -> records.Found:
        """Ranks services by the words that they share with the question. Other nodes get `wait`, or 4.5 s."""
        rows, missing = await self._run(_native.find(self._native, question, wait))
        found = records.Found(
            records.Match(name, about, fit, instances, dict(metadata)) for name, about, fit, instances, metadata in rows
        )
        found.missing = missing
        return found

    def stream(self, name: str) -> _streams.Stream:
        """A stream by its name. `create` it before its first use."""
        return _streams.Stream(self._session, name)

    def bucket(self, name: str) -> _streams.Bucket:
        """A key-value bucket by its name."""
        return _streams.Bucket(self._session, name)

    def queue(self, name: str) -> _streams.Queue:
        """A work queue by its name."""
        return _streams.Queue(self._session, name)

    def objects(self, name: str) -> _objects.Objects:
        """An object store by its name."""
        return _objects.Objects(self._session, name)

    def dead_letters(self, name: str) -> _streams.DeadLetters:
        """The dead letters of the queue or stream of this name."""
        return _streams.DeadLetters(self._session, name)

    @opens
    async def lock(
        self, name: str, *, timeout: _options.Time | None = None, **options: Unpack[_options.LockOptions]
    ) -> _lock.Lock:
        """Waits until it has the lock, or raises `TimedOut` after the timeout. With 0 it tries once."""
        taking = _native.take_lock(self._native, name, math.inf if timeout is None else timeout, options)
        return _lock.Lock(self._session, name, *await self._run(taking))

    async def streams(self, pattern: str | None = None) -> list[records.StreamInfo]:
        """The streams, buckets and queues: all, or those that store a topic that matches the pattern."""
        return [_rows.stream_info(row) for row in await self._run(_native.list_streams(self._native, pattern))]

    async def wait_closed(self) -> None:
        """Keeps a program that only serves alive until the client is closed.

        Raises if it gives up reconnecting, if the node refuses a procedure that the decorator `serve` has offered, or
        if a runner fails for which nobody waits.
        On SIGTERM it finishes the open calls and raises `SystemExit`, unless the program handles that signal.
        """
        async with self.events() as events, Termination(self._session.style, events._source.close):
            session = self._session
            failures: list[BaseException] = []

            def wake(failure: BaseException) -> None:
                failures.append(failure)
                events._source.close()

            session.on_failure.add(wake)
            try:
                failures += session.failures.values()
                if not session.is_closed and not failures:
                    async for event in events:
                        if event.kind == "lost":
                            raise ConnectError(event.text)
            finally:
                session.on_failure.discard(wake)
            if failures:
                raise failures[0]

    async def close(self) -> None:
        """Answers the open calls, sends what is queued, disconnects, and stops an embedded node.

        Raises if published messages were denied or may be lost, as when an embedded node has never reached the realm
        that its `bootstrap` or `invite` names. The end of the process closes a client too.
        """
        await self._close_all()
        if self._node is not None and (stranded := self._node._take_stranded()):
            raise _session.stranded_error(stranded)

    async def _close_all(self) -> None:
        session = self._session
        # An inherited client is the parent's to close.
        if session.is_closed or session not in _session.sessions:
            return
        try:
            for withdrawals in _session.withdrawals([session]):
                await self._finish_all(withdrawals)
            # Only now, because the handlers may have worked under them.
            await self._finish_all([lock.release() for lock in list(session.locks)])
        finally:
            await self._disconnect()

    async def shutdown(self) -> records.Closed:
        """Like `close`, but returns how many messages an embedded node had to discard, and does not raise for those.

        It may be called after `close`, or after the end of a `with` block.
        """
        await self._close_all()
        if self._node is None:
            return records.Closed(discarded=0)
        self._node._take_stranded()
        return records.Closed(discarded=self._node._discarded)

    async def _finish_all(self, operations: list[_native.Operation[None]]) -> None:
        """They have all begun, so they share the time."""
        for operation in operations:
            operation.limit(self._close_timeout)
        for operation in operations:
            with contextlib.suppress(Error):
                await self._run(operation)

    async def _disconnect(self) -> None:
        session = self._session
        if session.is_closed:
            return
        session.is_closed = True
        for offer in list(session.offers):
            offer._abandon()
        unconfirmed = None
        try:
            await self._run(self._native.close())
        except TimedOut as error:
            unconfirmed = error
        finally:
            _session.sessions.discard(session)
            if self._node is not None:
                await self._node._stop(session.style)

        # A certain loss says more than a missing confirmation, and the caller reports it.
        if unconfirmed is not None and not (self._node is not None and self._node._stranded):
            raise unconfirmed

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            await self.close()
        except Error as error:
            if kind is None:
                raise
            log.warning("while closing: %s", error)


def _check_retained(payload: object, options: _options.PublishOptions) -> None:
    """A text that happens to be empty must not delete a value."""
    if options.get("retain") and isinstance(payload, str) and not payload:
        raise InvalidArgument('retaining an empty text would delete the value of the topic: pass b"" to do that')


def _instances(rows: list[Any]) -> list[records.Instance]:
    return [
        records.Instance(name, node, provider, region, dict(metadata), number)
        for name, node, provider, region, metadata, number in rows
    ]


def _variable(name: str) -> str | None:
    return os.environ.get(name, "").strip() or None


async def _connect(style: Style, destination: Any, options: dict[str, Any], node: Node | None) -> Client:
    options = _DEFAULTS | {name: value for name, value in options.items() if value is not None}
    program = re.sub(r"[^\w.-]", "?", os.path.basename(sys.argv[0] if sys.argv else ""), flags=re.ASCII)[:100]
    program = "python" if program[:1] in ("", "-") else program
    native = await style.run(_native.connect(destination, program, options))
    session = Session(native, style)
    _sigterm.deliver_first()
    return Client(session, options["close_timeout"], options["send_timeout"], node)


async def open_connected(style: Style, servers: str | Sequence[str] | None, options: _options.ConnectOptions) -> Client:
    _session.prepare()
    rest: dict[str, Any] = dict(options)
    user = rest.pop("user", None)
    if (user is None) != (rest.get("password") is None):
        raise TypeError("pass both user and password")
    secrets = sum(rest.get(key) is not None for key in ("password", "token", "token_file"))
    if secrets > 1:
        raise TypeError("pass only one of password, token and token_file")
    if user is not None:
        rest["password"] = (user, rest["password"])
    context, realm, identity = (
        rest.pop(key, None) or _variable(f"SINEW_{key.upper()}") for key in ("context", "realm", "identity")
    )
    rest["pin"] = rest.get("pin") or _variable("SINEW_PIN")
    if secrets and not (rest["pin"] or identity):
        raise TypeError(
            "a password or token needs pin=, the output of `sinew realm pin`; "
            "or pass identity='NAME.id', the file from `sinew grant NAME`"
        )
    urls = [
        url.strip()
        for given in as_list(servers or _variable("SINEW_SERVER"))
        for url in given.split(",")
        if url.strip()
    ]
    if urls == [_variable(TEST_SERVER)]:
        # The fixture's node has neither the realm nor the logins of the real one.
        context, realm, identity = "none", None, None
        rest = {name: value for name, value in rest.items() if name not in ("pin", "password", "token", "token_file")}

    try:
        return await _connect(style, (urls, context, realm, identity and os.path.expanduser(identity)), rest, None)
    except ConnectError as error:
        if not urls and not identity:
            error.add_note("To start a node: `sinew up`. To run one in this process: sinew.embedded().")
        raise


async def open_embedded(style: Style, options: _options.NodeOptions) -> Client:
    _session.prepare()
    rest: dict[str, Any] = {name: value for name, value in options.items() if name not in _node.OWN_OPTIONS}
    identity = rest.pop("identity", None)
    node = await _node.start(style, options)
    try:
        await _node.wait_for_peers(node, style, options.get("wait_for_peers") or 0)
        return await _connect(style, ([node.url], "none", node.realm, identity), rest, node)
    except BaseException:
        await node._stop(style)
        raise


@opens
async def connect(servers: str | Sequence[str] | None = None, **options: Unpack[_options.ConnectOptions]) -> Client:
    """Connects to the first node that answers: `host:port` (QUIC, then TLS), `tls://host:port`, `wss://host/path` or `unix:///path`.

    Without `servers` it does what the `sinew` command does: SINEW_SERVER, the saved context, the servers of the
    identity file, and then this host.
    """
    return await open_connected(ASYNCIO, servers, options)


@opens
async def embedded(**options: Unpack[_options.NodeOptions]) -> Client:
    """Starts a node in this process, and connects to it.

    It opens no port without `mesh`, `bootstrap`, `invite` or `listen`.
    """
    return await open_embedded(ASYNCIO, options)
