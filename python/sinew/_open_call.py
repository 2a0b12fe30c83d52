"""A call with a stream in each direction, whose caller sends each item itself."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import Any, Generic, Self

from . import _codec, _native
from ._kinds import Result
from ._session import Session
from ._waiting import Closing
from .errors import Ended


class OpenCall(Closing, Generic[Result]):
    """Sends items, and iterates over the answers. One task or thread may send while another reads.

    Closing it before the last answer cancels the call, so the provider never takes a part of the items for all.
    """

    def __init__(
        self,
        session: Session,
        name: str,
        ends: tuple[_native.Source, _native.Sender],
        read: Callable[..., Any],
        hooks: contextlib.AsyncExitStack,
    ) -> None:
        self._run, self._name, self._read, self._hooks = session.run, name, read, hooks
        self._answers, self._sender = ends
        self._failure: BaseException | None = None

    def __repr__(self) -> str:
        return f"<sinew.OpenCall {self._name}>"

    async def send(self, item: object) -> None:
        """Sends an item, and waits while the provider is behind.

        Raises `Ended` if the call is over or finished. The item was then not sent, and the answers have the outcome.
        """
        if not await self._run(self._sender.send(*_codec.encode(item))):
            raise Ended(f"{self._name}: the call has ended, so the item was not sent")

    async def finish(self) -> None:
        """Tells the provider that no more items follow. The answers go on."""
        await self._run(self._sender.finish())

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Result:
        try:
            row = await self._run(self._answers.next())
        except Exception as failure:
            self._failure = failure
            raise

        if row is None:
            raise StopAsyncIteration
        answer: Result = self._read(*row)
        return answer

    async def close(self) -> None:
        """Cancels the call, unless it has ended."""
        self._answers.close()

        # The hooks end here, because the task that reads may not be the one that has entered them.
        failure, self._failure = self._failure, None
        await self._hooks.__aexit__(type(failure) if failure else None, failure, None)
