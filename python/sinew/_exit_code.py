"""Lets a program fail from an exit handler, where Python ignores exceptions."""

from __future__ import annotations

import ctypes
import os
from typing import NoReturn

from . import _native


def fail(is_multiprocessing_child: bool) -> None:
    """Turns the exit code 0 into 1. The remaining exit handlers still run, and Python still flushes its files."""
    if is_multiprocessing_child:
        end = os._exit

        def end_as_failed(status: int) -> NoReturn:
            end(status or 1)

        # A forked child ends with this call.
        os._exit = end_as_failed

    libc = ctypes.CDLL(None)
    if hasattr(libc, "on_exit"):
        libc.on_exit(ctypes.c_void_p(_native.failing_exit_handler()), None)
    else:
        # Only glibc tells a handler the exit code, so here 1 also replaces a code of the program.
        libc["__cxa_atexit"](libc["_exit"], ctypes.c_void_p(1), None)
