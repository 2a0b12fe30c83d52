"""Runs a handler once for a batch of calls, which the native SDK has collected.

Each call is executed as any other, in a context of its own: with its hooks, its span, and the checks of its argument.
Where it would run the handler, it stops and waits for its part of the batch's outcome.
"""

from __future__ import annotations

import collections.abc as abc
import contextlib
import contextvars
import functools
import inspect
import types
from collections.abc import Callable, Coroutine, Generator
from typing import Any, Union, get_args, get_origin

from . import _native
from ._executing import await_in
from ._handlers import _RAISED, _UNTYPED, Handler, _Answer
from ._kinds import UNIONS
from ._request import Request
from ._waiting import finish

_LISTS = (list, abc.Sequence, abc.MutableSequence)

# The exceptions that a call of the running batch has logged, with what its caller was told.
_logged: contextvars.ContextVar[list[tuple[Exception, bool, bytes]]] = contextvars.ContextVar("sinew.batch")


class _Arguments(list[Any]):
    """What one call passes to the handler. Awaiting it gives the call's result."""

    def __await__(self) -> Generator[Any, Any, Any]:
        return (yield self)


class _Member:
    """The execution of one call of a batch."""

    def __init__(self, call: _native.Call, steps: Coroutine[Any, Any, None], context: contextvars.Context) -> None:
        self.call = call
        self.arguments: _Arguments | None = None
        """Set while the call waits for its result."""
        self._steps, self._context = steps, context

    @types.coroutine
    def resume(self, outcome: object) -> Generator[Any, Any, None]:
        """Runs until the call needs its result, or has its answer. Any other wait is that of a hook."""
        self.arguments = None
        failure = outcome if isinstance(outcome, BaseException) else None
        traceback = failure.__traceback__ if failure is not None else None
        step: Callable[[], Any] = functools.partial(self._steps.send, outcome)
        if failure is not None:
            step = functools.partial(self._steps.throw, failure)

        try:
            while not isinstance(awaited := self._context.run(step), _Arguments):
                try:
                    yield awaited
                except BaseException as error:
                    step = functools.partial(self._steps.throw, error)
                else:
                    step = functools.partial(self._steps.send, None)
            self.arguments = awaited
        except StopIteration:
            pass
        finally:
            # The same exception may fail the next call, which has not passed through this one's frames.
            if failure is not None:
                failure.__traceback__ = traceback


class BatchHandler(Handler):
    def _of_one_call(self, signature: inspect.Signature) -> inspect.Signature:
        if self.streams:
            raise TypeError(f"the handler of {self._name} yields, but a handler of batches returns a list")

        parameters = list(signature.parameters.values())
        if not parameters:
            raise TypeError(f"the handler of {self._name} needs a parameter for the list of arguments")
        for place, parameter in enumerate(parameters):
            is_optional = parameter.default is not parameter.empty and get_args(parameter.annotation) != (Request,)
            if place > 0 and (is_optional or parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD)):
                break
            if (kind := _element(parameter.annotation)) is None:
                raise TypeError(f"the handler of {self._name} takes batches, so {parameter.name!r} must be a list")
            parameters[place] = parameter.replace(annotation=kind)

        returns = _element(signature.return_annotation) or _UNTYPED
        return signature.replace(parameters=parameters, return_annotation=_without_exceptions(returns))

    def execute_in_thread(self, batch: Any) -> None:
        finish(self.execute_batch(batch))

    async def execute_batch(self, batch: _native.Batch) -> None:
        members: list[_Member] = []
        _logged.set([])
        try:
            for call in batch.calls():
                members.append(_Member(call, self.execute(call), contextvars.copy_context()))
                await members[-1].resume(None)

            if waiting := [member for member in members if member.arguments is not None]:
                for member, outcome in zip(waiting, await self._outcomes(batch, waiting), strict=True):
                    await member.resume(outcome)
        except BaseException as error:
            # Their hooks must end too.
            for member in members:
                if member.arguments is not None:
                    with contextlib.suppress(BaseException):
                        await member.resume(error)
            raise
        finally:
            batch.finish()

    async def _answer(self, call: _native.Call) -> _Answer:
        return self._encoded(await _Arguments(read(call) for read in self._arguments))

    async def _outcomes(self, batch: _native.Batch, members: list[_Member]) -> list[Any]:
        """A result or an exception for each member."""
        # The handler acts for one of the calls, so that it can call a procedure that stops together with its own.
        members[-1].call.enter()
        try:
            results = self._function(*map(list, zip(*(member.arguments or () for member in members), strict=True)))
            while isinstance(results, abc.Awaitable):
                results = await results if self.is_async else await_in(self._loop, batch, results)

            if isinstance(results, str | bytes | abc.Mapping | abc.Set) or not isinstance(results, abc.Collection):
                raise TypeError(f"the handler must return a list, not {type(results).__name__}")
            if len(results) != len(members):
                raise ValueError(f"the handler has returned {len(results)} results for a batch of {len(members)} calls")
            return list(results)
        except Exception as error:
            return [error] * len(members)

    def _fail(self, call: _native.Call, error: Exception) -> None:
        """Logs an exception once, even if it fails all calls of the batch."""
        is_hidden = call.failure_reference() is not None
        for earlier, was_hidden, text in _logged.get():
            if earlier is error and was_hidden == is_hidden:
                return call.fail(_RAISED, text)

        text = self._report(call, error)
        _logged.get().append((error, is_hidden, text))
        call.fail(_RAISED, text)


def _element(kind: Any) -> Any:
    """The annotation of a list's elements, or `None` if `kind` is no list."""
    if kind is _UNTYPED or kind in _LISTS:
        return _UNTYPED
    return (get_args(kind)[0] or types.NoneType) if get_origin(kind) in _LISTS and get_args(kind) else None


def _without_exceptions(kind: Any) -> Any:
    choices = get_args(kind) if get_origin(kind) in UNIONS else (kind,)
    results = tuple(one for one in choices if not (isinstance(one, type) and issubclass(one, BaseException)))
    return Union[results] if results else _UNTYPED  # noqa: UP007
