"""Lets the embedded nodes of one user find each other after the one with the meeting port has stopped.

A node that had to take another port leaves an empty file, named after its port and id. The files only save the time
until these nodes dial the meeting port again, so errors are ignored.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import socket
import stat
import tempfile
from pathlib import Path

_MAX_GUESTS = 4
_PROBE_SECS = 0.1


class Meeting:
    """The nodes of one realm that share a meeting port."""

    def __init__(self, host: str, port: int, realm: str) -> None:
        self.host = host
        self._directory = Path(os.environ.get("XDG_RUNTIME_DIR") or tempfile.gettempdir(), f"sinew-mesh-{os.getuid()}")
        self._key = hashlib.sha256(f"{host} {port} {realm}".encode()).hexdigest()[:16]

    def guests(self) -> list[tuple[int, str]]:
        """The ports and ids of some running nodes. Removes the files of nodes that were killed."""
        found: list[tuple[int, str]] = []
        with contextlib.suppress(OSError, OverflowError, ValueError):
            for note in self._private_directory().glob(f"{self._key}-*"):
                _, port, node = note.name.split("-")
                if self._listens(int(port)):
                    found.append((int(port), node))
                else:
                    note.unlink(missing_ok=True)

                if len(found) == _MAX_GUESTS:
                    break
        return found

    def enter(self, node: str, mesh_addresses: list[str]) -> Path | None:
        """Returns the node's file, which it removes when it stops."""
        if port := re.search(r"/tcp/(\d+)", " ".join(mesh_addresses)):
            with contextlib.suppress(OSError):
                self._directory.mkdir(mode=0o700, exist_ok=True)
                note = self._private_directory() / f"{self._key}-{port[1]}-{node}"
                note.touch()
                return note
        return None

    def _private_directory(self) -> Path:
        """Another user must not choose the nodes that this one joins."""
        found = self._directory.lstat()
        if not stat.S_ISDIR(found.st_mode) or found.st_uid != os.getuid() or found.st_mode & 0o077:
            raise PermissionError(self._directory)
        return self._directory

    def _listens(self, port: int) -> bool:
        with contextlib.suppress(OSError), socket.create_connection((self.host, port), _PROBE_SECS):
            return True
        return False
