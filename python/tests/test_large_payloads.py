"""Large `bytes` are lent to the runtime: they arrive whole, are released, and do not disturb a fork or an exit."""

import os
import sys
from collections.abc import Iterator
from typing import Any

import pytest
from conftest import output, program, wait_until

import sinew

SIZE = 300_000


def test_a_handler_and_its_request_share_one_copy_of_the_argument(sinew_client: sinew.blocking.Client) -> None:
    @sinew_client.serve("same")
    def same(body: bytes, request: sinew.Request) -> bool:
        return body is request.body

    assert sinew_client.call("same", os.urandom(SIZE), result=bool)


def test_a_stream_borrows_its_argument_until_it_is_sent(sinew_client: sinew.blocking.Client) -> None:
    payload = os.urandom(SIZE)
    references = sys.getrefcount(payload)

    unsent = sinew._native.open_call(sinew_client._inner._native, "nobody", payload, {}, False, False)
    assert sys.getrefcount(payload) == references + 1

    # No poll follows, so only the background thread can release it.
    unsent.cancel()
    wait_until(lambda: sys.getrefcount(payload) == references)


@pytest.mark.parametrize("way", ["argument", "reply", "item", "upload", "message", "stored", "object"])
def test_a_payload_arrives_whole_and_is_released_while_the_program_idles(
    sinew_client: sinew.blocking.Client, way: str
) -> None:
    client, payloads = sinew_client, [os.urandom(SIZE)]
    references = sys.getrefcount(payloads[0])

    def items() -> Iterator[bytes]:
        yield payloads[0]

    def joined(parts: Iterator[bytes]) -> bytes:
        return b"".join(parts)

    if way == "argument":
        client.serve("echo", lambda body: body)
        received = client.call("echo", payloads[0])
    elif way == "reply":
        client.serve("get", lambda: payloads[0])
        received = client.call("get")
    elif way == "item":
        client.serve("items", items)
        (received,) = client.call_stream("items")
    elif way == "upload":
        client.serve("joined", joined)
        received = client.upload("joined", payloads)
    elif way == "message":
        messages = client.subscribe("a")
        client.publish_reported("a", payloads[0])
        received = messages.next().payload
    elif way == "stored":
        client.stream("all").create(topics=["a"])
        client.publish_durable("a", payloads[0])
        received = client.stream("all").read().next().payload
    else:
        client.objects("models").put("v1", payloads[0])
        received = client.objects("models").get("v1") or b""

    assert received == payloads[0]
    wait_until(lambda: sys.getrefcount(payloads[0]) == references)


def test_a_program_forks_and_exits_while_payloads_are_lent(start: Any) -> None:
    script = f"""
        import threading

        def echoing():
            client = sinew.blocking.embedded()
            client.serve("echo", lambda body: body)
            return client

        def flood(client):
            try:
                while True:
                    client.call("echo", os.urandom({SIZE}))
                    begun.set()
            except sinew.Error:
                pass

        begun = threading.Event()
        threading.Thread(target=flood, args=[echoing()], daemon=True).start()
        begun.wait()
        for _ in range(3):
            if os.fork() == 0:
                payload = os.urandom({SIZE})
                references = sys.getrefcount(payload)
                print(echoing().call("echo", payload) == payload)
                while sys.getrefcount(payload) > references:
                    time.sleep(0.01)
                os._exit(0)
            assert os.wait()[1] == 0
    """
    assert output(start("-Wignore", *program(script))) == "True\n" * 3
