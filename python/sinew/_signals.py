"""Lets the first SIGTERM or Ctrl-C stop the runners and waits of the main thread. The second acts as before."""

from __future__ import annotations

import contextlib
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from types import FrameType
from typing import TYPE_CHECKING, Any

from . import _sigterm
from ._lazy import Module
from ._waiting import SIGNAL_SECONDS

if TYPE_CHECKING:
    import asyncio
else:
    asyncio = Module("asyncio")

_stops: list[Callable[[], None]] = []
_waits: list[Callable[[bool], None]] = []
_previous: dict[int, Any] = {}


@contextlib.contextmanager
def stopping(stop: Callable[[], None]) -> Iterator[None]:
    if threading.current_thread() is not threading.main_thread():
        yield
        return

    _stops.append(stop)
    try:
        for number in (signal.SIGTERM, signal.SIGINT):
            if signal.getsignal(number) not in (_on_signal, signal.SIG_IGN, None):
                _previous[number] = signal.signal(number, _on_signal)
        with _waking_loop():
            yield
    finally:
        with contextlib.suppress(ValueError):  # In a forked child.
            _stops.remove(stop)
        if not _stops:
            _restore(keep_sigterm=bool(_waits))


@contextlib.contextmanager
def terminating(finish: Callable[[bool], None]) -> Iterator[None]:
    """Calls `finish` on a SIGTERM that the program does not handle, and tells it whether to exit."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return

    _waits.append(finish)
    try:
        if signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
            _previous[signal.SIGTERM] = signal.signal(signal.SIGTERM, _on_signal)
        with _waking_loop():
            yield
    finally:
        with contextlib.suppress(ValueError):  # In a forked child.
            _waits.remove(finish)
        if not _stops and not _waits:
            _restore()


@contextlib.contextmanager
def _waking_loop() -> Iterator[None]:
    """Keeps the event loop, if there is one, from sleeping through a signal."""
    timer: asyncio.TimerHandle | None = None

    def wake() -> None:
        nonlocal timer
        timer = asyncio.get_running_loop().call_later(SIGNAL_SECONDS, wake)

    if "asyncio" in sys.modules:
        with contextlib.suppress(RuntimeError):
            wake()
    try:
        yield
    finally:
        if timer is not None:
            timer.cancel()


def _on_signal(number: int, frame: FrameType | None) -> None:
    # A program with its own handler for SIGTERM, such as a web server, must learn of its end too.
    own = _previous.get(number) if callable(_previous.get(signal.SIGTERM)) else None
    for stop in _stops:
        stop()
    terminates = number == signal.SIGTERM and own is None and signal.getsignal(number) is _on_signal
    _restore(is_second=number == signal.SIGTERM)

    if terminates:
        for finish in _waits:
            # A program goes on after its runners.
            finish(not _stops)

    if callable(own):
        own(number, frame)


def _restore(keep_sigterm: bool = False, is_second: bool = False) -> None:
    """`is_second` says that the next SIGTERM would be the second, which ends the process at once."""
    for number in (signal.SIGINT,) if keep_sigterm else (signal.SIGINT, signal.SIGTERM):
        handler = _previous.pop(number, None)
        if handler is not None and signal.getsignal(number) is _on_signal:
            signal.signal(number, handler)
            if number == signal.SIGTERM and not is_second:
                _sigterm.deliver_first()


def _in_child() -> None:
    _stops.clear()
    _waits.clear()
    _restore()


os.register_at_fork(after_in_child=_in_child)
