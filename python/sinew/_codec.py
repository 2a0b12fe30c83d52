"""Turns values into payloads and back, as `docs/reference/values.md` specifies it."""

from __future__ import annotations

import contextlib
import enum
import functools
import types
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Annotated, Any, TypeAlias, Union, get_args, get_origin

from ._kinds import UNIONS, Ambiguous, Kind, T, is_text, members, per_type
from ._lazy import Module
from ._marks import JSON_MARKS, Mark, marked
from ._native import Arrays, mark_for
from ._payloads import Decode, Payload

if TYPE_CHECKING:
    from . import _convert, _json, _reading, _writing
else:
    _convert = Module("._convert")
    _json = Module("._json")
    _reading = Module("._reading")
    _writing = Module("._writing")

BYTES: Any = bytes
"""The default of `result`, in a form that type checkers accept for any `Result`."""

Json: TypeAlias = Annotated[T, "json"]
"""`Json[str]` is a string in JSON's quotes, for clients of other protocols. A plain `str` is bare text."""

_DecodeBytes: TypeAlias = Callable[[bytes, Mark], Any]

_BUILT_IN = frozenset({dict, list, tuple, str, int, float, bool, types.NoneType})
_BINARY = (bytes, bytearray)


class _Nothing(bytes):
    pass


NOTHING: bytes = _Nothing()
"""The default of a payload. Unlike `b""`, it is no value, and has no mark."""


def encode(value: object) -> tuple[Payload, Mark]:
    if isinstance(value, bytes):
        return value, mark_for(value)
    if isinstance(value, str):
        return value.encode(), mark_for(value)
    if isinstance(value, (bytearray, memoryview)):
        return encode(bytes(value))
    return to_json(value)


def pack(value: object, options: Mapping[str, Any]) -> tuple[Payload, Mapping[str, Any]]:
    """The payload, and the options with the header of its mark."""
    payload, mark = encode(value)
    return payload, marked(options, mark)


def to_json(value: object) -> tuple[Payload, Mark]:
    plain = _plain_json(value)
    if plain is not None:
        _json.check_depth(plain)

    payload, mark = _writing.write(value) if plain is None else (plain, None)
    return payload, mark or ("json" if isinstance(payload, bytes) and payload.startswith((b'"', b"n")) else None)


def _plain_json(value: Any) -> bytes | None:
    """Numbers, lists and dicts do not import the converters. `None` if they are needed, also to explain a failure."""
    first = value[0] if type(value) is list and value else value
    # A glance saves most attempts that would fail.
    if type(first) not in _BUILT_IN:
        return None
    if type(first) is dict and not _BUILT_IN.issuperset(map(type, first.values())):
        return None

    try:
        return _json.dump(value)
    except (TypeError, ValueError, RecursionError):
        return None


def encoder(kind: Any) -> Callable[[Any], tuple[Payload, Mark]]:
    """For results and items that are annotated as `kind`."""
    if kind == Json[str]:
        return to_json
    if kind in (None, types.NoneType, str) or _has_bytes(kind):
        return lambda value: (b"", "json") if value is None else encode(value)
    return encode


def as_bytes(payload: Payload, _mark: Mark = None) -> bytes:
    """Reads any payload as it is, except that arrays become JSON. Raises ValueError if JSON cannot hold them."""
    return payload.json() if isinstance(payload, Arrays) else payload


@per_type
def decoder(kind: Any) -> Decode:
    """Reads payloads as `kind`. The function raises ValueError."""
    if kind in (None, types.NoneType):
        return lambda _payload, _mark: None

    read = _bytes_decoder(kind)
    return lambda payload, mark: _arrays(kind, read, payload) if isinstance(payload, Arrays) else read(payload, mark)


def _arrays(kind: Any, read_json: _DecodeBytes, payload: Arrays) -> Any:
    """A reader of text or bytes gets the JSON, unless its type has a better place for the value."""
    choices = get_args(kind) if get_origin(kind) in UNIONS else (kind,)
    others = tuple(choice for choice in choices if choice not in (str, *_BINARY))
    if others:
        try:
            return _json_reader(Union[others])(payload, "arrays")  # noqa: UP007
        except ValueError as problem:
            if len(others) == len(choices) or isinstance(problem, Ambiguous | _json.PastLimit):
                raise
    return read_json(payload.json(), payload.form())


def _bytes_decoder(kind: Any) -> _DecodeBytes:
    if kind is bytes:
        return _bytes
    if kind is str:
        return _text

    choices = get_args(kind) if get_origin(kind) in UNIONS else (kind,)
    others = tuple(choice for choice in choices if choice not in _BINARY)
    binary = next((choice for choice in choices if choice in _BINARY), None)
    if binary is not None:
        return functools.partial(_bytes_or, binary, _json_or_text(Union[others] if others else types.NoneType))  # noqa: UP007
    if any(member in (Any, object) for member in members(kind)):
        return functools.partial(_anything, _json_or_text(kind))
    return _json_or_text(kind)


def _bytes(payload: bytes, mark: Mark) -> bytes:
    if mark == "json" and payload == b"null":
        raise ValueError("expected bytes, not None")
    return payload


def _text(payload: bytes, mark: Mark) -> Any:
    return _json_reader(str)(payload or b"null", mark) if _is_never_text(payload, mark) else payload.decode()


def _is_never_text(payload: bytes, mark: Mark) -> bool:
    """A reader of text gets a list, an object or a number as its JSON. That would falsify a string, or `None`."""
    return mark in JSON_MARKS and not payload.startswith((b"{", b"["))


def _bytes_or(binary: Any, decode: _DecodeBytes, payload: bytes, mark: Mark) -> Any:
    if mark in JSON_MARKS:
        return decode(payload, mark)
    if mark != "bytes":
        try:
            return decode(payload, mark)
        except ValueError as problem:
            if isinstance(problem, _json.PastLimit):
                raise
    return binary(payload)


def _anything(decode: _DecodeBytes, payload: bytes, mark: Mark) -> Any:
    if mark != "bytes":
        with contextlib.suppress(UnicodeDecodeError):
            return decode(payload, mark)
    return payload


def _json_or_text(kind: Any) -> _DecodeBytes:
    read = _json_reader(kind)
    is_json = "json" in getattr(kind, "__metadata__", ()) or Json[str] in get_args(kind)
    may_be_text = any(member in (Any, object) or is_text(member) for member in members(kind))

    def read_text(payload: bytes) -> Any:
        text = payload.decode()
        return text if kind is Any else _convert.converter(kind)(text, None)

    def decode(payload: bytes, mark: Mark) -> Any:
        if mark == "text" and not is_json:
            # Text that the type has no place for may be JSON that the sender has written itself.
            with contextlib.suppress(ValueError):
                return read_text(payload)

        is_nothing = not payload and (mark == "json" or not may_be_text)
        try:
            return read(b"null" if is_nothing else payload, mark)
        except ValueError as problem:
            if isinstance(problem, Ambiguous | _json.PastLimit):
                raise
            if is_nothing or kind == Json[str] or _is_never_text(payload, mark):
                raise
            if may_be_text:
                return read_text(payload)
            if not payload.startswith((b"{", b"[", b'"', b"null")):
                # A UUID, a date or the like has no quotes if it comes from a string.
                with contextlib.suppress(ValueError):
                    return read_text(payload)
            raise

    return decode


def _has_bytes(kind: Any) -> bool:
    return any(member in _BINARY for member in members(kind))


@per_type
def _json_reader(kind: Any) -> Decode:
    if _has_bytes(kind):
        raise TypeError(f"cannot read JSON as {kind}: bytes are sent as they are, unless they are in a dataclass")
    return _untyped if kind is Any else _reading.reader(kind)


def _untyped(payload: Payload, _mark: Mark) -> Any:
    if not isinstance(payload, Arrays):
        return _json.load(payload)
    return _json_reader(object)(payload, "arrays")


def parse(payload: Payload, mark: Mark, kind: Kind[T]) -> T:
    """Reads JSON, and checks that it is a `kind`."""
    value: T
    try:
        value = _json_reader(kind)(payload, mark)
    except ValueError:
        # The member of a `StrEnum` is a `str`, and was sent without quotes.
        if not any(is_text(member) and issubclass(member, enum.Enum) for member in members(kind)):
            raise
        value = decoder(kind)(payload, mark)
    return value
