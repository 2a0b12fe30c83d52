"""The hooks that wrap all handlers of a client, and all its calls."""

from __future__ import annotations

import contextlib
import inspect
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, TypeAlias

if TYPE_CHECKING:
    from ._attempt import Attempt
    from ._request import Request

Steps: TypeAlias = Iterator[None] | AsyncIterator[None]
HandlerHook: TypeAlias = Callable[[str, "Request | Attempt"], Steps]
CallHook: TypeAlias = Callable[[str, dict[str, str | bytes]], Steps]


def is_function(test: Callable[[Any], bool], function: Any) -> bool:
    """Also looks into an object with `__call__`."""
    return test(function) or test(type(function).__call__)


class Hook:
    """A generator that yields once, where the work happens. It sees the work's exception, but cannot suppress it."""

    def __init__(self, function: Callable[..., Any], may_wait: bool) -> None:
        self._is_async = is_function(inspect.isasyncgenfunction, function)
        if not self._is_async and not is_function(inspect.isgeneratorfunction, function):
            raise TypeError("a hook is a function with one `yield`, and without a decorator of contextlib")

        self._name = getattr(function, "__name__", repr(function))
        self._manager: Callable[..., Any] = (
            contextlib.asynccontextmanager(function) if self._is_async else contextlib.contextmanager(function)
        )
        self.check(may_wait)

    def check(self, may_wait: bool) -> None:
        if self._is_async and not may_wait:
            raise TypeError(f"the hook {self._name} is `async def`, so it cannot wrap blocking code: make it a `def`")

    async def enter(self, stack: contextlib.AsyncExitStack, *arguments: object) -> None:
        manager = self._manager(*arguments)

        async def leave(*failure: Any) -> bool:
            if self._is_async:
                await manager.__aexit__(*failure)
            else:
                manager.__exit__(*failure)
            return False

        if self._is_async:
            await manager.__aenter__()
        else:
            manager.__enter__()
        stack.push_async_exit(leave)


@contextlib.asynccontextmanager
async def around(hooks: Sequence[Hook], may_wait: bool, *arguments: object) -> AsyncIterator[None]:
    """The first hook is the outermost."""
    async with contextlib.AsyncExitStack() as stack:
        for hook in hooks:
            hook.check(may_wait)
            await hook.enter(stack, *arguments)
        yield
