"""pydantic may write a field under a name that it does not read, and would then give it its default or refuse it."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from typing import Any, NamedTuple, get_args, get_origin

from ._kinds import field_types, members, parts, per_type


class _Field(NamedTuple):
    kind: Any
    written_as: list[str]
    read_from: list[list[Any]]


@per_type
def _fields(kind: Any) -> list[_Field]:
    infos = getattr(kind, "__pydantic_fields__", None) or getattr(kind, "model_fields", {})
    config = _config(kind)

    fields = []
    for name, hint in field_types(kind).items():
        written_as = [getattr(infos.get(name), "serialization_alias", None) or name]
        if dataclasses.is_dataclass(kind):
            written_as.append(name)  # by release 0.1.2

        alias = getattr(infos.get(name), "validation_alias", None) if config.get("validate_by_alias", True) else None
        paths = [getattr(choice, "path", [choice]) for choice in getattr(alias, "choices", [alias or name])]
        if config.get("populate_by_name") or config.get("validate_by_name"):
            paths.append([name])
        fields.append(_Field(hint, written_as, paths))
    return fields


def _config(kind: Any) -> Any:
    return getattr(kind, "model_config", None) or getattr(kind, "__pydantic_config__", {})


@per_type
def _computed_keys(kind: Any) -> set[str]:
    """The keys of computed fields, if the model would refuse them or keep them as extra fields."""
    if _config(kind).get("extra") not in ("forbid", "allow"):
        return set()
    computed = getattr(getattr(kind, "__pydantic_decorators__", None), "computed_fields", {})
    keys = {decorator.info.alias or name for name, decorator in computed.items()}
    return keys - {path[0] for field in _fields(kind) for path in field.read_from}


def types_by_key(kind: Any) -> dict[Any, Any]:
    """The types of a record's fields, under every key that a field may have in JSON."""
    return {
        key: field.kind
        for field in _fields(kind)
        for key in (*field.written_as, *(path[0] for path in field.read_from if len(path) == 1))
    }


def has_unread_names(kind: Any) -> bool:
    records = [part for part in parts(kind) if isinstance(part, type)]
    fields = [field for record in records for field in _fields(record)]
    is_renamed = any([name] not in field.read_from for field in fields for name in field.written_as)
    return is_renamed or any(map(_computed_keys, records))


def renamed(kind: Any, value: Any) -> Any:
    """Parsed JSON with each field where pydantic looks for it."""
    if not isinstance(value, dict | list):
        return value

    choices = members(kind)
    records = [choice for choice in choices if isinstance(choice, type) and (_fields(choice) or _computed_keys(choice))]
    for record in records:
        if getattr(record, "__pydantic_root_model__", False):
            return renamed(_fields(record)[0].kind, value)

    # A plain dict in the union keeps its keys.
    may_be_plain = any((get_origin(choice) or choice) in (dict, Mapping, Any) for choice in choices)
    if records and isinstance(value, dict) and not may_be_plain:
        return _renamed_fields(max(records, key=lambda record: _likeness(record, value)), value)

    for choice in choices:
        items = [item for item in get_args(choice) if item is not ...]
        if not items or isinstance(value, dict) != hasattr(get_origin(choice), "keys"):
            continue
        if isinstance(value, dict):
            return {key: renamed(items[-1], item) for key, item in value.items()}
        return [renamed(items[index % len(items)], item) for index, item in enumerate(value)]
    return value


def _likeness(record: Any, value: dict[str, Any]) -> tuple[int, int]:
    """How many of the record's fields the value has, and how many of them pydantic finds by itself."""
    fields = _fields(record)
    read = [any(path[0] in value for path in field.read_from) for field in fields]
    written = [any(name in value for name in field.written_as) for field in fields]
    return sum(map(any, zip(read, written, strict=True))) + len(_computed_keys(record) & value.keys()), sum(read)


def _renamed_fields(record: Any, value: dict[str, Any]) -> dict[str, Any]:
    fields, computed = _fields(record), _computed_keys(record)
    unread = value.keys() - {path[0] for field in fields for path in field.read_from}
    result = {key: item for key, item in value.items() if key not in computed}
    for field in fields:
        if path := next((path for path in field.read_from if path[0] in value), None):
            if len(path) == 1:
                result[path[0]] = renamed(field.kind, value[path[0]])
        elif name := next((name for name in field.written_as if name in unread), None):
            target = min(field.read_from, key=len)
            if all(isinstance(step, str) for step in target):
                result.pop(name, None)
                _put(result, target, renamed(field.kind, value[name]))
            else:
                raise ValueError(f"{name}: pydantic reads this field only from {target}: set validate_by_name")
    return result


def _put(record: dict[str, Any], path: list[Any], item: Any) -> None:
    for step in path[:-1]:
        record = record.setdefault(step, {})
    record[path[-1]] = item
