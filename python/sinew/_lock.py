"""Locks."""

from __future__ import annotations

from . import _native
from ._session import Session
from ._waiting import Closing
from .errors import LockLost


class Lock(Closing):
    """A lock that renews itself until it or its client is closed. If it was lost, its `with` raises `LockLost`."""

    fence: int
    """Higher for each later holder. Let what the lock protects refuse a number below the highest that it has seen."""

    def __init__(self, session: Session, name: str, fence: int, native: _native.Lock) -> None:
        self.name = name
        self.fence = fence
        self._session = session
        self._native = native
        self._is_closed = False
        session.locks.add(native)

    def __repr__(self) -> str:
        return f"<sinew.Lock {self.name}>"

    @property
    def held(self) -> bool:
        return self._native.loss() is None

    def check(self) -> None:
        """Raises `LockLost` unless it is held. It asks no node, so call it before each step of the work."""
        if (reason := self._native.loss()) is not None:
            raise LockLost(f"the lock {self.name} is lost: {reason}")

    async def lost(self) -> str:
        """Waits until it is lost or released, and returns the reason."""
        return await self._session.run(self._native.lost())

    async def close(self) -> None:
        """Releases it."""
        self._is_closed = True
        self._session.locks.discard(self._native)
        await self._session.run(self._native.release())

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            if kind is None and not self._is_closed:
                self.check()
        finally:
            await self.close()
