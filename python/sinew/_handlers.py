"""Runs one call: reads a handler's annotations, decodes its argument, and sends what it returns or raises."""

from __future__ import annotations

import collections.abc as abc
import contextlib
import functools
import inspect
import json
import time
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias, get_args, get_origin

from . import _codec, _marks, _native, _schema, _trace
from ._executing import await_in
from ._hooks import Hook, around, is_function
from ._log import get_logger
from ._payloads import Decode, Payload
from ._request import Request
from ._waiting import ASYNCIO, BLOCKING, Style, block, finish
from .errors import AppError, Error, TimedOut
from .records import Reply

if TYPE_CHECKING:
    import asyncio

# Not at the first use, which would be an import in a thread that a fork may leave behind.
log = get_logger()

_RAISED, _BAD_ARGUMENT = 1, 400
# A send that fails while its call goes on, as for too large an item, is reported this much later.
_END_SECONDS = 1.0
_UNTYPED = inspect.Parameter.empty
_STREAMS = (abc.AsyncIterator, abc.AsyncIterable, abc.AsyncGenerator, abc.Iterator, abc.Iterable, abc.Generator)

_Answer: TypeAlias = tuple[Payload, _marks.Mark] | tuple[Payload, _marks.Mark, Mapping[str, str]]


class Declared(NamedTuple):
    """The types of a declared procedure, which take the place of its handler's annotations."""

    argument: Any
    request: Any
    """For a second parameter without a default."""
    returns: Any

    def applied_to(self, signature: inspect.Signature) -> inspect.Signature:
        parameters = list(signature.parameters.values())
        for place, (parameter, kind) in enumerate(zip(parameters, (self.argument, self.request), strict=False)):
            if place == 0 or parameter.default is parameter.empty:
                parameters[place] = parameter.replace(annotation=kind)
        return signature.replace(parameters=parameters, return_annotation=self.returns)


def _request(call: _native.Call) -> Request:
    headers, caller, login, left = call.details()
    body: Any = call.body()
    return Request(body, _marks.text_headers(headers), caller, time.monotonic() + left, call, login)


def _item_kind(kind: Any) -> Any:
    return (get_args(kind) or [_UNTYPED])[0]


def _is_stream(kind: Any) -> bool:
    return (get_origin(kind) or kind) in _STREAMS


def _is_async(function: Any) -> bool:
    return is_function(inspect.iscoroutinefunction, function) or is_function(inspect.isasyncgenfunction, function)


def _yields(function: Any) -> bool:
    return is_function(inspect.isgeneratorfunction, function) or is_function(inspect.isasyncgenfunction, function)


@functools.lru_cache(maxsize=1024)
def _is_pending(result: type) -> bool:
    return issubclass(result, abc.Awaitable | abc.Generator | abc.AsyncGenerator)


class Handler:
    def __init__(
        self,
        name: str,
        function: Callable[..., Any],
        hooks: list[Hook],
        loop: asyncio.AbstractEventLoop | None,
        declared: Declared | None = None,
    ) -> None:
        """`loop` awaits what a plain `def` returns, such as a decorator around an `async def`."""
        self._name, self._function, self._hooks, self._loop = name, function, hooks, loop
        self._awaits = is_function(inspect.iscoroutinefunction, function)
        self.is_async = _is_async(function)
        for hook in hooks:
            hook.check(self.is_async)
        self._style = ASYNCIO if self.is_async else BLOCKING

        # The annotations are those of the function inside the decorators.
        inner = inspect.unwrap(function)
        self._reads_async = self.is_async or _is_async(inner)
        yields = _yields(function) or _yields(inner) if declared is None else _is_stream(declared.returns)
        self.streams = yields
        try:
            signature = inspect.signature(function, eval_str=True)
        except ValueError:  # Some built-in functions have none.
            signature = inspect.signature(lambda argument: None)
        signature = self._of_one_call(declared.applied_to(signature) if declared else signature)
        # The annotations, by their keys in the procedure's schema.
        self._kinds: dict[str, Any] = {}
        self._arguments = self._readers(signature)
        returns = _item_kind(signature.return_annotation) if yields else signature.return_annotation
        self._encode = _codec.encoder(bytes if returns is _UNTYPED else returns)
        self._keeps_bytes = self._encode is not _codec.to_json
        self._kinds["output_item" if yields else "result"] = returns

    def _of_one_call(self, signature: inspect.Signature) -> inspect.Signature:
        """What the handler takes and returns for one call."""
        return signature

    def docstring(self) -> str:
        function = self._function
        while isinstance(function, functools.partial):
            function = function.func
        text = function.__doc__
        return inspect.cleandoc(text).encode(errors="replace").decode() if isinstance(text, str) else ""

    def schema(self) -> str:
        """The JSON Schemas of what the handler takes and returns. A part that cannot be described is left out."""
        parts = {}
        for key, kind in self._kinds.items():
            if kind is _UNTYPED or kind is Reply:
                continue
            try:
                if schema := _schema.of_payload(kind, is_read=key in ("argument", "input_item")):
                    parts[key] = json.loads(json.dumps(schema, allow_nan=False))
            except Exception as problem:  # A library may refuse in any way, and the handler works without a schema.
                log.info("the %s of %s has no schema: %s", key, self._name, problem)
        return json.dumps(parts)

    def _readers(self, signature: inspect.Signature) -> list[Callable[[_native.Call], Any]]:
        """For each parameter that a call fills, the function that makes its value."""
        readers: list[Callable[[_native.Call], Any]] = []
        for parameter in signature.parameters.values():
            kind = parameter.annotation
            is_positional = parameter.kind in (parameter.POSITIONAL_ONLY, parameter.POSITIONAL_OR_KEYWORD)
            if is_positional and kind is Request:
                readers.append(_request)
            elif is_positional and all(reader is _request for reader in readers):
                readers.append(self._items(_item_kind(kind)) if _is_stream(kind) else _argument(kind))
                self._kinds |= {"input_item": _item_kind(kind)} if _is_stream(kind) else {"argument": kind}
            elif parameter.default is not parameter.empty or parameter.kind in (
                parameter.VAR_POSITIONAL,
                parameter.VAR_KEYWORD,
            ):
                break
            else:
                raise TypeError(
                    f"the handler of {self._name} cannot get {parameter.name!r}: a call has one argument, "
                    "such as a dataclass, and a second parameter may be a sinew.Request"
                )
        return readers

    def _items(self, kind: Any) -> Callable[[_native.Call], Any]:
        """The argument of a plain call counts as a stream of one item."""
        self.streams = True
        decode = _checked(kind)

        def arguments(call: _native.Call) -> list[Any]:
            body, mark = call.body(), call.mark()
            return [decode(body, mark)] if body or mark in ("text", "bytes") else []

        async def in_task(call: _native.Call) -> AsyncIterator[Any]:
            for argument in arguments(call):
                yield argument
            while (item := await ASYNCIO.run(call.receive())) is not None:
                yield decode(*item)

        def in_thread(call: _native.Call) -> Iterator[Any]:
            yield from arguments(call)
            while (item := block(call.receive())) is not None:
                yield decode(*item)

        return in_task if self._reads_async else in_thread

    async def execute(self, call: _native.Call) -> None:
        try:
            if not call.enter():
                return
            call.reply(*await (self._answer_wrapped if self._hooks or call.is_traced() else self._answer)(call))
        except BaseException as error:
            self._answer_error(call, error)
            if not isinstance(error, Exception):
                raise

    def execute_in_thread(self, call: _native.Call) -> None:
        """Like `execute`. The usual call waits for nothing, so it does without the layers of coroutines."""
        if self._hooks or call.is_traced():
            finish(self.execute(call))
            return

        try:
            if not call.enter():
                return
            readers = self._arguments
            result = self._function(readers[0](call)) if len(readers) == 1 else self._apply(call)
            if type(result) is bytes and self._keeps_bytes:
                call.reply_bytes(result)
            elif _is_pending(result.__class__):
                call.reply(*finish(self._answer_pending(call, result)))
            else:
                call.reply(*self._encoded(result))
        except BaseException as error:
            self._answer_error(call, error)
            if not isinstance(error, Exception):
                raise

    def _apply(self, call: _native.Call) -> Any:
        return self._function(*[read(call) for read in self._arguments])

    def _answer_error(self, call: _native.Call, error: BaseException) -> None:
        if not isinstance(error, Exception):
            call.fail(_RAISED, type(error).__name__.encode())
        elif not isinstance(error, AppError):
            self._fail(call, error)
        elif error._procedure is None:
            call.fail(error.code, error.body)
        else:
            self._pass_on(call, error)

    async def _answer(self, call: _native.Call) -> _Answer:
        readers = self._arguments
        result = self._function(readers[0](call)) if len(readers) == 1 else self._apply(call)
        if self._awaits:
            result = await result
        return await self._answer_pending(call, result) if _is_pending(result.__class__) else self._encoded(result)

    async def _answer_pending(self, call: _native.Call, result: Any) -> _Answer:
        if self.is_async or isinstance(result, abc.Generator):
            return await self._complete(call, result, self._style)
        return await_in(self._loop, call, self._complete(call, result, ASYNCIO))

    async def _complete(self, call: _native.Call, result: Any, style: Style) -> _Answer:
        while isinstance(result, abc.Awaitable):
            result = await result
        if not isinstance(result, abc.Generator | abc.AsyncGenerator):
            return self._encoded(result)

        await self._send_all(call, result, style)
        return b"", None

    def _encoded(self, result: Any) -> _Answer:
        return (*result._encoded(), result.headers) if type(result) is Reply else self._encode(result)

    async def _answer_wrapped(self, call: _native.Call) -> _Answer:
        with _trace.handling(_trace.received(call.details()[0]), f"handle {self._name}", "SERVER"):
            if not self._hooks:
                return await self._answer(call)
            async with around(self._hooks, self.is_async, self._name, _request(call)):
                return await self._answer(call)

    def _pass_on(self, call: _native.Call, error: AppError) -> None:
        """The caller takes the error of a nested call for this handler's own, so only the log tells where it arose."""
        # The provider of a nested call may have shown this one more than this one's caller may see.
        hidden = call.failure_reference() if error.code == _RAISED else None
        under = f" (reference {hidden[0]})" if hidden else ""
        log.warning("the handler of %s has passed on an error of %s%s: %s", self._name, error._procedure, under, error)
        call.fail(error.code, hidden[1].encode() if hidden else error.body)

    def _fail(self, call: _native.Call, error: Exception) -> None:
        call.fail(_RAISED, self._report(call, error))

    def _report(self, call: _native.Call, error: Exception) -> bytes:
        """Logs an exception that the handler has not chosen to send, and gives what the caller may know."""
        reference, text = call.failure_reference() or (None, f"{type(error).__name__}: {error}")

        # After the end of a call, its streams fail as a matter of course.
        if not ((self.streams or call.wants_items()) and call.has_ended()):
            under = f" (reference {reference})" if reference else ""
            log.error("the handler of %s raised an exception%s", self._name, under, exc_info=error)
        return text.encode(errors="replace")

    async def _send_all(self, call: _native.Call, items: Any, style: Style) -> None:
        if not call.wants_items():
            raise AppError(_BAD_ARGUMENT, f"{self._name} answers with a stream: use call_stream or callStream")
        if isinstance(items, abc.AsyncGenerator):
            async with contextlib.aclosing(items):
                async for item in items:
                    await _send(call, self._encode(item), style)
        else:
            with contextlib.closing(items):
                for item in items:
                    await _send(call, self._encode(item), style)


async def _send(call: _native.Call, item: tuple[Payload, _marks.Mark], style: Style) -> None:
    try:
        await style.run(call.send(*item))
    except Error:
        # The stream ends a moment before its call does. Until then, this would look like a failure of the handler.
        ended = call.ended()
        ended.limit(_END_SECONDS)
        with contextlib.suppress(TimedOut):
            await style.run(ended)
        raise


def _checked(kind: Any) -> Decode:
    decode = _codec.as_bytes if kind is _UNTYPED else _codec.decoder(kind)

    def checked(payload: Payload, mark: _marks.Mark) -> Any:
        try:
            return decode(payload, mark)
        except ValueError as problem:
            raise AppError(_BAD_ARGUMENT, f"invalid argument: {problem}") from None

    return checked


def _argument(kind: Any) -> Callable[[_native.Call], Any]:
    decode = _checked(kind)
    if kind is _UNTYPED:
        return lambda call: body if type(body := call.body()) is bytes else decode(body, None)
    if kind is bytes:
        # With the mark of JSON, `null` stands for `None`.
        return lambda call: got if type(got := call.body()) is bytes and got != b"null" else decode(got, call.mark())
    return lambda call: decode(call.body(), call.mark())
