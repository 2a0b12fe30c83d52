"""Turns values into payloads and back. Bytes stay bytes, text is UTF-8, and everything else is JSON."""

from __future__ import annotations

import collections.abc
import dataclasses
import datetime
import decimal
import enum
import functools
import json
import reprlib
import sys
import types
import typing
import uuid
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Annotated, Any, Literal, TypeAlias, TypeVar, Union, get_args, get_origin

if TYPE_CHECKING:
    import typing_extensions

    T = typing_extensions.TypeVar("T", default=Any)
    Result = typing_extensions.TypeVar("Result", default=bytes)
else:
    T, Result = TypeVar("T"), TypeVar("Result")

BYTES: Any = bytes
"""The default of `result`, in a form that type checkers accept for any `Result`."""

Json: TypeAlias = Annotated[T, "json"]
"""`Json[str]` is a string in JSON's quotes, as a typed handler in Rust has it. A plain `str` is bare text."""

Convert: TypeAlias = Callable[[Any], Any]
_TIMES = (datetime.datetime, datetime.date, datetime.time)
_UNIONS = (Union, types.UnionType)


def encode(value: object) -> bytes:
    if isinstance(value, bytes):
        return value
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, bytearray | memoryview):
        return bytes(value)
    return to_json(value)


def to_json(value: object) -> bytes:
    return _ENCODER.encode(value).encode()


def _plain(value: Any) -> Any:
    """What JSON can hold in place of a value that it does not know."""
    if hasattr(value, "model_dump"):
        return value.model_dump(mode="json", by_alias=True)
    if hasattr(value, "__struct_fields__"):
        return sys.modules["msgspec"].to_builtins(value)
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if isinstance(value, enum.Enum):
        return value.value
    if isinstance(value, _TIMES):
        return value.isoformat()
    if isinstance(value, uuid.UUID | decimal.Decimal):
        return str(value)
    if isinstance(value, set | frozenset):
        return list(value)
    if hasattr(value, "tolist"):  # NumPy's arrays and numbers
        return value.tolist()
    raise TypeError(f"cannot send a {type(value).__name__} as JSON")


# Other languages cannot read NaN.
_ENCODER = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, allow_nan=False, default=_plain)


def encoder(kind: Any) -> Callable[[Any], bytes]:
    """For results that are annotated as `kind`."""
    if kind == Json[str]:
        return to_json
    if kind in (None, types.NoneType, bytes, str):
        return lambda value: b"" if value is None else encode(value)
    return lambda value: encode(value) if isinstance(value, bytes | str) else to_json(value)


@functools.lru_cache(maxsize=1024)
def decoder(kind: Any) -> Callable[[bytes], Any]:
    """Reads payloads as `kind`. The function raises ValueError."""
    if kind is bytes:
        return bytes
    if kind is str:
        return bytes.decode
    if kind in (None, types.NoneType):
        return lambda _: None
    convert = _converter(kind)
    may_be_text = kind != Json[str] and _accepts_text(kind)

    def decode(payload: bytes) -> Any:
        try:
            return convert(_load(payload) if payload or may_be_text else None)
        except ValueError:
            if may_be_text:
                return convert(payload.decode())
            raise

    return decode


def _accepts_text(kind: Any) -> bool:
    """Whether a value of this type may be a `str`, which is sent without quotes."""
    if get_origin(kind) in _UNIONS:
        return any(map(_accepts_text, get_args(kind)))
    if get_origin(kind) is Annotated:
        return _accepts_text(get_args(kind)[0])
    if get_origin(kind) is Literal:
        return any(isinstance(choice, str) for choice in get_args(kind))
    kind = getattr(kind, "__supertype__", kind)
    return kind in (Any, object) or (isinstance(kind, type) and issubclass(kind, str))


def parse(payload: bytes, kind: type[T]) -> T:
    """Reads JSON, and checks that it is a `kind`."""
    value: T = _converter(kind)(_load(payload))  # type: ignore[arg-type]
    return value


def _load(payload: bytes) -> Any:
    try:
        return json.loads(payload)
    except (ValueError, RecursionError) as error:
        raise ValueError(f"{reprlib.repr(payload)} is not JSON: {error}") from None


def text_headers(headers: Iterable[tuple[str, bytes]]) -> dict[str, str]:
    """The first value of each key."""
    found: dict[str, str] = {}
    for key, value in headers:
        found.setdefault(key, value.decode(errors="replace"))
    return found


def _mismatch(value: object, kind: Any) -> ValueError:
    return ValueError(f"expected {kind.__name__ if isinstance(kind, type) else kind}, not {reprlib.repr(value)}")


def _expect(value: Any, kind: type) -> Any:
    if type(value) is not kind:
        raise _mismatch(value, kind)
    return value


@functools.lru_cache(maxsize=1024)
def _converter(kind: Any) -> Convert:
    """Builds a `kind` from parsed JSON."""
    origin, arguments = get_origin(kind) or kind, get_args(kind)
    if kind in (Any, object) or isinstance(kind, TypeVar):
        return lambda value: value
    if kind is float:
        return lambda value: float(value) if type(value) is int else _expect(value, float)
    if kind in (str, int, bool, types.NoneType):
        return lambda value: _expect(value, kind)
    if origin is Annotated:
        return _converter(arguments[0])
    if origin in _UNIONS:
        has_rivals = sum(choice is not types.NoneType for choice in arguments) > 1
        fit = _best_fit if has_rivals else _first_fit
        return functools.partial(fit, kind, [_converter(choice) for choice in arguments])
    if origin is Literal:
        return functools.partial(_one_of, kind)
    for alias in ("__supertype__", "__value__"):  # NewType, and the `type` statement
        if not isinstance(kind, type) and hasattr(kind, alias):
            return lambda value: _converter(getattr(kind, alias))(value)  # noqa: B023
    return _model_converter(kind) or _collection_converter(origin, arguments) or _scalar_converter(kind)


def _first_fit(kind: Any, choices: Iterable[Convert], value: Any) -> Any:
    problems = []
    for convert in choices:
        try:
            return convert(value)
        except ValueError as problem:
            problems.append(problem)
    raise problems[0] if isinstance(value, dict | list) else _mismatch(value, kind)


def _best_fit(kind: Any, choices: list[Convert], value: Any) -> Any:
    """Takes the choice that changes the value least, and the first of equally good ones."""
    rest = iter(choices)
    best = _first_fit(kind, rest, value)
    least = _changes(value, best)
    for convert in rest:
        if least == (0, 0):
            break
        try:
            other = convert(value)
        except Exception:  # A constructor may refuse in any way, and there is a fit already.
            continue

        # A dict fits everything, so after a class it is only the fallback.
        is_fallback = isinstance(other, dict) and not isinstance(best, dict)
        if not is_fallback and (changes := _changes(value, other)) < least:
            best = other
            least = changes
    return best


def _changes(sent: Any, read: Any) -> tuple[int, int]:
    """How many parts of parsed JSON its conversion has lost, and how many it has filled in or widened."""
    if type(sent) is int and type(read) is float:
        return int(sent != read), 1
    if sent is read or not isinstance(sent, dict | list):
        return 0, 0

    is_record = not isinstance(read, dict | list | tuple | set | frozenset)
    try:
        plain = _plain(read) if is_record else read
    except (TypeError, ValueError):
        return 0, 0

    parts: list[tuple[int, int]] = []
    if isinstance(sent, list) and isinstance(plain, list | tuple):
        parts += map(_changes, sent, plain)
    elif isinstance(sent, dict) and isinstance(plain, dict):
        if all(isinstance(key, str) for key in plain):
            parts += (_changes(sent[key], plain[key]) for key in sent.keys() & plain.keys())
            parts.append((len(sent.keys() - plain.keys()), len(plain.keys() - sent.keys())))
        else:
            parts += map(_changes, sent.values(), plain.values())
    return sum(lost for lost, _ in parts), sum(added for _, added in parts)


def _one_of(kind: Any, value: Any) -> Any:
    if value not in get_args(kind):
        raise _mismatch(value, kind)
    return value


def _model_converter(kind: Any) -> Convert | None:
    if hasattr(kind, "model_validate_json"):
        # Through JSON, because strict models take dates only from there.
        return lambda value: kind.model_validate_json(to_json(value))
    if hasattr(kind, "__struct_fields__"):
        return functools.partial(_struct, kind)
    if dataclasses.is_dataclass(kind) or typing.is_typeddict(kind):
        return functools.partial(_record, kind)
    return None


def _struct(kind: Any, value: Any) -> Any:
    msgspec = sys.modules["msgspec"]
    try:
        return msgspec.convert(value, kind)
    except msgspec.ValidationError as problem:
        raise ValueError(str(problem)) from None


@functools.lru_cache(maxsize=1024)
def _fields(kind: Any) -> list[tuple[str, Convert, bool]]:
    """Each field's name and converter, and whether it is required. Looked up on first use: types may be recursive."""
    hints = typing.get_type_hints(kind, localns={kind.__name__: kind})
    if typing.is_typeddict(kind):
        return [(name, _converter(hint), name in kind.__required_keys__) for name, hint in hints.items()]
    return [
        (field.name, _converter(hints[field.name]), field.default is field.default_factory is dataclasses.MISSING)
        for field in dataclasses.fields(kind)
        if field.init
    ]


def _record(kind: Any, value: Any) -> Any:
    """Ignores unknown keys, so that a newer sender may add fields."""
    if type(value) is not dict:
        raise _mismatch(value, kind)
    given = {}
    for name, convert, is_required in _fields(kind):
        if name in value:
            try:
                given[name] = convert(value[name])
            except ValueError as problem:
                raise ValueError(f"{name}: {problem}") from None
        elif is_required:
            raise ValueError(f"{kind.__name__} needs {name}")
    return kind(**given)


def _collection_converter(origin: Any, arguments: tuple[Any, ...]) -> Convert | None:
    if origin in (dict, collections.abc.Mapping):
        key, item = (decoder(arguments[0]), _converter(arguments[1])) if arguments else (bytes.decode, _converter(Any))
        if arguments and arguments[0] not in (int, float, bool):
            name = _converter(arguments[0])
            return lambda value: {name(k): item(v) for k, v in _expect(value, dict).items()}
        return lambda value: {key(k.encode()): item(v) for k, v in _expect(value, dict).items()}
    if origin is tuple and arguments and arguments[-1] is not ...:
        return functools.partial(_fixed_tuple, [_converter(argument) for argument in arguments])
    if origin in (list, tuple, set, frozenset, collections.abc.Sequence):
        collect = list if origin is collections.abc.Sequence else origin
        item = _converter(arguments[0] if arguments else Any)
        return lambda value: collect(map(item, _expect(value, list)))
    return None


def _fixed_tuple(items: list[Convert], value: Any) -> tuple[Any, ...]:
    if len(_expect(value, list)) != len(items):
        raise _mismatch(value, f"{len(items)} items")
    return tuple(convert(item) for convert, item in zip(items, value, strict=True))


def _scalar_converter(kind: Any) -> Convert:
    if kind in _TIMES:
        return lambda value: kind.fromisoformat(_expect(value, str))
    if kind is uuid.UUID:
        return lambda value: uuid.UUID(_expect(value, str))
    if kind is decimal.Decimal:
        return _decimal
    if isinstance(kind, type) and issubclass(kind, enum.Enum):
        return kind
    raise TypeError(f"cannot read JSON as {kind}: use bytes, a dataclass, or a model of pydantic or msgspec")


def _decimal(value: Any) -> decimal.Decimal:
    try:
        return decimal.Decimal(str(value))
    except decimal.InvalidOperation:
        raise _mismatch(value, decimal.Decimal) from None
