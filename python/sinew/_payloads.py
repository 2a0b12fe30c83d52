"""The two forms in which the native module takes and gives a payload."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeAlias

from ._marks import Mark
from ._native import Arrays

Payload: TypeAlias = bytes | Arrays
"""Users never see `Arrays`: where they ask for the bytes, they get its JSON."""

Decode: TypeAlias = Callable[[Payload, Mark], Any]
