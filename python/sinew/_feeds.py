"""Things to iterate over: subscriptions, readers, watches and workers. And demand."""

from __future__ import annotations

import functools
import math
from collections.abc import AsyncIterator, Callable, Iterator
from typing import TYPE_CHECKING, Any, Generic, Self, TypeVar

from . import _native
from ._lazy import Module
from ._log import log
from ._native import Message
from ._session import Session
from ._waiting import Closing, block
from .errors import ConnectError, Denied, Ended

if TYPE_CHECKING:
    from . import options as _options
    from . import records
else:
    _options = Module(".options")
    records = Module(".records")

T = TypeVar("T")

# A loop that never has to wait lets other tasks run after this many items.
TURN = 256


@functools.cache
def _events() -> dict[object, records.Event]:
    return {
        0: records.Resumed(),
        "resumed": records.Resumed(),
        "caught-up": records.CaughtUp(),
        "stale": records.Stale(),
    }


class Feed(Closing, Generic[T]):
    """Items as they arrive. Iteration ends when the feed or its client is closed, and raises on any other end.

    Gaps are logged as warnings. `events` yields them instead. A cancelled wait loses nothing.
    """

    def __init__(
        self,
        session: Session,
        name: str,
        source: _native.Source | _native.Subscription,
        convert: Callable[[Any], T],
        follow: bool = True,
        is_stale: bool = False,
    ) -> None:
        self._session, self._name, self._source, self._convert, self._follow = session, name, source, convert, follow
        self._take = source.take
        self._left = TURN
        self._missed, self._began_stale, self._is_stale = 0, is_stale, False

    @property
    def missed(self) -> int:
        """How many messages were dropped or removed before they could be read. A gap of unknown size is 1."""
        return self._missed

    @property
    def is_stale(self) -> bool:
        """Whether a reader may be behind: no leader is reachable, or its stream is a copy that lags."""
        return self._began_stale or self._is_stale

    def __repr__(self) -> str:
        return f"<sinew.{type(self).__name__} {self._name}>"

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        item = await self._next_item(None)
        if item is None:
            raise StopAsyncIteration
        return item

    async def next(self, timeout: _options.Time | None = None) -> T:
        """The next item. Raises `TimedOut` after the timeout, and `Ended` after the last item."""
        item = await self._next_item(timeout)
        if item is None:
            raise Ended(f"{self._name} has ended")
        return item

    async def events(self) -> AsyncIterator[T | records.Event]:
        """The items, with `Lagged` and the other events in their places."""
        while (row := await self._next_row(None)) is not None:
            yield self._event(row) or self._convert(row)

    async def close(self) -> None:
        """Ends the feed at once. Unread items are dropped."""
        self._source.close()

    async def _next_row(self, timeout: _options.Time | None) -> Any:
        self._left -= 1
        if self._left <= 0:
            self._left = TURN
            await self._session.style.sleep(0)
        try:
            row = self._take()
            return await self._session.within(timeout, self._source.next()) if row is None else row
        except (ConnectError, Denied):
            if self._session.is_closed:
                return None
            raise

    async def _next_item(self, timeout: _options.Time | None) -> T | None:
        while (row := await self._next_row(timeout)) is not None:
            if (event := self._event(row)) is None:
                return self._convert(row)
            self._report(event)
        return None

    def _event(self, row: object) -> records.Event | None:
        if not isinstance(row, int | str):
            return None
        if row == "caught-up" and not self._follow:
            self._source.close()
        elif isinstance(row, int):
            self._missed += row or 1
        elif row == "caught-up":
            # From now on, events say whether a copy lags.
            self._began_stale = False
        else:
            self._began_stale, self._is_stale = False, row == "stale"
        return _events().get(row) or records.Lagged(int(row))

    def _report(self, event: records.Event) -> None:
        if isinstance(event, records.Lagged):
            log.warning("%s: missed %d messages", self._name, event.missed)
        elif isinstance(event, records.Stale):
            log.warning("%s: the node is cut off from the leader, so its data may be old", self._name)
        elif isinstance(event, records.Resumed):
            log.warning("%s: resumed after an interruption", self._name)


class Subscription(Feed[Message]):
    """The messages whose topics match a pattern. Messages that are not read queue at the node, under its policy."""

    _source: _native.Subscription

    def __init__(self, session: Session, pattern: str, source: _native.Subscription, is_latest: bool) -> None:
        super().__init__(session, pattern, source, lambda message: message)
        self._is_latest = is_latest
        self._has_skipped = False

    def _report(self, event: records.Event) -> None:
        # The program has asked for these gaps, and a warning for each would bury all others.
        if self._is_latest and isinstance(event, records.Lagged):
            if self._has_skipped:
                log.debug("%s: missed %d messages", self._name, event.missed)
                return
            self._has_skipped = True

        super()._report(event)

    def _report_gap(self, missed: int) -> None:
        """The number is 0 after a reconnect, when it is unknown."""
        self._missed += missed or 1
        self._report(records.Lagged(missed) if missed else records.Resumed())

    async def __anext__(self) -> Message:
        while True:
            self._left = left = self._left - 1
            if left <= 0:
                self._left = TURN
                await self._session.style.sleep(0)
            try:
                row = self._take()
                if row is None and (row := await self._session.run(self._source.next())) is None:
                    raise StopAsyncIteration
            except (ConnectError, Denied):
                if self._session.is_closed:
                    raise StopAsyncIteration from None
                raise

            if type(row) is Message:
                return row
            self._report_gap(row)

    def _messages(self) -> Iterator[Message]:
        """For the blocking style. It is the path of every message, so it does without the layers of coroutines."""
        take = self._take
        while (row := take()) is not None or (row := self._block(None)) is not None:
            if type(row) is Message:
                yield row
            else:
                self._report_gap(row)

    def _next_message(self, timeout: _options.Time | None) -> Message:
        """Like `_messages`, for one message."""
        while (row := self._take()) is not None or (row := self._block(timeout)) is not None:
            if type(row) is Message:
                return row
            self._report_gap(row)
        raise Ended(f"{self._name} has ended")

    def _block(self, timeout: _options.Time | None) -> Any:
        waiting = self._source.next()
        if timeout is not None:
            waiting.limit(timeout)
        try:
            return block(waiting)
        except (ConnectError, Denied):
            if self._session.is_closed:
                return None
            raise

    def set_every(self, every: _options.Time) -> None:
        """Changes the interval: 0 for every message, `math.inf` for a pause."""
        self._source.set_every(every)

    async def stop(self) -> None:
        """Unsubscribes, but first fetches what is queued at the node. Iteration ends after those messages."""
        await self._session.run(self._source.stop())


class Demand(Closing):
    """How often the subscribers of a topic want a message. Iterating over it waits until the next one is due."""

    def __init__(self, session: Session, native: _native.Demand) -> None:
        self._session, self._native = session, native

    @property
    def every(self) -> float:
        """Seconds: 0 if somebody wants every message, and `math.inf` if nobody wants any."""
        return self._native.current()[0]

    @property
    def batch(self) -> int:
        """How many samples a source that batches them should put into one message at most."""
        return self._native.current()[1]

    @property
    def wanted(self) -> bool:
        return self.every != math.inf

    async def due(self) -> bool:
        """Waits until a message is wanted, which is at once while `every` is 0. Returns `False` once it is closed."""
        return await self._wait(until_due=True)

    async def changed(self) -> bool:
        """Waits for an update. Returns `False` once it is closed."""
        return await self._wait(until_due=False)

    async def close(self) -> None:
        self._native.close()

    async def __aiter__(self) -> AsyncIterator[None]:
        while await self.due():
            yield

    async def _wait(self, until_due: bool) -> bool:
        await self._session.style.sleep(0)
        try:
            return await self._session.run(self._native.wait(until_due))
        except (ConnectError, Denied):
            if self._session.is_closed:
                return False
            raise
