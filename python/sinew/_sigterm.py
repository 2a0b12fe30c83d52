"""Lets the embedded nodes deliver their messages before a SIGTERM that the program does not handle ends it.

In a child of `multiprocessing` the clients do so too, because the signal is how a `Pool` ends after its tasks.

The handler is in Rust, where it also runs during a long call into C. For Python, the signal keeps its default action.
"""

from __future__ import annotations

import signal
from typing import TYPE_CHECKING

from . import _session
from ._lazy import Module

if TYPE_CHECKING:
    import ctypes
else:
    ctypes = Module("ctypes")

# More than any system's `struct sigaction`.
_ACTION_BYTES = 512

# Rust installs its handler only once, and `signal.signal` replaces it. This copy puts it back.
_own_action: bytes | None = None


def deliver_first() -> None:
    """Call it when a node or a client has started, and when the signal has got its default action back."""
    global _own_action
    sessions = list(_session.sessions) if _session.is_multiprocessing_child() else []
    if not (_session.nodes or sessions) or signal.getsignal(signal.SIGTERM) != signal.SIG_DFL:
        return

    sigaction, action = ctypes.CDLL(None).sigaction, ctypes.create_string_buffer(_ACTION_BYTES)
    sigaction(signal.SIGTERM, None, action)

    # A library may have a handler of which Python does not know. The handler is the first field.
    handler = action.raw[: ctypes.sizeof(ctypes.c_void_p)]
    if any(handler) and not (_own_action and _own_action.startswith(handler)):
        return

    for node in list(_session.nodes):
        node._node.close_on_sigterm()
    for session in sessions:
        session.native.flush_on_sigterm()

    if _own_action is None:
        sigaction(signal.SIGTERM, None, action)
        _own_action = action.raw
    sigaction(signal.SIGTERM, _own_action, None)
