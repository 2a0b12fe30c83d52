"""Fixtures, which pytest finds by itself once the package is installed."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator

import pytest

from . import blocking
from ._client import TEST_SERVER
from ._node import Node


@pytest.fixture
def sinew_client(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> Iterator[blocking.Client]:
    """A blocking client of a new node with an empty store. `sinew.connect()` reaches it too, also in a subprocess."""
    # pytest's own directories can be too deep for the path of a socket.
    with (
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
        yield client


@pytest.fixture
def sinew_node(sinew_client: blocking.Client) -> Node:
    """The node of `sinew_client`, for tests that connect by themselves."""
    return sinew_client.node
