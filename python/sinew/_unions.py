"""JSON has no types, so only the sender can see that the UUID in a field `str | UUID` would arrive as text."""

from __future__ import annotations

import dataclasses
import functools
import json
from collections.abc import Iterator
from typing import Any, get_origin

from ._arrays import Array, as_array, is_ndarray
from ._convert import converter, converter_with_arrays
from ._kinds import field_types, has_rivals, parts
from ._plain import all_plain, plain
from ._trial import Trial


class Check:
    """Reads the unions of one value back. Each part is written and read once, however many dataclasses contain it."""

    def __init__(self) -> None:
        self._trial = Trial()
        # By `id`. The object is kept, so that no other gets its id.
        self._trees: dict[int, tuple[Any, object]] = {}
        self._converter = converter

    def verify(self, value: Any) -> None:
        """Raises if a field of a dataclass would be read as another member of its union."""
        kind: Any = type(value)
        for name, hint, declared in _fields_with_unions(kind):
            item = getattr(value, name)
            tree = self._as_parsed(item)
            try:
                arriving = self._trial.once(self._converter(hint), tree)
            except RecursionError:
                raise
            except Exception:  # So a reader of this class raises too, and any other is not concerned.
                continue

            for sent, read in _pairs(item, arriving):
                if type(sent) in declared and type(sent) is not type(read) and _differ(sent, read):
                    raise ValueError(
                        f"the {type(sent).__name__} in {kind.__name__}.{name} would arrive as {type(read).__name__}: "
                        f"convert it, or change the type {hint}"
                    )

    def _as_parsed(self, value: Any) -> Any:
        """What a reader's parser makes of the value."""
        if value is None or type(value) in (str, int, float, bool):
            return value
        if isinstance(value, (str, int, float)):
            return json.loads(json.dumps(value))
        if known := self._trees.get(id(value)):
            return known[0]

        tree: Any
        if isinstance(value, (list, tuple)):
            tree = list(map(self._as_parsed, value))
        elif isinstance(value, dict):
            are_text = all(type(key) is str for key in value)
            keys = value if are_text else json.loads(json.dumps(all_plain(dict.fromkeys(value))))
            tree = {}
            for key, item in zip(keys, value.values(), strict=False):
                tree[key] = self._as_parsed(item)
        elif (array := as_array(value)) is not None:
            tree = Array(array.dtype.str[1:], lambda: array, array.tolist)
            self._converter = converter_with_arrays
        else:
            tree = self._as_parsed(plain(value))
        self._trees[id(value)] = tree, value
        return tree


def _differ(sent: Any, read: Any) -> bool:
    return is_ndarray(sent) or is_ndarray(read) or sent != read


def has_unions(kind: Any) -> bool:
    return bool(_fields_with_unions(kind))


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
    """It enters no dataclass, because each has a check of its own."""
    unvisited = [(sent, read)]
    for sent, read in unvisited:
        yield sent, read

        if isinstance(sent, dict) and isinstance(read, dict):
            keys = sent if sent.keys() == read.keys() else read
            if len(sent) == len(read):
                unvisited += zip(sent, keys, strict=True)
                unvisited += zip(sent.values(), map(read.get, keys), strict=True)
        elif isinstance(sent, set | frozenset) and isinstance(read, set | frozenset):
            yield from zip(sent - read, read - sent, strict=False)
        elif isinstance(sent, list | tuple) and isinstance(read, list | tuple) and len(sent) == len(read):
            unvisited += zip(sent, read, strict=True)
