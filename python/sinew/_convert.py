"""Builds typed values from parsed JSON."""

from __future__ import annotations

import collections.abc
import dataclasses
import decimal
import enum
import functools
import itertools
import json
import reprlib
import types
import typing
from collections.abc import Callable
from typing import Annotated, Any, Literal, NamedTuple, NotRequired, Required, TypeAlias, TypeVar, get_args, get_origin

from . import _arrays, _libraries, _scalars
from ._arrays import Array
from ._kinds import UNIONS, Ambiguous, has_rivals, hints_of, is_array, is_text, members, names_array, per_type
from ._places import with_arrays
from ._trial import Convert, Trial

_Build: TypeAlias = Callable[[Any], Convert]


class _Field(NamedTuple):
    name: str
    convert: Convert
    is_required: bool
    is_tag: bool


class _OtherTag(ValueError):
    """A `Literal` field says that the value is meant for another member of the union."""


def _mismatch(value: object, kind: Any) -> ValueError:
    return ValueError(f"expected {kind.__name__ if isinstance(kind, type) else kind}, not {reprlib.repr(value)}")


def _expect(value: Any, kind: type) -> Any:
    if type(value) is kind:
        return value
    # Its rows may be the items of a `list[ndarray]`.
    if type(value) is Array and kind is list:
        return _expect(value.to_lists(), list)
    raise _mismatch(value, kind)


@per_type
def converter(kind: Any) -> Convert:
    """Builds a `kind` from parsed JSON. The function's second argument is `None`, unless a union is being tried."""
    return _built(kind, converter)


@per_type
def converter_with_arrays(kind: Any) -> Convert:
    """Like `converter`, for parsed JSON that may contain an `Array`. A type that names no array gets lists."""
    if not names_array(kind):
        convert = converter(kind)
        return lambda value, trial: convert(_with_lists(value, trial), trial)
    if own := _libraries.converter(kind):
        return lambda value, _: own(with_arrays([kind], value))
    return _built(kind, converter_with_arrays)


def _with_lists(value: Any, trial: Trial | None) -> Any:
    return _arrays.with_lists(value) if trial is None else trial.once(_parts_with_lists, value)


def _parts_with_lists(value: Any, trial: Trial | None) -> Any:
    return _arrays.with_lists(value, functools.partial(trial.once, _parts_with_lists) if trial else None)


def _built(kind: Any, part: _Build) -> Convert:
    """`part` gives the converters of the types that this one is made of."""
    origin, arguments = get_origin(kind) or kind, get_args(kind)
    if kind in (Any, object) or isinstance(kind, TypeVar):
        return lambda value, _: value
    if kind is float:
        return _float
    if kind in (str, int, bool, types.NoneType):
        return lambda value, _: value if type(value) is kind else _expect(value, kind)
    if own := _libraries.converter(kind):
        return functools.partial(_by_library, kind, own)
    if is_array(kind):
        return lambda value, _: _arrays.read(kind, value)
    if origin in (Annotated, Required, NotRequired):
        return part(arguments[0])
    if origin in UNIONS:
        fit = _best_fit if has_rivals(kind) else _first_fit
        return functools.partial(fit, kind, [part(choice) for choice in arguments])
    if origin is Literal:
        return functools.partial(_one_of, kind)

    # What these are made of is looked up on first use: types may be recursive.
    if _is_alias(kind):
        target = functools.cache(lambda: part(_unaliased(kind)))
        return lambda value, trial: target()(value, None) if trial is None else trial.once(target(), value)
    if dataclasses.is_dataclass(origin) or typing.is_typeddict(origin):
        return functools.partial(_record, origin, functools.cache(lambda: _fields(kind, part)))
    if isinstance(origin, type) and issubclass(origin, tuple) and hasattr(origin, "_fields"):
        return functools.partial(_named_tuple, origin, functools.cache(lambda: _fields(kind, part)))
    return _collection_converter(origin, arguments, part) or _scalar_converter(kind)


def _by_library(kind: Any, convert: Callable[[Any], Any], value: Any, _: Trial | None) -> Any:
    """A model may build its arrays from JSON with a validator of its own."""
    try:
        return convert(value)
    except ValueError:
        if not names_array(kind):
            raise
    return convert(with_arrays([kind], value))


def _is_alias(kind: Any) -> bool:
    """NewType, and the `type` statement."""
    return not isinstance(kind, type) and (hasattr(kind, "__supertype__") or hasattr(kind, "__value__"))


def _unaliased(kind: Any) -> Any:
    if not _is_alias(kind) or is_array(kind) or _libraries.owner(kind):
        return kind
    return _unaliased(kind.__supertype__ if hasattr(kind, "__supertype__") else kind.__value__)


def _float(value: Any, _: Trial | None) -> Any:
    """An integer that no float equals stays an integer."""
    if type(value) is not int:
        return _expect(value, float)
    return float(value) if value.bit_length() < 1024 and float(value) == value else value


def _first_fit(kind: Any, choices: list[Convert], value: Any, trial: Trial | None) -> Any:
    problems = []
    for convert in choices:
        try:
            return convert(value, trial)
        except Ambiguous:
            raise
        except ValueError as problem:
            problems.append(problem)
    raise _no_fit(kind, value, problems)


def _best_fit(kind: Any, choices: list[Convert], value: Any, trial: Trial | None) -> Any:
    has_parts = isinstance(value, (dict, list, Array))
    if trial is None and has_parts:
        trial = Trial()
        read = _best_fit(kind, choices, value, trial)
        if not trial.must_repeat():
            return read
    if trial is not None and (chosen := trial.chosen(choices, value)):
        return chosen(value, trial)

    fits: list[tuple[Convert, Any]] = []
    problems = []
    for convert in choices:
        try:
            read = convert(value, trial)
        except (Ambiguous, RecursionError):
            raise
        except ValueError as problem:
            problems.append(problem)
            continue
        except Exception:  # A constructor may refuse in any way, if there is a fit already.
            if not fits:
                raise
            continue

        # Nothing fits a scalar better than the scalar itself. Only text may fit as well, as bytes or as a path.
        if not fits and read is value and not has_parts and type(value) is not str:
            return read
        fits.append((convert, read))
        if len(fits) == 1 and trial is not None and trial.is_unchanged(value, read):
            break

    if not fits:
        raise _no_fit(kind, value, problems)
    if len(fits) == 1 and not has_parts:
        return fits[0][1]
    return (trial or Trial()).choose(choices, value, fits)


def _no_fit(kind: Any, value: Any, problems: list[ValueError]) -> ValueError:
    if not isinstance(value, dict | list | Array):
        return _mismatch(value, kind)
    return min(problems, key=lambda problem: isinstance(problem, _OtherTag))


def _one_of(kind: Any, value: Any, _: Trial | None) -> Any:
    for choice in get_args(kind):
        if value == (choice.value if isinstance(choice, enum.Enum) else choice):
            return choice
    raise _mismatch(value, kind)


def _fields(kind: Any, part: _Build) -> list[_Field]:
    record, hints = get_origin(kind) or kind, hints_of(kind, include_extras=True)
    if issubclass(record, tuple):
        needed = {name: name not in record._field_defaults for name in record._fields}
    elif typing.is_typeddict(record):
        needed = {name: name in record.__required_keys__ for name in hints}
    else:
        fields = [field for field in dataclasses.fields(record) if field.init]
        needed = {field.name: field.default is field.default_factory is dataclasses.MISSING for field in fields}

    # An alias would cost two frames of the stack at every level.
    kinds = {name: _unaliased(hints.get(name, Any)) for name in needed}
    return [_Field(name, part(one), needed[name], get_origin(one) is Literal) for name, one in kinds.items()]


def _record(kind: Any, fields: Callable[[], list[_Field]], value: Any, trial: Trial | None) -> Any:
    """Ignores unknown keys, so that a newer sender may add fields."""
    if type(value) is not dict:
        raise _mismatch(value, kind)
    if trial is not None:
        _check_tags(fields(), value)

    given = {}
    for name, convert, is_required, _ in fields():
        if name in value:
            try:
                given[name] = convert(value[name], None) if trial is None else trial.once(convert, value[name])
            except ValueError as problem:
                raise _in_field(name, problem) from None
        elif is_required:
            raise ValueError(f"{kind.__name__} needs {name}")
    return kind(**given)


def _check_tags(fields: list[_Field], value: dict[str, Any]) -> None:
    for name, convert, _, is_tag in fields:
        if is_tag and name in value:
            try:
                convert(value[name], None)
            except ValueError as problem:
                raise _OtherTag(f"{name}: {problem}") from None


def _in_field(name: object, problem: ValueError) -> ValueError:
    return (Ambiguous if isinstance(problem, Ambiguous) else ValueError)(f"{name!s:.100}: {problem}")


def _mapping(convert_key: Convert, convert_item: Convert, value: Any, trial: Trial | None) -> dict[Any, Any]:
    converted = {}
    for key, item in _expect(value, dict).items():
        try:
            converted[convert_key(key, None)] = convert_item(item, trial)
        except ValueError as problem:
            raise _in_field(key, problem) from None
    return converted


def _named_tuple(kind: Any, fields: Callable[[], list[_Field]], value: Any, trial: Trial | None) -> Any:
    if len(value := _expect(value, list)) > len(kind._fields):
        raise _mismatch(value, kind)
    return _record(kind, fields, dict(zip(kind._fields, value, strict=False)), trial)


def _key_converter(kind: Any) -> Convert:
    """JSON has only text for keys, so a number is there in quotes."""
    convert = converter(kind)
    if all(member in (Any, object) or isinstance(member, TypeVar) or is_text(member) for member in members(kind)):
        return convert

    def key(text: str, _: Trial | None) -> Any:
        try:
            return convert(text, None)
        except ValueError as problem:
            try:
                return convert(json.loads(text) if text[:1] not in '"[{' else text, None)
            except ValueError:
                raise problem from None

    return key


def _collection_converter(origin: Any, arguments: tuple[Any, ...], part: _Build) -> Convert | None:
    if origin in (dict, collections.abc.Mapping):
        key = _key_converter(arguments[0] if arguments else str)
        item = part(arguments[1] if arguments else Any)
        return functools.partial(_mapping, key, item)
    if origin is tuple and arguments and arguments[-1] is not ...:
        return functools.partial(_fixed_tuple, [part(argument) for argument in arguments])
    if origin in (list, tuple, set, frozenset, collections.abc.Sequence):
        collect = list if origin is collections.abc.Sequence else origin
        item = part(arguments[0] if arguments else Any)
        return lambda value, trial: collect(map(item, _expect(value, list), itertools.repeat(trial)))
    return None


def _fixed_tuple(items: list[Convert], value: Any, trial: Trial | None) -> tuple[Any, ...]:
    if len(value := _expect(value, list)) != len(items):
        raise _mismatch(value, f"{len(items)} items")
    return tuple(convert(item, trial) for convert, item in zip(items, value, strict=True))


def _scalar_converter(kind: Any) -> Convert:
    if read := _scalars.reader(kind):
        return lambda value, _: kind(value) if _is_read(kind, value) else read(_expect(value, str))
    if kind is decimal.Decimal:
        return _decimal
    if isinstance(kind, type) and issubclass(kind, enum.Enum):
        return _enum_converter(kind)
    raise TypeError(f"cannot read JSON as {kind}: use bytes, a dataclass, or a model of pydantic or msgspec")


def _is_read(kind: Any, value: Any) -> bool:
    """Bytes in another form than Base64 are read before their conversion."""
    return type(value) is bytes and kind in (bytes, bytearray)


def _enum_converter(kind: type[enum.Enum]) -> Convert:
    """An enum's own error shows the whole value, and a recursive union would ask for one at every level."""
    has_collections = any(isinstance(member.value, dict | list | tuple) for member in kind)

    def convert(value: Any, _: Trial | None) -> enum.Enum:
        if isinstance(value, (dict, list)) and not has_collections:
            raise _mismatch(value, kind)
        return kind(value)

    return convert


def _decimal(value: Any, _: Trial | None) -> decimal.Decimal:
    if isinstance(value, (dict, list)):
        raise _mismatch(value, decimal.Decimal)
    try:
        return decimal.Decimal(str(value))
    except decimal.InvalidOperation:
        raise _mismatch(value, decimal.Decimal) from None
