"""Fixtures, which pytest finds by itself once the package is installed."""

from __future__ import annotations

import asyncio
import contextlib
import tempfile
import threading
from collections.abc import Iterator

import pytest

from . import blocking
from ._client import TEST_SERVER
from ._node import Node


class _HandlerLoop:
    """One event loop for all `async def` handlers of a test. It starts with the first, in a thread of its own."""

    def __init__(self) -> None:
        self._running: tuple[asyncio.AbstractEventLoop, threading.Thread] | None = None
        self._stop = asyncio.Event()

    def get(self) -> asyncio.AbstractEventLoop:
        if self._running is None:
            loop = asyncio.new_event_loop()
            self._running = loop, threading.Thread(target=self._run, args=(loop,), name="sinew handlers", daemon=True)
            self._running[1].start()
        return self._running[0]

    def _run(self, loop: asyncio.AbstractEventLoop) -> None:
        with asyncio.Runner(loop_factory=lambda: loop) as runner:
            runner.run(self._stop.wait())

    def close(self) -> None:
        if self._running is not None:
            loop, thread = self._running
            loop.call_soon_threadsafe(self._stop.set)
            thread.join()


@pytest.fixture
def sinew_client(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> Iterator[blocking.Client]:
    """A blocking client of a new node with an empty store. `sinew.connect()` reaches it too, also in a subprocess.

    Unlike other blocking clients, it also serves `async def` handlers.
    """
    # pytest's own directories can be too deep for the path of a socket.
    with (
        contextlib.closing(_HandlerLoop()) as loop,
        tempfile.TemporaryDirectory(prefix="sinew-") as sockets,
        blocking.embedded(
            data_dir=tmp_path_factory.mktemp("sinew"), listen=f"unix://{sockets}/node", settings={"mesh.listen": "off"}
        ) as client,
    ):
        monkeypatch.setenv("SINEW_SERVER", f"unix://{sockets}/node")
        monkeypatch.setenv(TEST_SERVER, f"unix://{sockets}/node")
        monkeypatch.setenv("SINEW_CONTEXT", "none")
        for name in ("REALM", "IDENTITY", "PIN", "LOGIN"):
            monkeypatch.delenv(f"SINEW_{name}", raising=False)
        client._inner._session.handler_loop = loop.get
        yield client


@pytest.fixture
def sinew_node(sinew_client: blocking.Client) -> Node:
    """The node of `sinew_client`, for tests that connect by themselves."""
    return sinew_client.node
