"""Turns values into payloads and back, as `docs/reference/values.md` specifies it."""

from __future__ import annotations

import collections
import contextlib
import enum
import functools
import re
import reprlib
import types
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Annotated, Any, TypeAlias, Union, get_args, get_origin

from ._kinds import UNIONS, Ambiguous, Kind, T, is_text, members, per_type
from ._lazy import Module
from ._marks import JSON_MARKS, Decode, Mark, marked
from ._native import mark_for

if TYPE_CHECKING:
    import json

    from . import _convert, _reading, _writing
else:
    json = Module("json")
    _convert = Module("._convert")
    _reading = Module("._reading")
    _writing = Module("._writing")

BYTES: Any = bytes
"""The default of `result`, in a form that type checkers accept for any `Result`."""

Json: TypeAlias = Annotated[T, "json"]
"""`Json[str]` is a string in JSON's quotes, for clients of other protocols. A plain `str` is bare text."""

_BUILT_IN = (dict, list, tuple, str, int, float, types.NoneType)
_BINARY = (bytes, bytearray)

# A key that was no string. A repeated key is never the first of its object.
_CONVERTED_KEY = re.compile(rb',"(?:-?\d[\d.e+-]*|true|false|null)":')


class _Nothing(bytes):
    pass


NOTHING: bytes = _Nothing()
"""The default of a payload. Unlike `b""`, it is no value, and has no mark."""


def encode(value: object) -> tuple[bytes, Mark]:
    if isinstance(value, bytes):
        return value, mark_for(value)
    if isinstance(value, str):
        return value.encode(), mark_for(value)
    if isinstance(value, bytearray | memoryview):
        return encode(bytes(value))
    return to_json(value)


def pack(value: object, options: Mapping[str, Any]) -> tuple[bytes, Mapping[str, Any]]:
    """The payload, and the options with the header of its mark."""
    payload, mark = encode(value)
    return payload, marked(options, mark)


def to_json(value: object) -> tuple[bytes, Mark]:
    forms: set[Mark] = set()
    try:
        payload = _dump(value, forms)
    except (TypeError, ValueError) as problem:
        raise _writing.located(problem, value, lambda part: _dump(part, set())) from None

    if forms:
        return payload, forms.pop() if len(forms) == 1 else "mixed"
    return payload, "json" if payload.startswith((b'"', b"n")) else None


def _dump(value: Any, forms: set[Mark]) -> bytes:
    """Adds the forms in which it writes bytes to `forms`. Numbers, lists and dicts do not import the converters."""
    first = value[0] if type(value) is list and value else value
    if not isinstance(first, _BUILT_IN) and (payload := _writing.by_library(value, forms)):
        return payload

    # Other languages cannot read NaN.
    writer = json.JSONEncoder(
        separators=(",", ":"), ensure_ascii=False, allow_nan=False, default=lambda part: _writing.plain(part, forms)
    )
    try:
        payload = writer.encode(value).encode()
    except TypeError:
        # The encoder does not ask `default` about keys.
        payload = writer.encode(_convert.all_plain(value, writer.default)).encode()

    if _CONVERTED_KEY.search(payload):
        json.loads(payload, object_pairs_hook=_refuse_repeated_keys)
    return payload


def _refuse_repeated_keys(pairs: list[tuple[str, Any]]) -> None:
    """The keys 1 and "1" are the same in JSON, and a reader would keep only one of their values."""
    if len(dict(pairs)) < len(pairs):
        [(key, _)] = collections.Counter(key for key, _ in pairs).most_common(1)
        raise ValueError(f"two keys would both arrive as {reprlib.repr(key)}: give all keys the same type")


def encoder(kind: Any) -> Callable[[Any], tuple[bytes, Mark]]:
    """For results and items that are annotated as `kind`."""
    if kind == Json[str]:
        return to_json
    if kind in (None, types.NoneType, str) or _has_bytes(kind):
        return lambda value: (b"", "json") if value is None else encode(value)
    return encode


def as_bytes(payload: bytes, _mark: Mark) -> bytes:
    """Reads any payload as it is."""
    return payload


@per_type
def decoder(kind: Any) -> Decode:
    """Reads payloads as `kind`. The function raises ValueError."""
    if kind is bytes:
        return _bytes
    if kind is str:
        return _text
    if kind in (None, types.NoneType):
        return lambda _payload, _mark: None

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


def _bytes_or(binary: Any, decode: Decode, payload: bytes, mark: Mark) -> Any:
    if mark in JSON_MARKS:
        return decode(payload, mark)
    if mark != "bytes":
        with contextlib.suppress(ValueError):
            return decode(payload, mark)
    return binary(payload)


def _anything(decode: Decode, payload: bytes, mark: Mark) -> Any:
    if mark != "bytes":
        with contextlib.suppress(UnicodeDecodeError):
            return decode(payload, mark)
    return payload


def _json_or_text(kind: Any) -> Decode:
    read = _json_reader(kind)
    is_json = "json" in getattr(kind, "__metadata__", ()) or Json[str] in get_args(kind)
    may_be_text = any(member in (Any, object) or is_text(member) for member in members(kind))

    def read_text(payload: bytes) -> Any:
        text = payload.decode()
        return text if kind is Any else _convert.converter(kind)(text)

    def decode(payload: bytes, mark: Mark) -> Any:
        if mark == "text" and not is_json:
            # Text that the type has no place for may be JSON that the sender has written itself.
            with contextlib.suppress(ValueError):
                return read_text(payload)

        is_nothing = not payload and (mark == "json" or not may_be_text)
        try:
            return read(b"null" if is_nothing else payload, mark)
        except ValueError as problem:
            if isinstance(problem, Ambiguous) or is_nothing or kind == Json[str] or _is_never_text(payload, mark):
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
    return (lambda payload, _: load(payload)) if kind is Any else _reading.reader(kind, load)


def parse(payload: bytes, mark: Mark, kind: Kind[T]) -> T:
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


def load(payload: bytes, parse_float: Callable[[str], Any] | None = None) -> Any:
    try:
        return json.loads(payload, parse_float=parse_float)
    except (ValueError, RecursionError) as error:
        raise ValueError(f"{reprlib.repr(payload)} is not JSON: {error}") from None
