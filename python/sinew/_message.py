"""The members of `Message` that are written in Python. Messages are made in Rust, which never calls Python code."""

from __future__ import annotations

from typing import Any

from . import _codec, _marks
from ._native import Message

__all__ = ["Message"]


def _text(self: Message) -> str:
    """The payload as text."""
    return self.payload.decode()


def _json(self: Message, kind: Any = Any) -> Any:
    """The payload, parsed as JSON. Raises ValueError unless it is a `kind`."""
    return _codec.parse(self._content, _marks.mark_in(self.raw_headers), kind)


def _read(self: Message, kind: Any = Any) -> Any:
    """The value that was sent, as a handler's parameter of this type would get it. Raises ValueError."""
    return _codec.decoder(kind)(self._content, _marks.mark_in(self.raw_headers))


def _headers(self: Message) -> dict[str, str]:
    """The first value of each header, as text. `raw_headers` has all, as bytes."""
    return _marks.text_headers(self.raw_headers)


for _name, _member in {"text": property(_text), "json": _json, "read": _read, "headers": property(_headers)}.items():
    setattr(Message, _name, _member)
