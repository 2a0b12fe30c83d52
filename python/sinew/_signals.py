"""Lets the first SIGTERM or Ctrl-C stop all runners of the main thread. The second does what it did before."""

from __future__ import annotations

import contextlib
import os
import signal
import threading
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any

_stops: list[Callable[[], None]] = []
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
        yield
    finally:
        with contextlib.suppress(ValueError):  # In a forked child.
            _stops.remove(stop)
        if not _stops:
            _restore()


def _on_signal(number: int, frame: FrameType | None) -> None:
    # A program with its own handler for SIGTERM, such as a web server, must learn of its end too.
    own = _previous.get(number) if callable(_previous.get(signal.SIGTERM)) else None
    for stop in _stops:
        stop()
    _restore()

    if callable(own):
        own(number, frame)


def _restore() -> None:
    while _previous:
        number, handler = _previous.popitem()
        if signal.getsignal(number) is _on_signal:
            signal.signal(number, handler)


def _in_child() -> None:
    _stops.clear()
    _restore()


os.register_at_fork(after_in_child=_in_child)
