"""What SIGTERM does to a program in `wait_closed`: it finishes the open calls of all its clients, and exits."""

from __future__ import annotations

import contextlib
import os
import signal
import threading
from collections.abc import Callable

from . import _session, _signals
from ._waiting import Style, block
from .errors import Error

_POLL_SECONDS = 0.02
# After this long the signal ends a process that one of its threads keeps alive.
_EXIT_SECONDS = 20.0

_finishing: threading.Thread | None = None


class Termination:
    """Surrounds a wait that ends when the services are withdrawn, or by `wake`."""

    def __init__(self, style: Style, wake: Callable[[], object] = lambda: None) -> None:
        self._style = style
        self._wake = wake
        self._watching = _signals.terminating(self._on_sigterm)
        self._finishing: threading.Thread | None = None
        self._exits = False

    async def __aenter__(self) -> None:
        self._watching.__enter__()

    async def __aexit__(self, *_: object) -> None:
        self._watching.__exit__(None, None, None)
        try:
            while self._finishing is not None and self._finishing.is_alive():
                await self._style.sleep(_POLL_SECONDS)
        finally:
            if self._exits:
                _exit()

    def _on_sigterm(self, exits: bool) -> None:
        self._finishing = _finish_calls()
        self._exits = exits
        self._wake()


def _finish_calls() -> threading.Thread:
    """All waits share one thread, so that none exits while another's calls are open."""
    global _finishing
    if _finishing is None or not _finishing.is_alive():
        _finishing = threading.Thread(target=_withdraw_all, name="sinew-sigterm", daemon=True)
        _finishing.start()
    return _finishing


def _withdraw_all() -> None:
    for withdrawals in _session.withdrawals(list(_session.sessions)):
        for withdrawal in withdrawals:
            with contextlib.suppress(Error):
                block(withdrawal)


def _exit() -> None:
    # A second SystemExit would interrupt the cleanup that the first has begun.
    if _session.is_ended_by_signal:
        return
    _session.is_ended_by_signal = True

    last_resort = threading.Timer(_EXIT_SECONDS, os.kill, (os.getpid(), signal.SIGTERM))
    last_resort.daemon = True
    last_resort.start()
    raise SystemExit(0)
