"""Converts between typed values and what JSON can hold."""

from __future__ import annotations

import collections.abc
import dataclasses
import decimal
import enum
import functools
import json
import pathlib
import reprlib
import types
import typing
from collections.abc import Callable, Iterable
from typing import Annotated, Any, Literal, NotRequired, Required, TypeAlias, TypeVar, get_args, get_origin

from . import _libraries, _scalars
from ._kinds import UNIONS, Ambiguous, has_rivals, is_text, members, per_type

Convert: TypeAlias = Callable[[Any], Any]


def plain(value: Any) -> Any:
    """What JSON can hold in place of a value that it does not know."""
    if dump := _libraries.dumper(value):
        return dump()
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if isinstance(value, enum.Enum):
        return value.value
    if (text := _scalars.text_of(value)) is not None:
        return text
    if isinstance(value, set | frozenset):
        return list(value)
    if hasattr(value, "tolist"):  # NumPy's arrays and numbers
        return _with_python_times(value).tolist()
    raise TypeError(f"cannot send a {type(value).__name__} as JSON")


def _with_python_times(array: Any) -> Any:
    """NumPy gives a plain integer for a time in nanoseconds, and `None` for NaT."""
    letter = getattr(getattr(array, "dtype", None), "kind", None)
    if letter not in ("M", "m"):
        return array

    coarse = array.astype(f"{letter}8[us]") if array.dtype.name.endswith(("[ns]", "[ps]", "[fs]", "[as]")) else array
    if (coarse != array).any():
        raise ValueError(f"cannot send {reprlib.repr(array)}: it is NaT, or is finer than a microsecond")
    return coarse


def all_plain(value: Any, replace: Convert = plain) -> Any:
    """Like `plain`, at every depth and for keys too."""
    if value is None or isinstance(value, str | int | float):
        return value
    if isinstance(value, list | tuple):
        return [all_plain(item, replace) for item in value]
    if not isinstance(value, dict):
        return all_plain(replace(value), replace)

    converted = {}
    for key, item in value.items():
        name = all_plain(key, replace)
        if isinstance(name, list | dict) or name in converted:
            raise TypeError(f"cannot send {reprlib.repr(key)} as a key in JSON")
        converted[name] = all_plain(item, replace)
    return converted


def _mismatch(value: object, kind: Any) -> ValueError:
    return ValueError(f"expected {kind.__name__ if isinstance(kind, type) else kind}, not {reprlib.repr(value)}")


def _expect(value: Any, kind: type) -> Any:
    if type(value) is not kind:
        raise _mismatch(value, kind)
    return value


@per_type
def converter(kind: Any) -> Convert:
    """Builds a `kind` from parsed JSON."""
    origin, arguments = get_origin(kind) or kind, get_args(kind)
    if kind in (Any, object) or isinstance(kind, TypeVar):
        return lambda value: value
    if kind is float:
        return _float
    if kind in (str, int, bool, types.NoneType):
        return lambda value: _expect(value, kind)
    if own := _libraries.converter(kind):
        return own
    if origin in (Annotated, Required, NotRequired):
        return converter(arguments[0])
    if origin in UNIONS:
        fit = _best_fit if has_rivals(kind) else _first_fit
        return functools.partial(fit, kind, [converter(choice) for choice in arguments])
    if origin is Literal:
        return functools.partial(_one_of, kind)
    for alias in ("__supertype__", "__value__"):  # NewType, and the `type` statement
        if not isinstance(kind, type) and hasattr(kind, alias):
            return lambda value: converter(getattr(kind, alias))(value)  # noqa: B023
    if dataclasses.is_dataclass(kind) or typing.is_typeddict(kind):
        return functools.partial(_record, kind)
    if isinstance(kind, type) and issubclass(kind, tuple) and hasattr(kind, "_fields"):
        return functools.partial(_named_tuple, kind)
    return _collection_converter(origin, arguments) or _scalar_converter(kind)


def _float(value: Any) -> Any:
    """An integer that no float equals stays an integer."""
    if type(value) is not int:
        return _expect(value, float)
    return float(value) if value.bit_length() < 1024 and float(value) == value else value


def _first_fit(kind: Any, choices: Iterable[Convert], value: Any) -> Any:
    problems = []
    for convert in choices:
        try:
            return convert(value)
        except Ambiguous:
            raise
        except ValueError as problem:
            problems.append(problem)
    raise problems[0] if isinstance(value, dict | list) else _mismatch(value, kind)


def _best_fit(kind: Any, choices: list[Convert], value: Any) -> Any:
    """Takes the choice that changes the value least, and of several the first."""
    rest = iter(choices)
    best = _first_fit(kind, rest, value)
    least = _changes(value, best)
    if isinstance(value, dict | list) and least == (0, 0) and best == value:
        return best

    rivals: list[Any] = []
    for convert in rest:
        try:
            other = convert(value)
        except Ambiguous:
            raise
        except Exception:  # A constructor may refuse in any way, and there is a fit already.
            continue
        if _is_fallback(other, best):
            continue

        changes = _changes(value, other)
        if changes < least:
            best = other
            least = changes
            rivals.clear()
        elif changes == least and _is_guess(best, other):
            rivals.append(other)

    if rivals:
        both = f"{type(best).__name__} and {type(rivals[0]).__name__}"
        raise Ambiguous(
            f"{reprlib.repr(value)} fits both {both}: use classes with a Literal field that tells them apart"
        )
    return best


def _is_guess(first: Any, other: Any) -> bool:
    """Whether two readings differ in meaning, as two classes do. A UUID and its text differ only in form."""
    if isinstance(first, dict) and isinstance(other, dict):
        return any(map(_is_guess, first.values(), other.values()))
    if first == other:
        return False
    if isinstance(first, list | tuple | set | frozenset) and isinstance(other, list | tuple | set | frozenset):
        return any(map(_is_guess, first, other))

    both = (first, other)
    return all(map(_is_record, both)) or any(isinstance(one, bytes | bytearray | pathlib.PurePath) for one in both)


def _is_record(value: Any) -> bool:
    return dataclasses.is_dataclass(value) or hasattr(value, "model_dump") or hasattr(value, "__struct_fields__")


def _is_fallback(later: Any, earlier: Any) -> bool:
    """A dict or a str fits everything of its form, so after a stricter type it is only for what that refuses."""
    if type(later) is str:
        return not isinstance(earlier, bytes | bytearray | pathlib.PurePath)
    return isinstance(later, dict) and not isinstance(earlier, dict)


def _changes(sent: Any, read: Any) -> tuple[int, int]:
    """How many parts of parsed JSON its conversion has lost, and how many it has filled in or respelled."""
    if sent is read:
        return 0, 0

    is_builtin = isinstance(read, str | int | float | dict | list | tuple | set | frozenset)
    try:
        again = read if is_builtin else plain(read)
    except (TypeError, ValueError):
        return 0, 0

    parts: list[tuple[int, int]] = []
    if isinstance(sent, list) and isinstance(again, list | tuple):
        parts += map(_changes, sent, again)
        parts.append((0, abs(len(again) - len(sent))))
    elif isinstance(sent, dict) and isinstance(again, dict):
        if all(isinstance(key, str) for key in again):
            parts += (_changes(sent[key], again[key]) for key in sent.keys() & again.keys())
            parts.append((len(sent.keys() - again.keys()), len(again.keys() - sent.keys())))
        else:
            parts += map(_changes, sent.values(), again.values())
    elif not isinstance(sent, dict | list):
        parts.append((0, int(again != sent or not isinstance(again, type(sent)))))
    return sum(lost for lost, _ in parts), sum(added for _, added in parts)


def _one_of(kind: Any, value: Any) -> Any:
    for choice in get_args(kind):
        if value == (choice.value if isinstance(choice, enum.Enum) else choice):
            return choice
    raise _mismatch(value, kind)


@functools.lru_cache(maxsize=1024)
def _fields(kind: Any) -> list[tuple[str, Convert, bool]]:
    """Each field's name and converter, and whether it is required. Looked up on first use: types may be recursive."""
    hints = typing.get_type_hints(kind, localns={kind.__name__: kind}, include_extras=True)
    if issubclass(kind, tuple):
        return [(name, converter(hints.get(name, Any)), name not in kind._field_defaults) for name in kind._fields]
    if typing.is_typeddict(kind):
        return [(name, converter(hint), name in kind.__required_keys__) for name, hint in hints.items()]
    return [
        (field.name, converter(hints[field.name]), field.default is field.default_factory is dataclasses.MISSING)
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
                raise _in_field(name, problem) from None
        elif is_required:
            raise ValueError(f"{kind.__name__} needs {name}")
    return kind(**given)


def _in_field(name: object, problem: ValueError) -> ValueError:
    return (Ambiguous if isinstance(problem, Ambiguous) else ValueError)(f"{name!s:.100}: {problem}")


def _mapping(convert_key: Convert, convert_item: Convert, value: Any) -> dict[Any, Any]:
    converted = {}
    for key, item in _expect(value, dict).items():
        try:
            converted[convert_key(key)] = convert_item(item)
        except ValueError as problem:
            raise _in_field(key, problem) from None
    return converted


def _named_tuple(kind: Any, value: Any) -> Any:
    if len(_expect(value, list)) > len(kind._fields):
        raise _mismatch(value, kind)
    return _record(kind, dict(zip(kind._fields, value, strict=False)))


def _key_converter(kind: Any) -> Convert:
    """JSON has only text for keys, so a number is there in quotes."""
    convert = converter(kind)
    if all(member in (Any, object) or isinstance(member, TypeVar) or is_text(member) for member in members(kind)):
        return convert

    def key(text: str) -> Any:
        try:
            return convert(text)
        except ValueError as problem:
            try:
                return convert(json.loads(text) if text[:1] not in '"[{' else text)
            except ValueError:
                raise problem from None

    return key


def _collection_converter(origin: Any, arguments: tuple[Any, ...]) -> Convert | None:
    if origin in (dict, collections.abc.Mapping):
        key = _key_converter(arguments[0] if arguments else str)
        item = converter(arguments[1] if arguments else Any)
        return functools.partial(_mapping, key, item)
    if origin is tuple and arguments and arguments[-1] is not ...:
        return functools.partial(_fixed_tuple, [converter(argument) for argument in arguments])
    if origin in (list, tuple, set, frozenset, collections.abc.Sequence):
        collect = list if origin is collections.abc.Sequence else origin
        item = converter(arguments[0] if arguments else Any)
        return lambda value: collect(map(item, _expect(value, list)))
    return None


def _fixed_tuple(items: list[Convert], value: Any) -> tuple[Any, ...]:
    if len(_expect(value, list)) != len(items):
        raise _mismatch(value, f"{len(items)} items")
    return tuple(convert(item) for convert, item in zip(items, value, strict=True))


def _scalar_converter(kind: Any) -> Convert:
    if read := _scalars.reader(kind):
        return lambda value: kind(value) if _is_read(kind, value) else read(_expect(value, str))
    if kind is decimal.Decimal:
        return _decimal
    if isinstance(kind, type) and issubclass(kind, enum.Enum):
        return kind
    raise TypeError(f"cannot read JSON as {kind}: use bytes, a dataclass, or a model of pydantic or msgspec")


def _is_read(kind: Any, value: Any) -> bool:
    """Bytes in another form than Base64 are read before their conversion."""
    return type(value) is bytes and kind in (bytes, bytearray)


def _decimal(value: Any) -> decimal.Decimal:
    try:
        return decimal.Decimal(str(value))
    except decimal.InvalidOperation:
        raise _mismatch(value, decimal.Decimal) from None
