"""The open connections of this process, and what happens to them at its exit and in a forked child."""

from __future__ import annotations

import atexit
import contextlib
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Protocol, TypeVar

from . import _native, _waiting
from ._lazy import Module
from ._log import forward, log, native_level
from ._waiting import Style, background_thread, block, sole_reader
from .errors import ConnectError, Error

if TYPE_CHECKING:
    import asyncio
    import ctypes

    from . import _exit_code, _hooks
    from . import options as _options
else:
    ctypes = Module("ctypes")
    _exit_code = Module("._exit_code")
    _options = Module(".options")

T = TypeVar("T")

# For all clients together.
_EXIT_SECONDS = 10.0
# For all nodes together. A node keeps going for up to 30 s while its last messages are on their way.
_NODE_EXIT_SECONDS = 40.0
# Lines that are normal.
_QUIET = "libp2p_kad=error,quinn_udp=error,quinn_proto=error,yamux=error"


class Offer(Protocol):
    """A service or a runner of the session."""

    _has_handlers: bool

    def _prepare_withdrawal(self) -> None: ...

    def _withdraw(self) -> _native.Operation[None] | None: ...

    def _abandon(self) -> None: ...


class Embedded(Protocol):
    _node: _native.Node

    def _close_inherited(self) -> None: ...


class Session:
    """What the objects of one client share. It stays open until it is closed, or the process exits."""

    def __init__(self, native: _native.Client, style: Style) -> None:
        self.native, self.style, self.run = native, style, style.run
        self.offers: set[Offer] = set()
        self.locks: set[_native.Lock] = set()
        self.failures: dict[Offer, BaseException] = {}
        self.on_failure: set[Callable[[BaseException], None]] = set()
        self.handler_hooks: list[_hooks.Hook] = []
        self.handler_loop: Callable[[], asyncio.AbstractEventLoop] | None = None
        """Gives a blocking client an event loop for `async def` handlers. Only the fixture for pytest sets it."""
        self._is_closed = False
        self._pid = os.getpid()
        sessions.add(self)

    @property
    def is_closed(self) -> bool:
        """A forked child has nothing to close."""
        return self._is_closed or self._pid != os.getpid()

    @is_closed.setter
    def is_closed(self, is_closed: bool) -> None:
        self._is_closed = is_closed

    def fail(self, offer: Offer, error: BaseException) -> None:
        """Lets `Client.wait_closed` raise the error of an offer that has ended in the background."""
        self.failures[offer] = error
        for wake in list(self.on_failure):
            wake(error)

    async def within(self, timeout: _options.Time | None, operation: _native.Operation[T]) -> T:
        if timeout is not None:
            operation.limit(timeout)
        return await self.run(operation)


def withdrawals(closing: list[Session]) -> Iterator[list[_native.Operation[None]]]:
    """Withdraws the offers of these sessions in rounds. The caller waits for each round before it takes the next.

    Procedures and runners come first, because their handlers may update an announcement until they have ended.
    """
    for offer in [offer for session in closing for offer in list(session.offers)]:
        offer._prepare_withdrawal()

    for has_handlers in (True, False):
        offers = [offer for session in closing for offer in list(session.offers) if offer._has_handlers == has_handlers]
        yield [withdrawal for offer in offers if (withdrawal := offer._withdraw())]


sessions: set[Session] = set()
nodes: set[Embedded] = set()
_log: tuple[_native.Source, threading.Thread] | None = None
_starting = threading.Lock()
_pid = os.getpid()
_noticing = threading.Lock()
_has_fork_handlers = False
is_ended_by_signal = False


def prepare() -> None:
    """Before each connection."""
    global _log
    _notice_fork()
    _add_fork_handlers()

    level = native_level()
    with _starting:
        if _log is not None:
            return
        lines = _native.log_lines(f"warn,sinew={level},{_QUIET}")
        read = sole_reader(lines)
        thread = background_thread("sinew-log", lambda: _forward_all(read))
        _log = lines, thread

    # Not under the lock: this switches to other green threads, and a lock from before gevent's patch would stop all.
    try:
        thread.start()
    except RuntimeError:
        _log = None
        raise

    # The children of multiprocessing end without `atexit`.
    if is_multiprocessing_child():
        sys.modules["multiprocessing.util"].Finalize(None, _at_exit, exitpriority=0)


def is_multiprocessing_child() -> bool:
    return "multiprocessing.util" in sys.modules and sys.modules["multiprocessing"].parent_process() is not None


def _forward_all(read: Callable[[], tuple[int, str, int] | None]) -> None:
    while line := read():
        forward(*line)


def stranded_error(count: int) -> ConnectError:
    lost = "1 message or retained value is" if count == 1 else f"{count} messages or retained values are"
    error = ConnectError(f"{lost} lost, because the embedded node has not reached its realm")
    # Programs on this host may have got them.
    error.executed = "maybe"
    return error


def _all_within(seconds: float, operations: list[Callable[[], _native.Operation[T]]]) -> Iterator[T | Error]:
    deadline = time.monotonic() + seconds
    for operation in [start() for start in operations]:
        operation.limit(max(0.0, deadline - time.monotonic()))
        try:
            yield block(operation)
        except Error as error:
            yield error


def _close_all(closing: list[Session]) -> Iterator[Error]:
    """Yields the errors that tell of lost messages."""
    for released in _all_within(_EXIT_SECONDS, [lock.release for session in closing for lock in list(session.locks)]):
        if isinstance(released, Error):
            log.warning("at exit: %s", released)

    for flushed in _all_within(_EXIT_SECONDS, [session.native.close for session in closing]):
        if isinstance(flushed, Error) and getattr(flushed, "_is_loss", True):
            yield flushed

    for counts in _all_within(_NODE_EXIT_SECONDS, [node._node.shutdown for node in list(nodes)]):
        if isinstance(counts, Error):
            yield counts
        elif stranded := counts[1]:
            yield stranded_error(stranded)


@atexit.register
def _at_exit() -> None:
    """Sends what is queued, and stops the nodes. A loss fails the program. Ctrl-C ends the wait."""
    _notice_fork()
    with contextlib.suppress(KeyboardInterrupt):
        closing = list(sessions)
        sessions.clear()
        for session in closing:
            session.is_closed = True
            for offer in list(session.offers):
                offer._abandon()
        for number, loss in enumerate(_close_all(closing)):
            log.error("at exit: %s", loss)
            if number == 0 and not is_ended_by_signal:
                _exit_code.fail(is_multiprocessing_child())
        if _log is not None:
            lines, thread = _log
            while line := lines.take():
                forward(*line)
            lines.close()
            # A thread that still writes to stderr would abort the interpreter's shutdown.
            if thread.is_alive():
                thread.join(1.0)


def _add_fork_handlers() -> None:
    """The C library runs them also if a server such as uWSGI forks without Python's hooks."""
    global _has_fork_handlers
    if _has_fork_handlers:
        return

    # A Python may be built without ctypes.
    with contextlib.suppress(ImportError, OSError):
        libc = ctypes.CDLL(None)
        before, in_child = map(ctypes.c_void_p, _native.fork_handlers())
        # glibc exports only the function behind `pthread_atfork`, whose fourth argument is a library's handle.
        if hasattr(libc, "__register_atfork"):
            _has_fork_handlers = libc["__register_atfork"](before, None, in_child, None) == 0
        else:
            _has_fork_handlers = libc.pthread_atfork(before, None, in_child) == 0


def _notice_fork() -> None:
    """Catches up on a fork that has run none of Python's hooks."""
    if _pid != os.getpid():
        with _noticing:
            if _pid != os.getpid():
                _forget_parent()


def _forget_parent() -> None:
    global _log, _starting, _pid
    _native.after_fork()
    _waiting.forget_parent()
    sessions.clear()
    nodes.clear()
    _log, _starting, _pid = None, threading.Lock(), os.getpid()


def _in_child() -> None:
    global _noticing
    _noticing = threading.Lock()
    _waiting.release_parents_ports()
    for node in nodes:
        node._close_inherited()
    _forget_parent()


os.register_at_fork(before=_notice_fork, after_in_child=_in_child)
