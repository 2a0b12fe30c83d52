"""The blocking client's plain call, handler and receive skip the coroutines, and still behave like them."""

import contextlib
from collections.abc import Iterator
from typing import Any

import pytest

import sinew

# Valid text, JSON, nothing, and bytes that need no mark.
PAYLOADS = [b"text", b"null", b"[1]", b"", b"\xff\xfe"]


def passes(*_: object) -> Iterator[None]:
    yield


@pytest.mark.parametrize("has_hooks", [False, True])
def test_bytes_stay_bytes_with_and_without_hooks(sinew_client: sinew.blocking.Client, has_hooks: bool) -> None:
    if has_hooks:
        sinew_client.wrap_calls(passes)
        sinew_client.wrap_handlers(passes)

    @sinew_client.serve("anything")
    def anything(value: Any) -> Any:
        return value

    @sinew_client.serve("bytes")
    def only_bytes(value: bytes) -> bytes:
        return value

    for name in ("anything", "bytes"):
        assert [sinew_client.call(name, payload, result=Any) for payload in PAYLOADS] == PAYLOADS
        assert sinew_client.call(name, b"text", result=Any, headers={"a": "b"}) == b"text"
    with pytest.raises(sinew.AppError, match="expected bytes, not None"):
        sinew_client.call("bytes", None)


def test_the_next_message_times_out_arrives_and_ends(sinew_client: sinew.blocking.Client) -> None:
    with contextlib.closing(sinew_client.subscribe("a")) as messages:
        with pytest.raises(sinew.TimedOut):
            messages.next(0)
        sinew_client.publish("a", "one")
        assert messages.next().text == "one"

    with pytest.raises(sinew.Ended):
        messages.next()
