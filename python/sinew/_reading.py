"""Reads JSON as a type, without losing the digits of decimals, or mistaking the form of bytes."""

from __future__ import annotations

import contextlib
import functools
import json
import re
from collections.abc import Callable
from decimal import Decimal
from typing import Any

from . import _arrays, _json, _libraries, _scalars
from ._convert import converter, converter_with_arrays
from ._kinds import is_text, names_array, parts
from ._leaves import forms_of, leaves, path_of
from ._marks import Mark
from ._native import Arrays
from ._payloads import Decode, Payload
from ._places import replaced
from ._trial import Convert

_BINARY = (bytes, bytearray)

# A float keeps 15 digits.
_LONG_NUMBER = re.compile(rb"\d[\d.]{15}|\d[eE][-+]?\d{3}")


class _Digits(str):
    """A number with a fraction or an exponent, as it was written."""


def reader(kind: Any) -> Decode:
    """The function raises ValueError."""
    convert_json = converter(kind)

    # Looked up on first use: a type may name one that is defined later.
    @functools.cache
    def plan() -> tuple[Callable[[bytes], Any] | None, bool, bool, bool]:
        inner = parts(kind)
        has_bytes = any(binary in inner for binary in _BINARY)
        by_library = None if names_array(kind) else _libraries.reader(kind)
        return by_library, Decimal in inner, has_bytes, has_bytes and any(map(_only_writes_base64, inner))

    def read(payload: bytes, mark: Mark, arrays: _arrays.Unpacker | None) -> Any:
        by_library, has_decimals, has_bytes, expects_base64 = plan()
        load, convert = (arrays.load, converter_with_arrays(kind)) if arrays else (_json.load, convert_json)

        # The mark is lost if a program without types passes the value on.
        if expects_base64 and mark is None:
            with contextlib.suppress(ValueError):
                return read(payload, "base64", arrays)

        has_form = has_bytes and mark in ("base64", "utf8", "mixed")

        if has_decimals and _LONG_NUMBER.search(payload):
            tree = replaced([kind], load(payload, _Digits), _as_number)
        elif by_library and not (has_form or arrays) and json.detect_encoding(payload) == "utf-8":
            return by_library(payload)
        else:
            tree = load(payload)
        return _with_bytes(kind, convert, tree, mark) if has_form else convert(tree, None)

    def read_within_limits(payload: Payload, mark: Mark) -> Any:
        arrays = None
        if isinstance(payload, Arrays):
            arrays = _arrays.Unpacker(payload)
            mark, payload = payload.form(), arrays.json

        try:
            return read(payload, mark, arrays)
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


def _with_bytes(kind: Any, convert: Convert, tree: Any, form: Mark) -> Any:
    """Only the result shows which form a type reads, because a field may have a validator of its own."""
    texts = set(leaves(tree, str))
    if form == "mixed":
        return _verified(convert(tree, None), texts, form)

    # A validator may refuse the wrong bytes in any way.
    with contextlib.suppress(Exception):
        return _verified(convert(tree, None), texts, form)
    return _verified(convert(replaced([kind], tree, functools.partial(_as_bytes, form)), None), texts, form)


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
