"""Writes the values that JSON does not know, and refuses those that would arrive changed."""

from __future__ import annotations

import dataclasses
import itertools
import json
import math
from collections.abc import Callable
from typing import Any

from . import _json, _libraries, _unions
from ._arrays import Packer
from ._leaves import children, fields_with, forms_of, has_mixed_keys, leaves, path_of
from ._marks import Mark
from ._payloads import Payload
from ._plain import all_plain, own_plain

_BINARY = (bytes, bytearray)

# `json` and pydantic have no class for these errors.
_ENDLESS = ("Circular reference detected", "serialization depth exceeded")


def write(value: Any) -> tuple[Payload, Mark]:
    """The payload, and the mark of the arrays or the bytes in it. An error names the field that has caused it."""
    writer = _Writer()
    try:
        payload = writer.dump(value)
    except (TypeError, ValueError, RecursionError) as problem:
        raise _located(problem, value, writer) from None

    _libraries.refuse_masked(value, payload)
    _json.check_depth(payload)
    arrays = writer.arrays.pack(payload, writer.mark())
    return (payload, writer.mark()) if arrays is None else (arrays, "arrays")


class _Writer:
    def __init__(self) -> None:
        self.arrays = Packer()
        self._forms: set[Mark] = set()
        self._unions: _unions.Check | None = None

    def mark(self) -> Mark:
        return "mixed" if len(self._forms) > 1 else next(iter(self._forms), None)

    def dump(self, value: Any) -> bytes:
        if payload := _by_library(value, self._forms, self._array):
            return payload

        encoder = _json.encoder(self._plain)
        try:
            return _json.dump(value, encoder)
        except TypeError:
            # The encoder does not ask `default` about keys.
            return _json.dump(all_plain(value, self._plain), encoder)

    def is_at_fault(self, value: Any) -> bool:
        """Whether the value cannot be sent for a reason that does not lie in one of its parts."""
        if isinstance(value, dict):
            return _fails(self.dump, dict.fromkeys(value))
        if isinstance(value, list | tuple | set | frozenset):
            return False
        return _fails(self._plain if dataclasses.is_dataclass(value) else self.dump, value)

    def _plain(self, value: Any) -> Any:
        """What JSON can hold in place of this value."""
        if isinstance(value, _BINARY):
            self._forms.add("base64")

        dump = _libraries.dumper(value, self._array)
        if dump is None:
            if _unions.has_unions(value.__class__):
                self._unions = self._unions or _unions.Check()
                self._unions.verify(value)
            return self.arrays.stand_in(value) or own_plain(value)

        tree = dump()
        _refuse_nan(value)
        if has_mixed_keys(value) and (payload := _libraries.as_json(value, self._array)):
            _json.refuse_repeated_keys(payload)
        _add_forms(value, lambda: tree, self._forms)
        return tree

    def _array(self, value: Any) -> Any:
        return self.arrays.stand_in(value) or _libraries.refuse(value)


def _by_library(value: Any, forms: set[Mark], fallback: _libraries.Fallback) -> bytes | None:
    """The JSON of a model, a struct or a list of them, as its library writes it. `None` for any other value."""
    records = value if type(value) is list and value else [value]
    kind: Any = type(records[0])
    write = _libraries.writer(kind)
    if write is None or any(type(record) is not kind for record in records):
        return None

    written = b",".join(map(write, records, itertools.repeat(fallback)))
    payload = b"[%b]" % written if records is value else written
    if b"null" in payload or b"NaN" in payload or b"Infinity" in payload:
        _refuse_nan(value)
    if fields_with(kind, dict) and has_mixed_keys(value):
        _json.refuse_repeated_keys(payload)
    if fields_with(kind, _BINARY):
        _add_forms(value, lambda: json.loads(payload), forms)
    return payload


def _refuse_nan(value: Any) -> None:
    """The libraries write `null` for NaN and infinity."""
    if all(map(math.isfinite, leaves(value, float))):
        return

    # A model may leave such a field out, or give it another form.
    records = value if type(value) is list else [value]
    sent = [record.model_dump() if hasattr(record, "model_dump") else record for record in records]
    for number in leaves(sent, float):
        if not math.isfinite(number):
            raise ValueError(f"{number} has no form in JSON")


def _add_forms(value: Any, parsed: Callable[[], Any], forms: set[Mark]) -> None:
    """The form of bytes depends on a model's configuration and on the field, so this looks at what was written."""
    if found := leaves(value, _BINARY):
        texts = set(leaves(parsed(), str))
        forms.update(form for data in found for form in forms_of(data, texts)[:1])


def _located(problem: Exception, value: Any, writer: _Writer) -> Exception:
    """The error of a failed write, with the field that has caused it."""
    text = str(problem)
    if isinstance(problem, RecursionError) or any(words in text for words in _ENDLESS):
        return _endless(value, [], {}) or ValueError("the value contains itself, or is nested too deeply")

    keys, part = _fault(value, writer, [], {}) or ([], value)
    if hasattr(part, "__pydantic_serializer__"):
        data = next((data for data in leaves(part, _BINARY) if _fails(lambda data: data.decode(), data)), None)
        if data is not None:
            text = f"{path_of(part, data)}pydantic writes bytes as UTF-8, unless you set ser_json_bytes='base64'"
    return (TypeError if isinstance(problem, TypeError) else ValueError)(_json.path(keys) + text)


def _endless(value: Any, keys: list[Any], seen: dict[int, tuple[Any, int | None]]) -> ValueError | None:
    """The error for the first cycle, or the first place that is too deep.

    `seen` has the greatest depth at which a part was found to be fine, or `None` while the search is inside it.
    """
    _, depth = seen.get(id(value), (value, -1))
    if depth is None:
        return ValueError(f"{_json.path(keys)}the value contains itself")
    if len(keys) > _json.MAX_DEPTH:
        return _json.too_deep(keys[:-1])
    if len(keys) <= depth:
        return None

    seen[id(value)] = value, None
    for key, child in children(value):
        keys.append(key)
        if error := _endless(child, keys, seen):
            return error
        keys.pop()
    seen[id(value)] = value, len(keys)
    return None


def _fault(value: Any, writer: _Writer, keys: list[Any], seen: dict[int, Any]) -> tuple[list[Any], Any] | None:
    """The first part that cannot be sent, with the keys that lead to it."""
    if id(value) in seen or len(keys) > _json.MAX_DEPTH:
        return None
    seen[id(value)] = value

    # A library may send what fails outside of its record.
    if _libraries.dumper(value) and not _fails(writer.dump, value):
        return None

    for key, child in children(value):
        keys.append(key)
        if found := _fault(child, writer, keys, seen):
            return found
        keys.pop()
    return (keys, value) if writer.is_at_fault(value) else None


def _fails(write: Callable[[Any], object], value: Any) -> bool:
    try:
        write(value)
    except (TypeError, ValueError, RecursionError):
        return True
    return False
