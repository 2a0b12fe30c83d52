"""JSON has no types, so only the sender can see that the UUID in a field `str | UUID` would arrive as text."""

from __future__ import annotations

import dataclasses
import functools
import json
from collections.abc import Iterator
from typing import Any, get_origin

from ._convert import all_plain, converter
from ._kinds import field_types, has_rivals, parts


def check(value: Any) -> None:
    """Raises if a field of a dataclass would be read as another member of its union."""
    kind: Any = type(value)
    for name, hint, declared in _fields_with_unions(kind):
        item = getattr(value, name)
        try:
            arriving = converter(hint)(json.loads(json.dumps(all_plain(item))))
        except Exception:  # So a reader of this class raises too, and any other is not concerned.
            continue

        for sent, read in _pairs(item, arriving):
            if type(sent) in declared and type(sent) is not type(read) and sent != read:
                raise ValueError(
                    f"the {type(sent).__name__} in {kind.__name__}.{name} would arrive as {type(read).__name__}: "
                    f"convert it, or change the type {hint}"
                )


@functools.lru_cache(maxsize=1024)
def _fields_with_unions(kind: Any) -> list[tuple[str, Any, list[Any]]]:
    if not dataclasses.is_dataclass(kind):
        return []

    hints = field_types(kind)
    found = []
    for field in dataclasses.fields(kind):
        inner = parts(hints.get(field.name), within_classes=False)
        if field.init and any(map(has_rivals, inner)):
            # `datetime | str` asks for text to be parsed where it can be, and `Address | dict` the same for a dict.
            declared = [origin for part in inner if (origin := get_origin(part) or part) not in (str, dict)]
            found.append((field.name, hints[field.name], declared))
    return found


def _pairs(sent: Any, read: Any) -> Iterator[tuple[Any, Any]]:
    yield sent, read

    if isinstance(sent, dict) and isinstance(read, dict):
        keys = sent if sent.keys() == read.keys() else read
        yield from _pairs(list(sent.items()), [(key, read[key]) for key in keys])
    elif isinstance(sent, set | frozenset) and isinstance(read, set | frozenset):
        yield from zip(sent - read, read - sent, strict=False)
    elif isinstance(sent, list | tuple) and isinstance(read, list | tuple) and len(sent) == len(read):
        for pair in zip(sent, read, strict=True):
            yield from _pairs(*pair)
