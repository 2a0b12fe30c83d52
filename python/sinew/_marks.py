"""The marks that say what a payload is, and the headers that carry them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Literal, TypeAlias

RawHeaders: TypeAlias = Iterable[tuple[str, bytes]]

Mark: TypeAlias = Literal["text", "bytes", "json", "base64", "utf8", "mixed", "arrays"] | None
"""What a payload is, where its bytes alone are ambiguous."""

_TEXT_HEADER, _KIND_HEADER = "Sinew-Text", "Sinew-Kind"
JSON_MARKS = ("json", "base64", "utf8", "mixed")


def marked(options: Mapping[str, Any], mark: Mark) -> Mapping[str, Any]:
    if mark is None:
        return options
    header = {_TEXT_HEADER: "1"} if mark == "text" else {_KIND_HEADER: mark}
    return {**options, "headers": {**header, **(options.get("headers") or {})}}


def mark_in(headers: RawHeaders) -> Mark:
    found: Any = None
    for key, value in headers:
        if key == _TEXT_HEADER:
            return "text"
        if key == _KIND_HEADER and found is None:
            found = value.decode(errors="replace")
    return found if found in ("bytes", *JSON_MARKS) else None


def text_headers(headers: Iterable[tuple[str, bytes]]) -> dict[str, str]:
    """The first value of each key."""
    found: dict[str, str] = {}
    for key, value in headers:
        found.setdefault(key, value.decode(errors="replace"))
    found.pop(_TEXT_HEADER, None)
    found.pop(_KIND_HEADER, None)
    return found
