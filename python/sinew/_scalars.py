"""Values that JSON holds as text, in the forms that pydantic and msgspec read too."""

from __future__ import annotations

import base64
import datetime
import decimal
import ipaddress
import pathlib
import re
import uuid
from collections.abc import Callable
from typing import Any

_TIMES = (datetime.datetime, datetime.date, datetime.time)
_ADDRESSES = (ipaddress.IPv4Address, ipaddress.IPv6Address, ipaddress.IPv4Network, ipaddress.IPv6Network)
_MADE_FROM_TEXT = (uuid.UUID, pathlib.PurePath, *_ADDRESSES)
_DURATION = re.compile(r"(-)?P(?=.*\d)(?:(\d+)Y)?(?:(\d+)D)?(?:T(?:(\d+)H)?(?:(\d+)M)?(?:(\d+)(?:\.(\d{1,6}))?S)?)?")


def text_of(value: object) -> str | None:
    if isinstance(value, _TIMES):
        return value.isoformat()
    if isinstance(value, decimal.Decimal) and not value.is_finite():
        raise ValueError(f"{value} has no form in JSON")
    if isinstance(value, (decimal.Decimal, *_MADE_FROM_TEXT)):
        return str(value)
    if isinstance(value, bytes | bytearray):
        return base64.b64encode(value).decode()
    if isinstance(value, datetime.timedelta):
        size = abs(value)
        fraction = f".{size.microseconds:06}" if size.microseconds else ""
        return f"{'-' * (value.days < 0)}P{size.days}DT{size.seconds}{fraction}S"
    return None


def reader(kind: Any) -> Callable[[str], Any] | None:
    """The function raises ValueError."""
    if kind in _TIMES:
        return lambda text: kind.fromisoformat(text)
    if kind in (bytes, bytearray):
        return lambda text: kind(from_base64(text))
    if kind is datetime.timedelta:
        return _duration
    if isinstance(kind, type) and issubclass(kind, _MADE_FROM_TEXT):
        return lambda text: kind(text)
    return None


def from_base64(text: str) -> bytes:
    """Also reads the alphabet for URLs, which pydantic writes."""
    return base64.b64decode(text, altchars=b"-_", validate=True)


def _duration(text: str) -> datetime.timedelta:
    if (found := _DURATION.fullmatch(text)) is None:
        raise ValueError(f"expected a duration such as P1DT30S, not {text[:40]!r}")

    sign, *whole, fraction = found.groups("0")
    years, days, hours, minutes, seconds = map(int, whole)
    days += 365 * years  # as pydantic writes them
    try:
        size = datetime.timedelta(days, seconds, int(fraction.ljust(6, "0")), minutes=minutes, hours=hours)
        return -size if sign == "-" else size
    except OverflowError:
        raise ValueError(f"the duration {text[:40]!r} is too long") from None
