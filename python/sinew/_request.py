"""What a handler knows about its call."""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import dataclass, field

from . import _marks, _native
from .errors import AppError
from .records import Readable, content_in

_UNAVAILABLE = 503


@content_in("body")
@dataclass(frozen=True, repr=False)
class Request(Readable):
    """An incoming call. A handler gets it through a parameter with this annotation."""

    body: bytes = b""
    headers: Mapping[str, str] = field(default_factory=dict)
    caller: str = ""
    deadline: float = field(default_factory=lambda: time.monotonic() + 10)
    """By `time.monotonic`. With `accept_late`, an endless stream has this deadline only until it is accepted."""
    _call: _native.Call | None = field(default=None, repr=False, compare=False)
    login: str | None = None
    """The name of the caller's login, which its node sets. `None` without one."""

    @property
    def time_left(self) -> float:
        if self._call is not None and (left := self._call.endless_time_left()) is not None:
            return left
        return max(0.0, self.deadline - time.monotonic())

    @property
    def cancelled(self) -> bool:
        """Nobody waits for the result any more. An `async def` handler is then cancelled; a thread can only ask."""
        return self._call is not None and self._call.has_ended()

    def accept(self) -> None:
        """Accepts an endless stream of a procedure with `accept_late`. So does the first item that is read or sent."""
        if self._call is not None:
            self._call.accept()

    def decline(self, reason: object) -> AppError:
        """Declines an endless stream that is not yet accepted, so that it goes to another provider.

        Raise the result. If the stream is already accepted, or the call has a deadline, the caller gets error 503.
        """
        text = str(reason).encode(errors="replace").decode()
        return AppError(_UNAVAILABLE if self._call is None else self._call.decline(text), text)

    def _mark(self) -> _marks.Mark:
        return None if self._call is None else self._call.mark()
