"""The two ways to wait for a native operation.

Each operation of the API is written once, as a coroutine that waits only through a `Style`. With `ASYNCIO` it suspends.
With `BLOCKING` it blocks the thread instead, so that `finish` can run it without an event loop.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import os
import select
import threading
import time
import weakref
from collections.abc import Callable, Coroutine, Generator
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, Protocol, TypeVar

from ._lazy import Module
from ._native import Operation, Port, ReadAhead, Source
from .errors import Forked

if TYPE_CHECKING:
    import asyncio
else:
    asyncio = Module("asyncio")

T = TypeVar("T")
P = ParamSpec("P")

# Python handles signals only on its main thread, which sleeps on if the kernel gives one to another thread.
# That happens when a stopped process continues. So the main thread wakes this often.
SIGNAL_SECONDS = 0.5
_SIGNAL_MILLISECONDS = int(1000 * SIGNAL_SECONDS)
# A port takes two descriptors, and macOS allows a process 256. So further threads share a port, which is slower.
MAX_PRIVATE_PORTS = 16
# Each takes three descriptors. The threads of further sources take turns, which is slower.
MAX_EPOLL_READERS = 16

_tokens = itertools.count()
_loops: dict[asyncio.AbstractEventLoop, _LoopPort] = {}
# Not one for each thread: a signal handler may wait while the code that it interrupted does.
_idle_ports: list[tuple[Port, _Poller]] = []
_private_ports: list[Port] = []
_shared_port: _SharedPort | None = None
_shared_port_lock = threading.RLock()
_descriptors: weakref.WeakKeyDictionary[Port, tuple[int, int]] = weakref.WeakKeyDictionary()
_epoll_readers: weakref.WeakSet[_EpollReader] = weakref.WeakSet()
_inherited: list[object] = []
# The event loop holds its tasks only weakly.
_tasks: set[asyncio.Task[Any]] = set()


def _new_port() -> tuple[Port, int]:
    port = Port()
    _descriptors[port] = port.descriptors()
    return port, _descriptors[port][0]


class _LoopPort:
    """Resolves the futures of one event loop's waiting operations, all that are ready at once."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.port, descriptor = _new_port()
        self.waiting: dict[int, asyncio.Future[None]] = {}
        loop.add_reader(descriptor, self._wake)

    def _wake(self) -> None:
        waiting = self.waiting
        for token in self.port.take():
            woken = waiting.pop(token, None)
            if woken is not None and not woken.done():
                woken.set_result(None)


def _port_of(loop: asyncio.AbstractEventLoop) -> _LoopPort:
    for closed in [other for other in list(_loops) if other.is_closed()]:
        _loops.pop(closed, None)
    port = _loops[loop] = _LoopPort(loop)
    return port


class _Poller(Protocol):
    def poll(self, milliseconds: float | None = None, /) -> list[Any]: ...


class _GreenPoller:
    """eventlet removes `select.poll`. Unlike the real `select`, its own takes descriptors above 1023."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor

    def poll(self, milliseconds: float | None = None) -> list[Any]:
        return select.select([self._descriptor], [], [], None if milliseconds is None else milliseconds / 1000)[0]


def _polled_port() -> tuple[Port, _Poller]:
    port, descriptor = _new_port()
    if not hasattr(select, "poll"):
        return port, _GreenPoller(descriptor)

    poller = select.poll()
    poller.register(descriptor, select.POLLIN)
    return port, poller


def background_thread(name: str, work: Callable[[], object]) -> threading.Thread:
    def run() -> None:
        try:
            work()
        except Forked:
            _let_end_quietly()

    return threading.Thread(target=run, name=name, daemon=True)


def _let_end_quietly() -> None:
    """For a thread of gevent or eventlet that has lived on in a forked child.

    `threading` has dropped it from its table, and would raise KeyError at its end. This call enters it again.
    """
    threading.current_thread()


class _SharedPort:
    """One port for any number of threads. A thread of its own waits for the port, and wakes them."""

    def __init__(self) -> None:
        self.port, self.poller = _polled_port()
        self.waiting: dict[int, threading.Event] = {}
        background_thread("sinew", self._wake).start()

    def _wake(self) -> None:
        try:
            while True:
                self.poller.poll()
                for token in self.port.take():
                    if woken := self.waiting.get(token):
                        woken.set()
        finally:
            # So that the green threads of a forked child get their `Forked`.
            for woken in list(self.waiting.values()):
                woken.set()

    def block(self, operation: Operation[T]) -> T:
        token = next(_tokens)
        woken = self.waiting[token] = threading.Event()
        try:
            while (result := operation.poll(self.port, token)) is operation:
                woken.wait()
                woken.clear()
            return result  # type: ignore[return-value]
        except BaseException:
            operation.cancel()
            raise
        finally:
            del self.waiting[token]


def _get_shared_port() -> _SharedPort:
    global _shared_port
    with _shared_port_lock:
        if _shared_port is None:
            _shared_port = _SharedPort()
        return _shared_port


def _private_port() -> tuple[Port, _Poller] | None:
    """A new port for this thread alone, or None if too many are in use."""
    # The main thread always gets one, because it must wake for signals, whose handlers may wait too.
    if len(_private_ports) >= MAX_PRIVATE_PORTS and threading.current_thread() is not threading.main_thread():
        return None

    port, poller = _polled_port()
    _private_ports.append(port)
    return port, poller


def block(operation: Operation[T]) -> T:
    """Waits in `poll`, where Python handles signals."""
    try:
        idle: tuple[Port, _Poller] | None = _idle_ports.pop()
    except IndexError:
        idle = None
    if idle is None and (idle := _private_port()) is None:
        return _get_shared_port().block(operation)

    port, poller = idle
    pid = _pid
    try:
        result = operation.poll(port, 0)
        while result is operation:
            while not poller.poll(_SIGNAL_MILLISECONDS):
                if threading.current_thread() is not threading.main_thread():
                    poller.poll()
            result = operation.resume(port)
        return result  # type: ignore[return-value]
    except BaseException:
        operation.cancel()
        raise
    finally:
        if pid == _pid:
            _idle_ports.append(idle)


def sole_reader(source: Source) -> Callable[[], Any]:
    """Like `in_turns`, for one background thread. It takes its port now, so that no later shortage ends that thread.

    It also never wakes without work: a child that is forked from C hangs if a thread has just asked for the GIL.
    """
    port, poller = _polled_port()

    def read() -> Any:
        operation = source.next()
        while (item := operation.poll(port, 0)) is operation:
            poller.poll()
            port.take()
        return item

    return read


def in_turns(source: Source) -> Callable[[], Any]:
    """A function with which any number of threads wait for the items of a source. It gives None after the last."""
    reading = threading.Lock()

    def read() -> Any:
        try:
            # Leaving a ready item to the thread that waits would cost a switch of threads.
            if (item := source.take()) is not None:
                return item
            with reading:
                return block(source.next())
        except Forked:
            _let_end_quietly()
            return None

    return read


def side_by_side(source: Source) -> Callable[[], Any]:
    """Like `in_turns`, but where possible an item wakes only the thread that gets it, and not its successor too.

    It reads one item ahead, so a thread should be free for each item.
    """
    if not hasattr(select, "epoll") or len(_epoll_readers) >= MAX_EPOLL_READERS:
        return in_turns(source)
    return _EpollReader(source).read


class _EpollReader:
    """All idle threads wait in one edge-triggered epoll, where the kernel wakes one of them for each event."""

    def __init__(self, source: Source) -> None:
        self._port, descriptor = _new_port()
        self._poller = select.epoll()
        self._poller.register(descriptor, select.EPOLLIN | select.EPOLLET)
        self._items = ReadAhead(source, self._port)
        _epoll_readers.add(self)

    def read(self) -> Any:
        items = self._items
        item = items.take(None)
        while item is items:
            self._poller.poll(None, 1)
            item = items.take(self._port)
        return item


def finish(work: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that waits in the blocking style."""
    try:
        work.send(None)
    except StopIteration as done:
        result: T = done.value
        return result
    work.close()
    raise TypeError("a blocking client cannot wait for asyncio: use sinew.connect")


class Style(Protocol):
    async def run(self, operation: Operation[T]) -> T:
        """Waits for the result. If the wait is cancelled or interrupted, so is the operation."""

    async def sleep(self, seconds: float) -> None: ...

    def spawn(self, work: Coroutine[Any, Any, None]) -> Callable[[], object]:
        """Starts work in the background, and returns a function that cancels it where that is possible."""


class _Asyncio:
    async def run(self, operation: Operation[T]) -> T:
        loop = asyncio.get_running_loop()
        port = _loops.get(loop) or _port_of(loop)
        token = next(_tokens)
        try:
            while (result := operation.poll(port.port, token)) is operation:
                woken = port.waiting[token] = asyncio.Future(loop=loop)
                await woken
            return result  # type: ignore[return-value]
        except BaseException:
            port.waiting.pop(token, None)
            operation.cancel()
            raise

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def spawn(self, work: Coroutine[Any, Any, None]) -> Callable[[], object]:
        return start_task(work).cancel


class _Blocking:
    async def run(self, operation: Operation[T]) -> T:
        return block(operation)

    async def sleep(self, seconds: float) -> None:
        if seconds:
            time.sleep(seconds)

    def spawn(self, work: Coroutine[Any, Any, None]) -> Callable[[], object]:
        background_thread("sinew", lambda: finish(work)).start()
        return lambda: None


ASYNCIO: Style = _Asyncio()
BLOCKING: Style = _Blocking()


def start_task(work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    task = asyncio.get_running_loop().create_task(work)
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    return task


def start_now(operation: Operation[T]) -> asyncio.Future[T]:
    """Takes the first step before it returns, so that the node gets this request before later ones."""
    loop = asyncio.get_running_loop()
    result = operation.poll((_loops.get(loop) or _port_of(loop)).port, next(_tokens))
    if result is operation:
        return start_task(ASYNCIO.run(operation))
    done: asyncio.Future[Any] = loop.create_future()
    done.set_result(result)
    return done


def when_ready(operation: Operation[object], act: Callable[[], object]) -> Callable[[], None]:
    """Acts when an operation of one step is ready, without a task. Returns a function that ends the wait."""
    loop = asyncio.get_running_loop()
    port, token, woken = _loops.get(loop) or _port_of(loop), next(_tokens), loop.create_future()
    is_waiting = True

    def on_wake(_: object) -> None:
        if is_waiting:
            act()

    def stop() -> None:
        nonlocal is_waiting
        is_waiting = False
        port.waiting.pop(token, None)
        operation.cancel()

    woken.add_done_callback(on_wake)
    if operation.poll(port.port, token) is operation:
        port.waiting[token] = woken
    else:
        woken.set_result(None)
    return stop


_pid = os.getpid()


def release_parents_ports() -> None:
    """Right after a fork. Later, the child may have closed these descriptors and given their numbers to other files."""
    idle = {port for port, _ in _idle_ports}
    for port, (reader, writer) in list(_descriptors.items()):
        os.close(writer)
        if port in idle:
            os.close(reader)
            continue

        # A green thread may still wait for it, and gevent aborts if it is closed. An ended pipe wakes that thread.
        with contextlib.suppress(OSError):
            ended, other_end = os.pipe()
            os.close(other_end)
            os.dup2(ended, reader, inheritable=False)
            os.close(ended)


def forget_parent() -> None:
    """In a forked child. The parent's loops stay referenced: closing one would change the selector that both share."""
    global _pid, _shared_port, _shared_port_lock
    _pid = os.getpid()
    _inherited.append((dict(_loops), set(_tasks)))
    for table in (_loops, _tasks, _idle_ports, _private_ports, _descriptors, _epoll_readers):
        table.clear()

    # The child lacks the port's thread, and any thread that held the lock.
    _shared_port = None
    _shared_port_lock = threading.RLock()


class Closing:
    """Something that `async with` closes."""

    async def close(self) -> None:
        raise NotImplementedError

    async def __aenter__(self: C) -> C:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        await self.close()


C = TypeVar("C", bound=Closing)


class Opening(Generic[C]):
    """Use it with `await`, or with `async with`, which also closes the result."""

    def __init__(self, work: Coroutine[Any, Any, C]) -> None:
        self._work = work

    def __await__(self) -> Generator[Any, None, C]:
        return self._work.__await__()

    async def __aenter__(self) -> C:
        self._opened = await self._work
        return self._opened

    async def __aexit__(self, kind: type[BaseException] | None, *rest: object) -> None:
        await self._opened.__aexit__(kind, *rest)

    # With these it counts as a coroutine, which `asyncio.create_task` asks for.
    def send(self, value: None) -> Any:
        return self._work.send(value)

    def throw(self, *error: Any) -> Any:
        return self._work.throw(*error)

    def close(self) -> None:
        self._work.close()


def opens(function: Callable[P, Coroutine[Any, Any, C]]) -> Callable[P, Opening[C]]:
    @functools.wraps(function)
    def opening(*args: P.args, **kwargs: P.kwargs) -> Opening[C]:
        return Opening(function(*args, **kwargs))

    return opening
