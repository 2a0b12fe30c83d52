"""The tasks and threads in which the handlers of calls and jobs run."""

from __future__ import annotations

import contextvars
import threading
import time
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, TypeVar

from . import _native
from ._lazy import Module
from ._log import log
from ._waiting import when_ready
from .errors import Error

if TYPE_CHECKING:
    import asyncio
    import concurrent.futures as futures
else:
    asyncio = Module("asyncio")
    futures = Module("concurrent.futures")

T = TypeVar("T")

_SHORTAGE_PAUSE_SECONDS = 0.1


async def until_ended(call: _native.Call | _native.Batch | _native.Attempt, work: Awaitable[T]) -> T:
    """Cancels the current task if the caller gives up or the deadline passes."""
    task = asyncio.current_task()
    assert task is not None
    stop_watching = when_ready(call.ended(), task.cancel)
    try:
        return await work
    finally:
        stop_watching()


def await_in(loop: asyncio.AbstractEventLoop | None, call: _native.Call | _native.Batch, work: Awaitable[T]) -> T:
    """Blocks this thread while the loop does the work, or without one a new loop. Cancels it as `until_ended` does."""
    if loop is None:
        return asyncio.run(until_ended(call, work))
    try:
        return asyncio.run_coroutine_threadsafe(until_ended(call, work), loop).result()
    except futures.CancelledError:
        raise asyncio.CancelledError from None


class Threads:
    """Threads that each wait for a call with `read`, and execute it. They are added as needed, up to a limit.

    Not a ThreadPoolExecutor, whose threads would keep the process from exiting.
    """

    def __init__(self, name: str, read: Callable[[], Any], execute: Callable[[Any], None], limit: int) -> None:
        self._name = name
        self._read = read
        self._execute = execute
        self._counting = threading.Lock()
        self._spare = limit
        # An entry for each idle thread. Unlike a number, a list needs no lock to count.
        self._idle: list[None] = []
        self._is_short = False

    def add(self) -> None:
        """Starts a thread unless one is idle. Raises RuntimeError if the system has none to give."""
        with self._counting:
            if self._idle or not self._spare:
                return
            self._spare -= 1
            self._idle.append(None)

        try:
            threading.Thread(target=self._work, name=f"sinew {self._name}", daemon=True).start()
        except RuntimeError:
            with self._counting:
                self._spare += 1
                self._idle.pop()
            raise
        self._is_short = False

    def _work(self) -> None:
        while (call := self._next()) is not None:
            self._idle.pop()
            try:
                if not self._idle and self._spare:
                    self.add()
            except RuntimeError as error:
                # This call needs no further thread, and the next one tries again.
                self._note_shortage(error)

            try:
                contextvars.Context().run(self._execute, call)
            except BaseException as error:
                if not (isinstance(error, asyncio.CancelledError) and call.has_ended()):
                    log.exception("the handler of %s was interrupted", self._name)
            # An idle thread must not keep the argument alive.
            del call
            self._idle.append(None)

    def _next(self) -> Any:
        """Waiting may itself need a descriptor or a thread."""
        while True:
            try:
                return self._read()
            except Error:
                raise
            except (OSError, RuntimeError) as error:
                self._note_shortage(error)
                time.sleep(_SHORTAGE_PAUSE_SECONDS)

    def _note_shortage(self, error: Exception) -> None:
        if not self._is_short:
            self._is_short = True
            log.warning("%s runs with fewer threads for now: %s", self._name, error)
