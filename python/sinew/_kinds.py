"""Takes type annotations apart."""

from __future__ import annotations

import functools
import types
import typing
from collections.abc import Callable
from typing import TYPE_CHECKING, Annotated, Any, Literal, TypeAlias, TypeVar, Union, get_args, get_origin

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
        if not isinstance(kind, type) and hasattr(kind, alias):
            return members(getattr(kind, alias))
    return [kind]


def has_rivals(kind: Any) -> bool:
    return get_origin(kind) in UNIONS and sum(choice is not types.NoneType for choice in get_args(kind)) > 1


def field_types(kind: Any) -> dict[str, Any]:
    """Empty for a type without fields, and if their annotations name something that only a type checker sees."""
    if not isinstance(kind, type):
        return {}
    if infos := getattr(kind, "__pydantic_fields__", None) or getattr(kind, "model_fields", None):
        return {name: info.annotation for name, info in infos.items()}
    if not (dataclasses.is_dataclass(kind) or issubclass(kind, dict | tuple) or hasattr(kind, "__struct_fields__")):
        return {}

    try:
        return typing.get_type_hints(kind, localns={kind.__name__: kind})
    except (NameError, AttributeError, TypeError, SyntaxError):
        return {}


def parts(kind: Any, *, within_classes: bool = True) -> list[Any]:
    """This type and all that it is made of. A `TypedDict` or a named tuple counts as a collection, not as a class."""
    found = [kind]
    for part in found:
        inner = [*get_args(part), *(getattr(part, alias, part) for alias in ("__supertype__", "__value__"))]
        if within_classes or (isinstance(part, type) and issubclass(part, dict | tuple)):
            inner += field_types(part).values()
        found += [one for one in inner if one not in found]
    return found
