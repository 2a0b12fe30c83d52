"""Parses and writes plain JSON, and knows its limits. Plain values need none of the converters."""

from __future__ import annotations

import collections
import itertools
import json
import re
import reprlib
import sys
from collections.abc import Callable, Sequence
from typing import Any

MAX_DEPTH = 200
"""In levels of lists and objects. pydantic reads no more, and the converters then still fit into Python's stack."""

# A key that was no string. A repeated key is never the first of its object.
_CONVERTED_KEY = re.compile(rb',"(?:-?\d[\d.e+-]*|true|false|null)":')
_TOKEN = rb'(?s)"[^"\\]*(?:\\.[^"\\]*)*"?|[][{},]|\d[\d.eE+-]*'

# As signed bytes, an opening bracket becomes 1 and a closing one -1.
_STEPS = bytes.maketrans(b"[{]}", b"\x01\x01\xff\xff")
_NO_STRUCTURE = bytes(range(256)).translate(None, b'[{]}"')
_OPENS = 1
# In a shallow value, about half of this many steps go down, which stays within the limit.
_STRIDE = 3 * MAX_DEPTH // 2

# Of a longer path, an error shows this many keys at each end.
_SHOWN_KEYS = 10


class PastLimit(ValueError):
    """JSON is too deep, or has too long a number. That is no syntax error, so the payload is not text."""


def too_deep(keys: Sequence[object]) -> PastLimit:
    return PastLimit(f"{path(keys)}the value is nested more than {MAX_DEPTH} levels deep")


def path(keys: Sequence[object]) -> str:
    """The start of an error's text, such as "mail: files: 0: "."""
    if len(keys) > 4 * _SHOWN_KEYS:
        keys = [*keys[:_SHOWN_KEYS], "...", *keys[-_SHOWN_KEYS:]]
    return "".join(f"{key!s:.100}: " for key in keys)


def encoder(default: Callable[[Any], Any] | None = None) -> json.JSONEncoder:
    # Other languages cannot read NaN.
    return json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, allow_nan=False, default=default)


_PLAIN = encoder()


def dump(value: Any, writer: json.JSONEncoder = _PLAIN) -> bytes:
    payload = writer.encode(value).encode()
    if b":" in payload and _CONVERTED_KEY.search(payload):
        refuse_repeated_keys(payload)
    return payload


def refuse_repeated_keys(payload: bytes) -> None:
    """The keys 1 and "1" are the same in JSON, and a reader would keep only one of their values."""
    json.loads(payload, object_pairs_hook=_refuse_repeats)


def _refuse_repeats(pairs: list[tuple[str, Any]]) -> None:
    if len(dict(pairs)) < len(pairs):
        [(key, _)] = collections.Counter(key for key, _ in pairs).most_common(1)
        raise ValueError(f"two keys would both arrive as {reprlib.repr(key)}: give all keys the same type")


def load(
    payload: bytes, parse_float: Callable[[str], Any] | None = None, parse_constant: Callable[[str], Any] | None = None
) -> Any:
    try:
        return json.loads(payload, parse_float=parse_float, parse_constant=parse_constant)
    except (json.JSONDecodeError, UnicodeDecodeError) as error:
        raise _not_json(payload, error) from None
    except (ValueError, RecursionError):
        raise unreadable(payload) from None


def _not_json(payload: bytes, reason: object) -> ValueError:
    return ValueError(f"{reprlib.repr(payload)} is not JSON: {reason}")


def unreadable(payload: bytes) -> ValueError:
    """The error for a payload whose reader has met a limit of Python. A syntax error may still follow that place."""
    try:
        json.loads(payload, parse_int=len)
    except ValueError as error:
        return _not_json(payload, error)
    except RecursionError:
        steps = _steps(payload)
        if 2 * steps.count(_OPENS) != len(steps):
            return _not_json(payload, "its brackets do not match")
    return _first_excess(payload) or PastLimit("the value is nested too deeply for what is left of the stack")


def check_depth(payload: bytes) -> None:
    """For valid JSON."""
    if is_too_deep(payload) and (excess := _first_excess(payload)):
        raise excess


def is_too_deep(payload: bytes) -> bool:
    if len(payload) <= 2 * MAX_DEPTH or (payload.find(b"[", 1) < 0 and payload.find(b"{", 1) < 0):
        return False

    steps, depth = _steps(payload), 0
    for start in range(0, len(steps), _STRIDE):
        part = steps[start : start + _STRIDE]
        opened = part.count(_OPENS)
        # Counting is many times faster than following each step.
        if depth + opened > MAX_DEPTH and depth + max(itertools.accumulate(memoryview(part).cast("b"))) > MAX_DEPTH:
            return True
        depth += 2 * opened - len(part)
    return False


def _steps(payload: bytes) -> bytes:
    """How each bracket outside of strings changes the depth. Every large value passes here, so it has no loop."""
    if b"\\" in payload:
        payload = payload.replace(b"\\\\", b"").replace(b'\\"', b"")
    structure = payload.translate(_STEPS, _NO_STRUCTURE)
    steps = structure.translate(None, b'"')

    has_brackets_in_strings = len(steps) + 2 * structure.count(b'""') < len(structure)
    return b"".join(structure.replace(b'""', b"").split(b'"')[::2]) if has_brackets_in_strings else steps


def _first_excess(payload: bytes) -> PastLimit | None:
    # An index for each open list, and a key for each open object. `None` until the key has come.
    keys: list[int | str | None] = []
    max_digits = sys.get_int_max_str_digits()
    for found in re.finditer(_TOKEN, payload):
        token = found[0]
        if token in (b"[", b"{"):
            if len(keys) == MAX_DEPTH:
                return too_deep(keys)
            keys.append(0 if token == b"[" else None)
        elif token in (b"]", b"}"):
            del keys[-1:]
        elif token == b"," and keys:
            keys[-1] = keys[-1] + 1 if isinstance(keys[-1], int) else None
        elif keys and keys[-1] is None:
            keys[-1] = token[1:-1].decode(errors="replace")
        elif token.isdigit() and 0 < max_digits < len(token):
            return PastLimit(f"{path(keys)}the integer has {len(token)} digits, and Python reads at most {max_digits}")
    return None
