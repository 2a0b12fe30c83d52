"""Writes the values that JSON does not know, and refuses those that would arrive changed."""

from __future__ import annotations

import json
import math
from collections.abc import Callable
from typing import Any

from . import _convert, _libraries, _unions
from ._leaves import children, forms_of, leaves, path_of
from ._marks import Mark

_BINARY = (bytes, bytearray)

# Only a value that contains itself is deeper.
_MAX_DEPTH = 32


def plain(value: Any, forms: set[Mark]) -> Any:
    """What JSON can hold in place of this value. Adds the forms in which it writes bytes to `forms`."""
    if isinstance(value, _BINARY):
        forms.add("base64")

    dump = _libraries.dumper(value)
    if dump is None:
        _unions.check(value)
        return _convert.plain(value)

    _refuse_nan(value)
    tree = dump()
    _add_forms(value, lambda: tree, forms)
    return tree


def by_library(value: Any, forms: set[Mark]) -> bytes | None:
    """The JSON of a model, a struct or a list of them, as its library writes it. `None` for any other value."""
    records = value if type(value) is list else [value]
    kind: Any = type(records[0])
    write = _libraries.writer(kind)
    if write is None or any(type(record) is not kind for record in records):
        return None

    payload = b"[%b]" % b",".join(map(write, records)) if records is value else write(value)
    if b"null" in payload or b"NaN" in payload or b"Infinity" in payload:
        _refuse_nan(value)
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


def located(problem: TypeError | ValueError, value: Any, write: Callable[[Any], object]) -> Exception:
    """The error of a failed `write`, with the field that has caused it."""
    path = ""
    for _ in range(_MAX_DEPTH):
        failed = next(((key, child) for key, child in children(value) if _fails(write, child)), None)
        if failed is None:
            break
        path += f"{failed[0]!s:.100}: "
        value = failed[1]

    text = str(problem)
    if hasattr(value, "__pydantic_serializer__"):
        for data in leaves(value, _BINARY):
            if _fails(lambda data: data.decode(), data):
                text = f"{path_of(value, data)}pydantic writes bytes as UTF-8, unless you set ser_json_bytes='base64'"
    return (TypeError if isinstance(problem, TypeError) else ValueError)(path + text)


def _fails(write: Callable[[Any], object], value: Any) -> bool:
    try:
        write(value)
    except (TypeError, ValueError):
        return True
    return False
