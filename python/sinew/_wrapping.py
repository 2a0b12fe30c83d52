"""Derives the classes of `sinew.blocking` from those for asyncio."""

from __future__ import annotations

import functools
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Generator, Iterator
from typing import TYPE_CHECKING, Any, Concatenate, Generic, ParamSpec, Self, TypeVar

from . import _feeds
from ._lazy import Module
from ._waiting import Closing, finish

if TYPE_CHECKING:
    from . import options as _options
    from . import records
else:
    _options = Module(".options")
    records = Module(".records")

T = TypeVar("T")
R = TypeVar("R")
P = ParamSpec("P")
C = TypeVar("C", bound=Closing)


def _wait(work: Awaitable[T]) -> T:
    return finish(work)  # type: ignore[arg-type]


def _iterate(items: AsyncIterator[T]) -> Generator[T, None, None]:
    try:
        while True:
            yield _wait(anext(items))
    except StopAsyncIteration:
        return
    finally:
        if isinstance(items, AsyncGenerator):
            _wait(items.aclose())


def _wraps(method: Callable[Concatenate[Any, P], T], wrap: Callable[[T], R]) -> Callable[Concatenate[Any, P], R]:
    @functools.wraps(method)
    def wrapper(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> R:
        return wrap(method(self._inner, *args, **kwargs))

    return wrapper


def _same(method: Callable[Concatenate[Any, P], T]) -> Callable[Concatenate[Any, P], T]:
    return _wraps(method, lambda result: result)


def _blocks(method: Callable[Concatenate[Any, P], Awaitable[T]]) -> Callable[Concatenate[Any, P], T]:
    return _wraps(method, _wait)


def _opens(
    method: Callable[Concatenate[Any, P], Awaitable[T]], wrap: Callable[[T], R]
) -> Callable[Concatenate[Any, P], R]:
    return _wraps(method, lambda work: wrap(_wait(work)))


class _Wrapper(Generic[T]):
    def __init__(self, inner: T) -> None:
        self._inner = inner

    def __repr__(self) -> str:
        return repr(self._inner).replace("sinew.", "sinew.blocking.", 1)


class _Closing(_Wrapper[C]):
    def close(self) -> None:
        _wait(self._inner.close())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *rest: object) -> None:
        _wait(self._inner.__aexit__(kind, *rest))


class Feed(_Closing[_feeds.Feed[Any]], Generic[T]):
    __doc__ = _feeds.Feed.__doc__

    def __init__(self, inner: _feeds.Feed[Any], wrap: Callable[[Any], T] = lambda item: item) -> None:
        self._inner, self._wrap = inner, wrap

    @property
    def missed(self) -> int:
        """How many messages were dropped or removed before they could be read. A gap of unknown size is 1."""
        return self._inner.missed

    @property
    def is_stale(self) -> bool:
        """Whether a reader may be behind: no leader is reachable, or its stream is a copy that lags."""
        return self._inner.is_stale

    def __iter__(self) -> Iterator[T]:
        return map(self._wrap, _iterate(self._inner))

    def __next__(self) -> T:
        return next(iter(self))

    def next(self, timeout: _options.Time | None = None) -> T:
        """The next item. Raises `TimedOut` after the timeout, and `Ended` after the last item."""
        return self._wrap(_wait(self._inner.next(timeout)))

    def events(self) -> Iterator[T | records.Event]:
        """The items, with `Lagged` and the other events in their places."""
        return (
            item if isinstance(item, records.Event) else self._wrap(item) for item in _iterate(self._inner.events())
        )


def _feed(inner: _feeds.Feed[T]) -> Feed[T]:
    return Feed(inner)
