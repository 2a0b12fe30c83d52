"""Turns typed values into what JSON can hold."""

from __future__ import annotations

import dataclasses
import enum
import reprlib
from collections.abc import Callable
from typing import Any

from . import _libraries, _scalars


def plain(value: Any) -> Any:
    """What JSON can hold in place of a value that it does not know."""
    dump = _libraries.dumper(value)
    return dump() if dump else own_plain(value)


def own_plain(value: Any) -> Any:
    """Like `plain`, for a value that belongs to no library."""
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if isinstance(value, enum.Enum):
        return value.value
    if (text := _scalars.text_of(value)) is not None:
        return text
    if isinstance(value, set | frozenset):
        return list(value)
    if hasattr(value, "tolist"):  # NumPy's arrays and numbers
        return _with_python_times(value).tolist()
    return _libraries.refuse(value)


def _with_python_times(array: Any) -> Any:
    """NumPy gives a plain integer for a time in nanoseconds, and `None` for NaT."""
    letter = getattr(getattr(array, "dtype", None), "kind", None)
    if letter not in ("M", "m"):
        return array

    coarse = array.astype(f"{letter}8[us]") if array.dtype.name.endswith(("[ns]", "[ps]", "[fs]", "[as]")) else array
    if (coarse != array).any():
        raise ValueError(f"cannot send {reprlib.repr(array)}: it is NaT, or is finer than a microsecond")
    return coarse


def all_plain(value: Any, replace: Callable[[Any], Any] = plain) -> Any:
    """Like `plain`, at every depth and for keys too."""
    if value is None or isinstance(value, str | int | float):
        return value
    if isinstance(value, list | tuple):
        return [all_plain(item, replace) for item in value]
    if not isinstance(value, dict):
        return all_plain(replace(value), replace)

    converted = {}
    for key, item in value.items():
        name = all_plain(key, replace)
        if isinstance(name, list | dict) or name in converted:
            raise TypeError(f"cannot send {reprlib.repr(key)} as a key in JSON")
        converted[name] = all_plain(item, replace)
    return converted
