"""Keeps the lazy imports working in a program that starts as root, and then switches to another user.

That user may not be able to read the package or Python's standard library, as when they are in root's home. Importing
everything at once would slow down every script of root. So `os.setuid` and its relatives first import what is missing.
A program can also switch in other ways, and for these the package keeps its own source text in memory.
"""

from __future__ import annotations

import contextlib
import functools
import os
import sys
from collections.abc import Callable, Sequence
from importlib.machinery import ModuleSpec, SourceFileLoader
from types import ModuleType
from typing import Any

_SWITCHES = ("setuid", "seteuid", "setreuid", "setresuid", "chroot")

# What the package takes from the standard library only when it needs it.
_STANDARD = (
    "asyncio", "concurrent.futures.thread", "ctypes", "datetime", "inspect", "ipaddress", "json", "logging", "socket",
)  # fmt: skip

# These are loaded at the start, or only by the command or pytest.
_NEVER_LAZY = ("__init__.py", "__main__.py", "testing.py")


class _Kept(SourceFileLoader):
    """Loads a module from the text that was read at the start."""

    def __init__(self, name: str, path: str) -> None:
        super().__init__(name, path)
        with open(path, "rb") as file:
            self._text = file.read()

    def get_data(self, path: str) -> bytes:
        return self._text if path == self.path else super().get_data(path)


class _Finder:
    """Finds the modules whose files can no longer be read."""

    def __init__(self, kept: dict[str, _Kept]) -> None:
        self._kept = kept

    def find_spec(self, name: str, _path: Sequence[str] | None, _target: ModuleType | None = None) -> ModuleSpec | None:
        loader = self._kept.get(name)
        if loader is None or os.access(loader.path, os.R_OK, effective_ids=True):
            return None

        spec = ModuleSpec(name, loader, origin=loader.path)
        spec.has_location = True
        return spec


def _after_imports(switch: Callable[..., None], modules: Sequence[str]) -> Callable[..., None]:
    @functools.wraps(switch)
    def wrapper(*arguments: Any, **options: Any) -> None:
        for name in modules:
            # The switch must happen in any case, since the program would otherwise go on as root.
            with contextlib.suppress(Exception):
                __import__(name)
        switch(*arguments, **options)

    return wrapper


def prepare() -> None:
    """Call it while the program is still root."""
    kept: dict[str, _Kept] = {}
    directory = os.path.dirname(__file__)

    # A frozen program has no such files.
    with contextlib.suppress(OSError):
        for file in os.listdir(directory):
            name = f"{__package__}.{file.removesuffix('.py')}"
            if file.endswith(".py") and file not in _NEVER_LAZY and name not in sys.modules:
                kept[name] = _Kept(name, os.path.join(directory, file))

    sys.meta_path.insert(0, _Finder(kept))
    for name in _SWITCHES:
        if hasattr(os, name):
            setattr(os, name, _after_imports(getattr(os, name), [*_STANDARD, *kept]))
