"""Procedures that are declared once, so that a type checker sees the same types at the handler and at each call."""

from __future__ import annotations

import types
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Coroutine, Generator, Iterator, Sequence
from typing import Any, Generic, TypeAlias, TypeVar, Unpack, overload

from . import blocking
from ._client import Client
from ._handlers import Declared
from ._kinds import Kind
from ._request import Request
from ._services import Serving
from ._waiting import Opening, finish
from .options import CallOptions, HandlerOptions, Time
from .records import Reply

A = TypeVar("A")
R = TypeVar("R")

_Handler: TypeAlias = Callable[[A], R | Awaitable[R]] | Callable[[A, Request], R | Awaitable[R]]
_Results: TypeAlias = Sequence[R | Exception] | Awaitable[Sequence[R | Exception]]
_BatchHandler: TypeAlias = Callable[[list[A]], _Results[R]] | Callable[[list[A], list[Request]], _Results[R]]
_Items: TypeAlias = Iterator[R] | AsyncIterator[R]
_StreamHandler: TypeAlias = Callable[[A], _Items[R]] | Callable[[A, Request], _Items[R]]


def _serve(
    client: Client | blocking.Client, name: str, handler: Callable[..., Any], options: Any, kinds: Declared
) -> Opening[Serving] | blocking.Serving:
    if isinstance(client, Client):
        return Opening(client._serve(name, handler, options, kinds))
    return blocking.Serving(finish(client._inner._serve(name, handler, options, kinds)))


class Procedure(Generic[A, R]):
    """The name of a procedure with the types of its argument and its result. It works with either kind of client."""

    def __init__(self, name: str, argument: Kind[A], result: Kind[R]) -> None:
        self.name = name
        self._argument: Any = argument
        self._result: Any = result

    def __repr__(self) -> str:
        return f"<sinew.Procedure {self.name}>"

    @property
    def raw(self) -> Procedure[A, Reply]:
        """The same procedure with a `Reply` as its result, which has the headers and says who has answered."""
        return Procedure(self.name, self._argument, Reply)

    @overload
    def call(
        self,
        client: Client,
        argument: A,
        **options: Unpack[CallOptions],
    ) -> Coroutine[Any, Any, R]: ...

    @overload
    def call(
        self,
        client: blocking.Client,
        argument: A,
        **options: Unpack[CallOptions],
    ) -> R: ...

    def call(
        self,
        client: Client | blocking.Client,
        argument: A,
        **options: Unpack[CallOptions],
    ) -> Any:
        """Like `Client.call`."""
        return client.call(self.name, argument, result=self._result, **options)

    @overload
    def serve(
        self,
        client: Client,
        handler: _Handler[A, R],
        **options: Unpack[HandlerOptions],
    ) -> Opening[Serving]: ...

    @overload
    def serve(
        self,
        client: blocking.Client,
        handler: _Handler[A, R],
        **options: Unpack[HandlerOptions],
    ) -> blocking.Serving: ...

    def serve(
        self,
        client: Client | blocking.Client,
        handler: _Handler[A, R],
        **options: Unpack[HandlerOptions],
    ) -> Any:
        """Like `Client.serve`. The handler takes the argument, and may take the `Request` too."""
        return _serve(client, self.name, handler, options, Declared(self._argument, Request, self._result))

    @overload
    def serve_batches(
        self,
        client: Client,
        handler: _BatchHandler[A, R],
        *,
        batch: int,
        batch_wait: Time | None = None,
        **options: Unpack[HandlerOptions],
    ) -> Opening[Serving]: ...

    @overload
    def serve_batches(
        self,
        client: blocking.Client,
        handler: _BatchHandler[A, R],
        *,
        batch: int,
        batch_wait: Time | None = None,
        **options: Unpack[HandlerOptions],
    ) -> blocking.Serving: ...

    def serve_batches(
        self,
        client: Client | blocking.Client,
        handler: _BatchHandler[A, R],
        *,
        batch: int,
        batch_wait: Time | None = None,
        **options: Unpack[HandlerOptions],
    ) -> Any:
        """Like `Client.serve` with `batch`. The handler takes a list of arguments, and may take their requests too."""
        kinds = Declared(*(types.GenericAlias(list, (kind,)) for kind in (self._argument, Request, self._result)))
        return _serve(client, self.name, handler, {**options, "batch": batch, "batch_wait": batch_wait}, kinds)


class StreamProcedure(Generic[A, R]):
    """Like `Procedure`, for one that answers with a stream of items."""

    def __init__(self, name: str, argument: Kind[A], item: Kind[R]) -> None:
        self.name = name
        self._argument: Any = argument
        self._item: Any = item

    def __repr__(self) -> str:
        return f"<sinew.StreamProcedure {self.name}>"

    @property
    def raw(self) -> StreamProcedure[A, Reply]:
        """The same procedure with a `Reply` for each item, which says who has answered."""
        return StreamProcedure(self.name, self._argument, Reply)

    @overload
    def call(
        self,
        client: Client,
        argument: A,
        **options: Unpack[CallOptions],
    ) -> AsyncGenerator[R, None]: ...

    @overload
    def call(
        self,
        client: blocking.Client,
        argument: A,
        **options: Unpack[CallOptions],
    ) -> Generator[R, None, None]: ...

    def call(
        self,
        client: Client | blocking.Client,
        argument: A,
        **options: Unpack[CallOptions],
    ) -> Any:
        """Like `Client.call_stream`."""
        return client.call_stream(self.name, argument, result=self._item, **options)

    @overload
    def serve(
        self,
        client: Client,
        handler: _StreamHandler[A, R],
        **options: Unpack[HandlerOptions],
    ) -> Opening[Serving]: ...

    @overload
    def serve(
        self,
        client: blocking.Client,
        handler: _StreamHandler[A, R],
        **options: Unpack[HandlerOptions],
    ) -> blocking.Serving: ...

    def serve(
        self,
        client: Client | blocking.Client,
        handler: _StreamHandler[A, R],
        **options: Unpack[HandlerOptions],
    ) -> Any:
        """Like `Client.serve`, with a generator. It takes the argument, and may take the `Request` too."""
        kinds = Declared(self._argument, Request, types.GenericAlias(Iterator, (self._item,)))
        return _serve(client, self.name, handler, options, kinds)
