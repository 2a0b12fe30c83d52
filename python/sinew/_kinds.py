"""Takes type annotations apart."""

from __future__ import annotations

import functools
import sys
import types
import typing
from collections.abc import Callable
from typing import TYPE_CHECKING, Annotated, Any, Generic, Literal, TypeAlias, TypeVar, Union, get_args, get_origin

from ._lazy import Module

if TYPE_CHECKING:
    import dataclasses

    import typing_extensions

    T = typing_extensions.TypeVar("T", default=Any)
    Result = typing_extensions.TypeVar("Result", default=bytes)
    # Unlike `type`, it covers unions.
    Kind: TypeAlias = typing_extensions.TypeForm[T]
else:
    dataclasses = Module("dataclasses")

    T, Result = TypeVar("T"), TypeVar("Result")
    Kind = type

R = TypeVar("R")
UNIONS = (Union, types.UnionType)


class Ambiguous(ValueError):
    """Two members of a union fit equally well, and the first would be a guess."""


def per_type(build: Callable[[Any], R]) -> Callable[[Any], R]:
    """Caches by type. Unions are equal in any order, so the spelling is a part of the key."""
    cached = functools.lru_cache(maxsize=1024)(lambda kind, _spelling: build(kind))

    @functools.wraps(build)
    def get(kind: Any) -> R:
        if isinstance(kind, type):
            return cached(kind, "")
        try:
            hash(kind)
        except TypeError:  # `Annotated` takes any object.
            return build(kind)
        return cached(kind, repr(kind))

    return get


def is_text(kind: Any) -> bool:
    return isinstance(kind, type) and issubclass(kind, str)


def is_array(kind: Any) -> bool:
    """`numpy.ndarray`, also with arguments, or `NDArray`, which newer releases of NumPy define by `type`."""
    numpy, origin = sys.modules.get("numpy"), get_origin(kind) or kind
    if numpy is not None and getattr(origin, "__name__", None) == "NDArray":
        origin = get_origin(getattr(origin, "__value__", None))
    return numpy is not None and origin is numpy.ndarray


def members(kind: Any) -> list[Any]:
    """The types that a value of this one can have, without unions, aliases and annotations."""
    origin = get_origin(kind)
    if origin in UNIONS:
        return [member for choice in get_args(kind) for member in members(choice)]
    if origin is Annotated:
        return members(get_args(kind)[0])
    if origin is Literal:
        return [type(choice) for choice in get_args(kind)]
    for alias in ("__supertype__", "__value__"):
        if not isinstance(kind, type) and hasattr(kind, alias) and not is_array(kind):
            return members(getattr(kind, alias))
    return [kind]


def has_rivals(kind: Any) -> bool:
    return get_origin(kind) in UNIONS and sum(choice is not types.NoneType for choice in get_args(kind)) > 1


def is_generic(kind: Any) -> bool:
    """Whether it is a class with type arguments, such as `Page[Item]`."""
    origin: Any = get_origin(kind)
    return isinstance(origin, type) and issubclass(origin, typing.cast(type, Generic))


def hints_of(kind: Any, *, include_extras: bool = False) -> dict[str, Any]:
    """The annotations of a class, in which its type arguments and those of its bases replace the variables."""
    record = get_origin(kind) or kind
    names = {named.__name__: named for named in (record, *getattr(record, "__type_params__", ()))}
    hints = typing.get_type_hints(record, localns=names, include_extras=include_extras)
    arguments = _arguments_by_field(kind)
    return {name: _filled(hint, arguments.get(name, {})) for name, hint in hints.items()}


def _arguments_by_field(kind: Any) -> dict[str, dict[Any, Any]]:
    """A variable has the meaning that it has in the class that declares the field."""
    record = get_origin(kind) or kind
    if Generic not in getattr(record, "__mro__", ())[1:]:
        return {}

    variables = getattr(record, "__parameters__", ())
    are_simple = all(isinstance(variable, TypeVar) for variable in variables)
    given = dict(zip(variables, get_args(kind), strict=False)) if are_simple else {}

    inherited: dict[str, dict[Any, Any]] = {}
    for base in reversed(vars(record).get("__orig_bases__", record.__bases__)):
        if get_origin(base) not in (Generic, typing.Protocol):
            inherited |= _arguments_by_field(_filled(base, given))

    own = dict.fromkeys(record.__annotations__, given)
    # The annotations of a `TypedDict` include those of its bases.
    return own | inherited if issubclass(record, dict) else inherited | own


def _filled(hint: Any, given: dict[Any, Any]) -> Any:
    if isinstance(hint, TypeVar):
        return given.get(hint, hint)
    variables = getattr(hint, "__parameters__", ()) if given and get_origin(hint) else ()
    return hint[tuple(given.get(variable, variable) for variable in variables)] if variables else hint


def field_types(kind: Any) -> dict[str, Any]:
    """Empty for a type without fields, and if their annotations name something that only a type checker sees."""
    record = get_origin(kind) if is_generic(kind) else kind
    if not isinstance(record, type):
        return {}
    if infos := getattr(record, "__pydantic_fields__", None) or getattr(record, "model_fields", None):
        return {name: info.annotation for name, info in infos.items()}
    is_record = dataclasses.is_dataclass(record) or hasattr(record, "__struct_fields__")
    if not (is_record or issubclass(record, dict | tuple)):
        return {}

    try:
        return hints_of(kind)
    except (NameError, AttributeError, TypeError, SyntaxError):
        return {}


def parts(kind: Any, *, within_classes: bool = True) -> list[Any]:
    """This type and all that it is made of. A `TypedDict` or a named tuple counts as a collection, not as a class."""
    found = [kind]
    for part in found:
        inner = [*get_args(part), *(getattr(part, alias, part) for alias in ("__supertype__", "__value__"))]
        if is_generic(part):
            # With their arguments, its fields may name ever new types.
            inner.append(get_origin(part))
        elif within_classes or (isinstance(part, type) and issubclass(part, dict | tuple)):
            inner += field_types(part).values()
        found += [one for one in inner if one not in found]
    return found


@per_type
def names_array(kind: Any) -> bool:
    """At any depth. Ask only when a value is read: a type may name one that is defined later."""
    return any(map(is_array, parts(kind)))
