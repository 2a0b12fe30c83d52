"""Live views: of who is present, and of retained values."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, ItemsView, Iterator, Mapping, ValuesView
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from . import _native
from ._feeds import Feed
from ._lazy import Module
from ._native import Message
from ._session import Session
from ._waiting import Closing

if TYPE_CHECKING:
    from . import options as _options
    from . import records
else:
    _options = Module(".options")
    records = Module(".records")

E = TypeVar("E")


class View(Closing, Generic[E]):
    """Entries that stay up to date in the background, also across reconnects and while nobody reads the changes.

    After it or its client is closed, the entries stay readable, and the view is incomplete. If the client loses the
    permission for the view or is revoked, the view is emptied.
    """

    def __init__(self, session: Session, name: str, native: _native.View, convert: Callable[[Any], E]) -> None:
        def change(row: Any) -> records.ViewChange[E]:
            kind, entry = row
            return records.ViewChange(kind, None if entry is None else convert(entry))

        self._session = session
        self._name = name
        self._native = native
        self._changes = Feed(session, f"the view of {name!r}", native.changes(), change)

    def __repr__(self) -> str:
        return f"<sinew.{type(self).__name__} {self._name}>"

    def __len__(self) -> int:
        return self._native.count()

    def __contains__(self, name: object) -> bool:
        return isinstance(name, str) and self._native.get(name) is not None

    def __aiter__(self) -> AsyncIterator[records.ViewChange[E]]:
        return self._changes

    @property
    def complete(self) -> bool:
        """False while entries may be missing or out of date, as during a reconnect."""
        return self._native.is_complete()

    async def wait_complete(self, timeout: _options.Time | None = None) -> None:
        """Waits until the view is complete. Raises `TimedOut` after the timeout, and an error if the view ends."""
        await self._session.within(timeout, self._native.wait_complete())

    def changes(self) -> AsyncIterator[records.ViewChange[E]]:
        """The changes since the view was opened. Those of one entry are merged while they are unread.

        Iteration ends when the view or its client is closed, and raises on any other end.
        """
        return self._changes

    async def next(self, timeout: _options.Time | None = None) -> records.ViewChange[E]:
        """The next change. Raises `TimedOut` after the timeout, and `Ended` once the view is closed."""
        return await self._changes.next(timeout)

    async def close(self) -> None:
        """Stops following. Unread changes are dropped."""
        self._native.close()


def _presence(row: Any) -> records.Presence:
    name, provider, instance, metadata, login = row
    return records.Presence(name, provider, instance, dict(metadata), login)


class PresenceView(View["records.Presence"]):
    """The instances of the services whose names start with a prefix. Iterating over it yields the changes."""

    def __init__(self, session: Session, prefix: str, native: _native.View) -> None:
        super().__init__(session, prefix, native, _presence)

    @property
    def instances(self) -> list[records.Presence]:
        """Those that are present now, sorted by name."""
        return [_presence(row) for row in self._native.entries()]

    def get(self, name: str) -> records.Presence | None:
        """The first instance of this name."""
        row = self._native.get(name)
        return None if row is None else _presence(row)


class Values(Mapping[str, Message]):
    """The retained values of a view, by topic. Another thread changes them, so each loop runs over a copy."""

    _native: _native.View

    # A mapping compares its values, but two copies of a message are never equal.
    __eq__ = object.__eq__
    __hash__ = object.__hash__

    def __getitem__(self, topic: str) -> Message:
        message: Message | None = self._native.get(topic) if isinstance(topic, str) else None
        if message is None:
            raise KeyError(topic)
        return message

    def __iter__(self) -> Iterator[str]:
        return iter(self._copy())

    def items(self) -> ItemsView[str, Message]:
        """The topics and their values at this moment, sorted by topic."""
        return self._copy().items()

    def values(self) -> ValuesView[Message]:
        """The values at this moment, sorted by topic."""
        return self._copy().values()

    def _copy(self) -> dict[str, Message]:
        return {message.topic: message for message in self._native.entries()}


class RetainedView(View[Message], Values):
    """A read-only mapping from the topics that match a pattern to their retained values.

    As with any mapping, `for` yields the topics. `changes()` and `async for` yield the changes.
    """

    def __init__(self, session: Session, pattern: str, native: _native.View) -> None:
        super().__init__(session, pattern, native, lambda message: message)
