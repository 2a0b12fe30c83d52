"""The exceptions. The native module creates them by name, without calling `__init__`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Literal

from . import _codec, _native
from ._kinds import Kind, T
from ._lazy import Module

if TYPE_CHECKING:
    import datetime
else:
    datetime = Module("datetime")


class Error(Exception):
    """The base of all errors of this package."""

    executed: Literal["yes", "no", "maybe"] = "no"
    """Whether a failed call was executed, or a message delivered or stored. After "no" it is safe to try again."""


class InvalidArgument(Error, ValueError):
    """A name, option, setting or size is not allowed."""


class ConnectError(Error, ConnectionError):
    """No node was reached, the connection was lost, or the client is closed."""


class Denied(Error, PermissionError):
    """Access control refused. The text names the line of the access list."""


class TimedOut(Error, TimeoutError):
    """The time ran out."""


class UnknownOutcome(TimedOut):
    """A write to a stream was sent, but not answered. `Client.outcome` goes on waiting, and cannot store it twice."""

    _receipt: _native.Receipt

    def __reduce__(self) -> tuple[Any, ...]:
        return TimedOut, self.args, {"executed": self.executed}


class NotFound(Error, LookupError):
    """There is no such service, stream or consumer, or no subscriber where one was required."""


class NoProvider(NotFound):
    """Nobody serves the procedure. A call with `patient=True` waits for a provider."""


class ProviderLost(Error):
    """The provider, or the link to it, was lost before the call had its answer."""

    executed = "maybe"


class Overloaded(Error):
    """The queues of all providers are full."""

    retry_after: float
    """Seconds."""


class Conflict(Error):
    """A stream or consumer exists with other settings."""


class WrongRevision(Conflict):
    """The key does not have the revision that `if_revision` named, or the topic not the number in `if_last`."""

    current: int
    """The key's revision, or 0 if it has no value."""
    _expected: int


class Duplicate(Conflict):
    """A message of a transaction has the id of an earlier one, so nothing is stored."""


class Ended(Error):
    """`next` was called after the last item."""


class JobLost(Error):
    """The worker no longer holds the job: it was delivered again, cancelled, finished or given up."""


class LockLost(Error):
    """The lock was not held to the end, so somebody else may have worked at the same time."""

    executed = "maybe"


class Retry(Exception):
    """A job's handler raises it to choose the pause before the next attempt."""

    def __init__(self, reason: str = "", *, delay: float | datetime.timedelta | None = None) -> None:
        super().__init__(reason)
        seconds = delay.total_seconds() if isinstance(delay, datetime.timedelta) else delay
        self.delay = None if seconds is None else max(0.0, seconds)


class GiveUp(Exception):
    """A job's handler raises it to make the job a dead letter now."""


class Forked(Error, RuntimeError):
    """The object was inherited from a parent process. Connect again in the child."""


class AppError(Error):
    """A procedure's own error. A handler raises it, and the caller catches it.

    Code 1 is any other exception of the handler, and 400 an argument that it cannot read.
    """

    executed = "yes"
    code: int
    body: bytes
    _procedure: str | None = None
    """The procedure that has failed with this error, unless the program has made the error itself."""

    def __init__(self, code: int, body: object = b"") -> None:
        if not 0 <= code <= 0xFFFF:
            raise InvalidArgument(f"the code of an AppError is from 0 to 65535, not {code}")
        self.code, self.body = code, _codec.as_bytes(*_codec.encode(body))

    def json(self, kind: Kind[T] = Any) -> T:
        """The body, parsed as JSON."""
        return _codec.parse(self.body, None, kind)

    def __str__(self) -> str:
        return f"{self.code}: {self.body[:1000].decode(errors='replace')}"

    def __reduce__(self) -> tuple[Any, ...]:
        return _restore, (type(self),), self.__dict__


def _restore(kind: type[AppError]) -> AppError:
    return kind.__new__(kind)
