"""The services and procedures of this client."""

from __future__ import annotations

import contextvars
import itertools
import types
from collections.abc import Callable, Coroutine, Generator, Mapping
from typing import TYPE_CHECKING, Any, Literal

from . import _native, _pulse, _trace
from ._feeds import TURN
from ._lazy import Module
from ._log import log
from ._session import Session, sessions
from ._termination import Termination
from ._waiting import ASYNCIO, Closing, side_by_side, start_now, start_task
from .errors import ConnectError, Denied, Error, InvalidArgument

if TYPE_CHECKING:
    import asyncio
    import inspect

    from . import _batches, _executing, _handlers
    from . import options as _options
else:
    asyncio = Module("asyncio")
    inspect = Module("inspect")
    _batches = Module("._batches")
    _executing = Module("._executing")
    _handlers = Module("._handlers")
    _options = Module(".options")

_DEFAULT_CONCURRENCY = 64
_MAX_BATCH = 1024


class Announcement(Closing):
    """A service that others can look up. It lasts until it or its client is closed."""

    _has_handlers = False

    def __init__(self, session: Session, name: str, lease: _native.Lease | None) -> None:
        self.name = name
        self._session, self._lease = session, lease
        session.offers.add(self)
        _pulse.start(session)

    def __repr__(self) -> str:
        return f"<sinew.{type(self).__name__} {self.name}>"

    @property
    def announced(self) -> bool:
        """Whether a node knows it. False from a lost connection until the next node has confirmed it."""
        return self._lease is not None and self._lease.is_announced()

    async def update(self, metadata: Mapping[str, str]) -> None:
        """Replaces all metadata, but keeps `about`. Views of presence report an update, not a leave and a join.

        While the client is disconnected it returns at once, and the next node gets the new metadata.
        """
        if self._lease is None:
            raise Error(f"the announcement of {self.name} is closed")
        await self._session.run(self._lease.update(metadata))

    async def wait_closed(self) -> None:
        """Waits until it or its client is closed. Raises if the node ends it for good.

        A service that loses its permission stays open, and returns with the permission.
        It treats SIGTERM as `Client.wait_closed` does.
        """
        try:
            async with Termination(self._session.style):
                if self._lease is not None:
                    await self._session.run(self._lease.ended())
        except (ConnectError, Denied):
            if not self._session.is_closed:
                raise

    async def close(self) -> None:
        """Withdraws the service, and waits for its open calls."""
        try:
            if (withdrawal := self._withdraw()) is not None:
                await self._session.run(withdrawal)
        finally:
            self._abandon()

    def _prepare_withdrawal(self) -> None:
        """The handlers of procedures that stop together can still call each other."""
        if (lease := self._lease) is not None:
            lease.begin_stop()

    def _withdraw(self) -> _native.Operation[None] | None:
        return None if self._lease is None else self._lease.stop()

    def _abandon(self) -> None:
        self._lease = None
        self._session.offers.discard(self)


class Serving(Announcement):
    """A procedure that this client serves."""

    _has_handlers = True

    def __init__(
        self,
        session: Session,
        name: str,
        function: Callable[..., Any],
        options: _options.ServeOptions,
        declared: _handlers.Declared | None = None,
    ) -> None:
        loop = asyncio._get_running_loop() if session.style is ASYNCIO else None
        size = _batch_size(options)
        kind = _handlers.Handler if size is None else _batches.BatchHandler
        self._handler = kind(name, function, session.handler_hooks, loop, declared)
        self._execute: Callable[[Any], Coroutine[Any, Any, None]] = (
            self._handler.execute_batch if isinstance(self._handler, _batches.BatchHandler) else self._handler.execute
        )
        if self._handler.is_async and session.style is not ASYNCIO and session.handler_loop is None:
            raise TypeError(f"the handler of {name} is `async def`, which needs the client of sinew.connect")

        self._code: types.CodeType | None = getattr(inspect.unwrap(function), "__code__", None)
        self._module = getattr(function, "__module__", None)
        in_threads = not self._handler.is_async
        told = self._handler.docstring(), self._handler.schema()
        rest = {key: value for key, value in options.items() if key != "batch"}
        self._calls, self._announcing = (
            _native.serve(session.native, name, self._handler.streams, in_threads, told, rest)
            if size is None
            else _native.serve_batches(session.native, name, size, in_threads, told, rest)
        )
        self._max_threads = options.get("concurrency") or (_DEFAULT_CONCURRENCY if size is None else 1)
        super().__init__(session, name, None)
        self._replace_earlier()

    def _replace_earlier(self) -> None:
        """A function that was defined again, as in a notebook, takes the place of its earlier self in any client."""
        for other in [offer for session in list(sessions) for offer in list(session.offers)]:
            if not isinstance(other, Serving) or other.name != self.name or other._code is self._code:
                continue

            if self._defined_as() is not None and other._defined_as() == self._defined_as():
                other._abandon()
            elif other._session is self._session:
                log.warning("this client already serves %s with another function: both will get calls", self.name)

    def _defined_as(self) -> tuple[object, str] | None:
        return (
            None if self._code is None or self._code.co_name == "<lambda>" else (self._module, self._code.co_qualname)
        )

    def set_health(self, health: Literal["good", "degraded", "down"]) -> None:
        """Nodes prefer other providers to a degraded one, and send no calls to one that is down."""
        if self._lease is not None:
            self._lease.set_health(health)

    async def update(self, metadata: Mapping[str, str]) -> None:
        """Raises `InvalidArgument`, because the metadata of a procedure is fixed."""
        raise InvalidArgument(f"{self.name} is a procedure: only a service from `announce` can be updated")

    async def _open(self) -> Serving:
        try:
            self._lease = await self._session.run(self._announcing)
            self._execute_calls()
        except BaseException:
            self._abandon()
            raise
        return self

    def _open_soon(self) -> None:
        """For the decorator, which cannot await."""
        try:
            announced = start_now(self._announcing)
        except BaseException:
            self._abandon()
            raise
        announced.add_done_callback(self._on_announced)

    def _on_announced(self, announced: asyncio.Future[_native.Lease]) -> None:
        error = None if announced.cancelled() else announced.exception()
        if announced.cancelled() or self not in self._session.offers:
            self._abandon()
        elif error:
            self._refuse(error)
        else:
            self._lease = announced.result()
            try:
                self._execute_calls()
            except (OSError, RuntimeError) as shortage:
                self._refuse(shortage)

    def _refuse(self, error: BaseException) -> None:
        log.error("cannot serve %s: %s", self.name, error)
        self._session.fail(self, error)
        self._abandon()

    def _execute_calls(self) -> None:
        if not self._handler.is_async:
            execute = self._handler.execute_in_thread
            _executing.Threads(self.name, side_by_side(self._calls), execute, self._max_threads).add()
        elif (loop := self._session.handler_loop) is not None:
            loop().call_soon_threadsafe(start_task, self._read(), context=_trace.outside())
        else:
            _trace.outside().run(start_task, self._read())

    def _abandon(self) -> None:
        super()._abandon()
        self._calls.close()

    async def _read(self) -> None:
        """Executes calls one after another in this task. The first that has to wait keeps the task for itself."""
        calls, execute = self._calls, self._execute
        try:
            for count in itertools.count(1):
                if not count % TURN:
                    await asyncio.sleep(0)
                if (call := calls.take() or await ASYNCIO.run(calls.next())) is None:
                    return
                steps, context = execute(call), contextvars.copy_context()
                try:
                    awaited = context.run(steps.send, None)
                    break
                except (StopIteration, asyncio.CancelledError):
                    # An idle task must not keep the argument alive.
                    del call
        except BaseException:
            # The event loop is ending, and callers should turn to other providers.
            self._abandon()
            raise
        while other := calls.take():
            start_task(self._execute_in_task(other))
        start_task(self._read())
        await _executing.until_ended(call, _resume(steps, awaited, context))

    async def _execute_in_task(self, call: _native.Call | _native.Batch) -> None:
        await _executing.until_ended(call, self._execute(call))


def _batch_size(options: _options.ServeOptions) -> int | None:
    size = options.get("batch")
    if size is None and options.get("batch_wait") is not None:
        raise TypeError("batch_wait needs batch, the most calls in a batch")
    if size is None:
        return None

    if isinstance(size, bool) or not 1 <= size <= _MAX_BATCH:
        raise InvalidArgument(f"batch: the most calls in a batch are from 1 to {_MAX_BATCH}, not {size}")
    if options.get("endless") or options.get("accept_late"):
        raise TypeError("a handler of batches takes no endless streams")
    return size


@types.coroutine
def _resume(steps: Coroutine[Any, Any, None], awaited: Any, context: contextvars.Context) -> Generator[Any, Any, None]:
    """Awaits a coroutine that has already run up to its first wait."""
    try:
        while True:
            try:
                yield awaited
            except BaseException as error:
                awaited = context.run(steps.throw, error)
            else:
                awaited = context.run(steps.send, None)
    except StopIteration:
        return
