"""Shows that a client's event loop runs. While it does not, the client takes no calls or jobs."""

from __future__ import annotations

import weakref
from typing import TYPE_CHECKING

from . import _native
from ._lazy import Module
from ._session import Session
from ._waiting import ASYNCIO

if TYPE_CHECKING:
    import asyncio
else:
    asyncio = Module("asyncio")

STUCK_SECONDS = 30
_BEAT_SECONDS = 1.0

_pulses: weakref.WeakValueDictionary[Session, _Pulse] = weakref.WeakValueDictionary()


class _Pulse:
    """Only its timers keep it alive, so it ends when its loops are closed. A beat of any loop counts."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._native = _native.Pulse(session.native, STUCK_SECONDS)
        self._loops: weakref.WeakSet[asyncio.AbstractEventLoop] = weakref.WeakSet()

    def add(self, loop: asyncio.AbstractEventLoop) -> None:
        if loop not in self._loops:
            self._beat(loop)

    def _beat(self, loop: asyncio.AbstractEventLoop) -> None:
        if not self._session.offers:
            self._loops.discard(loop)
            return

        self._loops.add(loop)
        self._native.beat()
        loop.call_later(_BEAT_SECONDS, self._beat, loop)


def start(session: Session) -> None:
    """Call it after adding an offer. The pulse ends with the session's last offer."""
    if session.style is ASYNCIO and (loop := asyncio._get_running_loop()):
        pulse = _pulses[session] = _pulses.get(session) or _Pulse(session)
        pulse.add(loop)
