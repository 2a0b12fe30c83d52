"""What a handler knows about its job."""

from __future__ import annotations

from dataclasses import dataclass, field

from . import _native
from .records import StoredMessage


@dataclass(frozen=True, slots=True, repr=False)
class Attempt(StoredMessage):
    """A job as the handler of a runner gets it. Returning finishes the job, and raising fails this attempt."""

    deliveries: int = 1
    """Including this one."""
    _attempt: _native.Attempt | None = field(default=None, repr=False, compare=False)

    @property
    def cancelled(self) -> bool:
        """Its time is over, its job is lost, or its runner is gone. An `async def` is cancelled; a thread must ask."""
        return self._attempt is not None and self._attempt.has_ended()
