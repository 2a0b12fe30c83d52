"""Reads JSON as a type, without losing the digits of decimals, or mistaking the form of bytes."""

from __future__ import annotations

import contextlib
import functools
import json
import re
from collections.abc import Callable
from decimal import Decimal
from typing import Any, get_args, get_origin

from . import _aliases, _json, _libraries, _scalars
from ._convert import converter
from ._kinds import field_types, is_generic, is_text, members, parts, per_type
from ._leaves import forms_of, leaves, path_of
from ._marks import Decode, Mark

_BINARY = (bytes, bytearray)

# A float keeps 15 digits.
_LONG_NUMBER = re.compile(rb"\d[\d.]{15}|\d[eE][-+]?\d{3}")


class _Digits(str):
    """A number with a fraction or an exponent, as it was written."""


def reader(kind: Any) -> Decode:
    """The function raises ValueError."""
    convert = converter(kind)

    # Looked up on first use: a type may name one that is defined later.
    @functools.cache
    def plan() -> tuple[Callable[[bytes], Any] | None, bool, bool, bool]:
        inner = parts(kind)
        has_bytes = any(binary in inner for binary in _BINARY)
        return _libraries.reader(kind), Decimal in inner, has_bytes, has_bytes and any(map(_only_writes_base64, inner))

    def read(payload: bytes, mark: Mark) -> Any:
        by_library, has_decimals, has_bytes, expects_base64 = plan()

        # The mark is lost if a program without types passes the value on.
        if expects_base64 and mark is None:
            with contextlib.suppress(ValueError):
                return read(payload, "base64")

        has_form = has_bytes and mark in ("base64", "utf8", "mixed")

        if has_decimals and _LONG_NUMBER.search(payload):
            tree = _replaced([kind], _json.load(payload, _Digits), _as_number)
        elif by_library and not has_form and json.detect_encoding(payload) == "utf-8":
            return by_library(payload)
        else:
            tree = _json.load(payload)
        return _with_bytes(kind, tree, mark) if has_form else convert(tree, None)

    def read_within_limits(payload: bytes, mark: Mark) -> Any:
        try:
            return read(payload, mark)
        except RecursionError:
            raise _json.unreadable(payload) from None
        except ValueError:
            # The libraries have limits of their own, and report them like any other mismatch.
            if _json.is_too_deep(payload):
                raise _json.unreadable(payload) from None
            raise

    return read_within_limits


def _only_writes_base64(kind: Any) -> bool:
    """Whether pydantic would read this model's own bytes as UTF-8."""
    config = getattr(kind, "model_config", {})
    return config.get("ser_json_bytes") == "base64" and "val_json_bytes" not in config


def _as_number(kinds: list[Any], leaf: Any) -> Any:
    if type(leaf) is not _Digits:
        return leaf

    number = float(leaf)
    with contextlib.suppress(ArithmeticError):
        return Decimal(leaf) if Decimal in kinds and Decimal(leaf) != Decimal(repr(number)) else number
    raise ValueError(f"the number {leaf:.40} is out of range")


def _with_bytes(kind: Any, tree: Any, form: Mark) -> Any:
    """Only the result shows which form a type reads, because a field may have a validator of its own."""
    convert, texts = converter(kind), set(leaves(tree, str))
    if form == "mixed":
        return _verified(convert(tree, None), texts, form)

    # A validator may refuse the wrong bytes in any way.
    with contextlib.suppress(Exception):
        return _verified(convert(tree, None), texts, form)
    return _verified(convert(_replaced([kind], tree, functools.partial(_as_bytes, form)), None), texts, form)


def _as_bytes(form: Mark, kinds: list[Any], leaf: Any) -> Any:
    may_be_text = any(kind in (Any, object) or is_text(kind) for kind in kinds)
    if type(leaf) is str and not may_be_text and any(kind in _BINARY for kind in kinds):
        with contextlib.suppress(ValueError):
            return leaf.encode() if form == "utf8" else _scalars.from_base64(leaf)
    return leaf


def _verified(value: Any, texts: set[str], form: Mark) -> Any:
    """Raises unless the bytes in the value were read in the sender's form."""
    read = [(data, forms) for data in leaves(value, _BINARY) if (forms := forms_of(data, texts))]
    if form == "mixed" and len({forms[0] for _, forms in read}) > 1:
        return value

    for data, forms in read:
        if form not in forms:
            sent = "both as UTF-8 and as Base64" if form == "mixed" else f"as {form}"
            raise ValueError(f"{path_of(value, data)}the sender writes bytes {sent}, and this field reads {forms[0]}")
    return value


def _replaced(kinds: list[Any], tree: Any, change: Callable[[list[Any], Any], Any]) -> Any:
    """Parsed JSON with each key and scalar changed. `change` also gets the types that may be read at that place."""
    kinds = _choices(kinds)
    if isinstance(tree, list):
        return [_replaced(_types_at(kinds, index), item, change) for index, item in enumerate(tree)]
    if not isinstance(tree, dict):
        return change(kinds, tree)

    key_kinds = _choices([get_args(kind)[0] for kind in kinds if _is_mapping(kind) and get_args(kind)])
    return {change(key_kinds, key): _replaced(_types_at(kinds, key), item, change) for key, item in tree.items()}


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
