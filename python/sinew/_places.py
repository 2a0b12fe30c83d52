"""Finds the types that may be read at each place of parsed JSON."""

from __future__ import annotations

import types
from collections.abc import Callable
from typing import Any, get_args, get_origin

from . import _aliases, _arrays, _json
from ._kinds import field_types, is_array, is_generic, members, per_type


def replaced(kinds: list[Any], tree: Any, change: Callable[[list[Any], Any], Any]) -> Any:
    """Parsed JSON with each key and scalar changed. `change` also gets the types that may be read at that place."""
    kinds = _choices(kinds)
    if isinstance(tree, list):
        return [replaced(_types_at(kinds, index), item, change) for index, item in enumerate(tree)]
    if not isinstance(tree, dict):
        return change(kinds, tree)

    key_kinds = _choices([get_args(kind)[0] for kind in kinds if _is_mapping(kind) and get_args(kind)])
    return {change(key_kinds, key): replaced(_types_at(kinds, key), item, change) for key, item in tree.items()}


def with_arrays(kinds: list[Any], tree: Any, keys: tuple[Any, ...] = ()) -> Any:
    """Parsed JSON for pydantic and msgspec, which build no arrays. It has arrays where the types name them."""
    kinds = _choices(kinds)
    named = [kind for kind in kinds if is_array(kind)]
    is_only = all(kind is types.NoneType or is_array(kind) for kind in kinds)
    if named and (type(tree) is _arrays.Array or (is_only and type(tree) in (list, int, float, bool))):
        for kind in named:
            try:
                return _arrays.read(kind, tree)
            except ValueError as problem:
                if is_only and kind is named[-1]:
                    raise ValueError(f"{_json.path(keys)}{problem}") from None

    if type(tree) is list and kinds:
        return [with_arrays(_types_at(kinds, index), item, (*keys, index)) for index, item in enumerate(tree)]
    if type(tree) is dict and kinds:
        return {key: with_arrays(_types_at(kinds, key), item, (*keys, key)) for key, item in tree.items()}
    return _arrays.with_lists(tree)


def _choices(kinds: list[Any]) -> list[Any]:
    """Each once, because the members of a recursive union would multiply at every level."""
    found = []
    for member in (member for kind in kinds for member in members(kind)):
        is_root = getattr(member, "__pydantic_root_model__", False)
        found += [one for one in (_choices([field_types(member)["root"]]) if is_root else [member]) if one not in found]
    return found


def _is_mapping(kind: Any) -> bool:
    return hasattr(get_origin(kind), "keys")


def _types_at(kinds: list[Any], key: str | int) -> list[Any]:
    found = []
    for kind in kinds:
        items = [item for item in get_args(kind) if item is not ...]
        if isinstance(kind, type) or is_generic(kind):
            found += [fields[key]] if key in (fields := _types_by_key(kind)) else []
        elif items and isinstance(key, str):
            found += items[-1:] * _is_mapping(kind)
        elif items and isinstance(key, int) and not _is_mapping(kind):
            found.append(items[key % len(items)])
    return found


@per_type
def _types_by_key(kind: Any) -> dict[Any, Any]:
    """A named tuple has its fields by index, and a struct may have that too."""
    record, hints = get_origin(kind) or kind, field_types(kind)
    if names := getattr(record, "__struct_fields__", None):
        kinds = [hints.get(name, Any) for name in names]
        first = int(record.__struct_config__.tag is not None)
        return dict(zip(record.__struct_encode_fields__, kinds, strict=True)) | dict(enumerate(kinds, first))
    return dict(enumerate(hints.values())) if issubclass(record, tuple) else _aliases.types_by_key(kind)
