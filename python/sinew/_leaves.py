"""Looks into a value, at every depth."""

from __future__ import annotations

import base64
import collections
import dataclasses
import functools
from collections.abc import Iterable, Set
from typing import Any, ForwardRef, Literal, TypeVar, get_args, get_origin

from . import _json
from ._kinds import field_types, members, parts

_SEQUENCES = (list, tuple, set, frozenset, collections.deque)
_SCALARS = frozenset({str, int, float, bool, bytes, type(None)})


def children(value: Any) -> Iterable[tuple[Any, Any]]:
    """The parts of a collection or a record, each with its key, index or name."""
    if isinstance(value, dict):
        return value.items()
    if isinstance(value, _SEQUENCES):
        return enumerate(value)
    return [(name, getattr(value, name, None)) for name in fields_with(value.__class__, object)]


def leaves(value: Any, kind: Any) -> list[Any]:
    """The parts of this type. Fields whose annotations have no place for it are skipped."""
    found, unvisited = [], [value]
    # A model may lead back to itself through a field that it does not send.
    entered: set[int] = set()
    for part in unvisited:
        if isinstance(part, kind):
            found.append(part)
        if type(part) in _SCALARS or id(part) in entered:
            continue

        entered.add(id(part))
        if isinstance(part, dict):
            unvisited += (*part, *part.values())
        elif isinstance(part, _SEQUENCES):
            unvisited += part
        else:
            for name in fields_with(part.__class__, kind):
                unvisited.append(getattr(part, name, None))
    return found


def has_mixed_keys(value: Any) -> bool:
    """Whether a dict in it has keys of several types, which JSON may spell alike."""
    return any(len(set(map(type, part))) > 1 for part in leaves(value, dict))


def path_of(value: Any, leaf: Any) -> str:
    """The start of an error's text, such as "mail: files: 0: ". Empty for the value itself."""
    unvisited = [value]
    parents: dict[int, tuple[Any, Any] | None] = {id(value): None}
    for part in unvisited:
        if part is leaf or (isinstance(part, dict) and any(key is leaf for key in part)):
            keys = []
            while step := parents[id(part)]:
                part, key = step
                keys.append(key)
            return _json.path(keys[::-1])

        for key, child in children(part):
            if id(child) not in parents:
                parents[id(child)] = part, key
                unvisited.append(child)
    return ""


def forms_of(data: bytes | bytearray, texts: Set[str]) -> list[Literal["utf8", "base64"]]:
    """The forms in which these bytes are among the strings of some JSON. Empty bytes are the same in every form."""
    forms: list[Literal["utf8", "base64"]] = []
    if data and data.decode(errors="surrogateescape") in texts:
        forms.append("utf8")
    if data and (base64.b64encode(data).decode() in texts or base64.urlsafe_b64encode(data).decode() in texts):
        forms.append("base64")
    return forms


@functools.lru_cache(maxsize=4096)
def fields_with(record: Any, kind: Any) -> tuple[str, ...]:
    """The attributes of this class that may contain a `kind`."""
    hints = field_types(record)
    names = [*getattr(record, "__struct_fields__", ())]
    if hasattr(record, "model_dump"):
        names += [*hints, *record.model_computed_fields]
        names += ["__pydantic_extra__"] * _allows_extra(record)
    elif dataclasses.is_dataclass(record):
        names += [field.name for field in dataclasses.fields(record)]
    return tuple(name for name in names if any(_may_be(part, kind) for part in parts(hints.get(name, Any))))


def _may_be(part: Any, kind: Any) -> bool:
    if kind is object or part in (Any, object, dict, *_SEQUENCES) or isinstance(part, TypeVar | ForwardRef):
        return True
    if kind is dict and hasattr(get_origin(part), "keys") and get_args(part):
        # Dicts are searched only for their keys, and most types allow only one kind of key.
        return len(set(members(get_args(part)[0]))) > 1
    if not isinstance(part, type):
        return False

    is_record = dataclasses.is_dataclass(part) or hasattr(part, "__struct_fields__")
    has_unknown_fields = _allows_extra(part) or getattr(part, "model_computed_fields", None)
    return issubclass(part, kind) or bool(has_unknown_fields) or (is_record and not field_types(part))


def _allows_extra(record: Any) -> bool:
    return getattr(record, "model_config", {}).get("extra") == "allow"
