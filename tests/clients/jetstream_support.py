"""Fixtures and helpers for the JetStream tests."""

import asyncio
import contextlib
import json
import time
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

import pytest
from nats.aio.msg import Msg
from nats.js import JetStreamContext, api
from nats.js.errors import APIError

from nats_support import connect as connect  # A fixture, for the tests.
from nodes import PATIENCE, Node

JetStream = JetStreamContext
Pull = JetStreamContext.PullSubscription
Connect = Callable[..., Awaitable[Any]]
Mesh = list[Node]
# Seconds that no test lasts, for the time limits that must not be reached.
HOUR = 3600


@pytest.fixture
def jetstream(connect: Connect) -> Connect:
    """Connects nats-py to a node, and returns its JetStream context."""

    async def connected(node: Node, **options: Any) -> JetStream:
        return (await connect(node, **options)).jetstream(timeout=PATIENCE)

    return connected


@pytest.fixture
async def js(mesh: Mesh, jetstream: Connect) -> JetStream:
    """JetStream at the first node of the shared mesh."""
    return await jetstream(mesh[0])


async def fill(js: JetStream, name: str, topics: str = "", **settings: Any) -> None:
    """Creates the stream `name` on `name.>`, with a message on `name.LETTER` for each letter. A payload is its message's number."""
    await js.add_stream(name=name, subjects=[f"{name}.>"], **settings)
    for seq, topic in enumerate(topics, 1):
        assert (await js.publish(f"{name}.{topic}", b"%d" % seq)).seq == seq


async def puller(js: JetStream, stream: str, durable: str = "worker", **settings: Any) -> Pull:
    """Creates or binds a durable pull consumer. A slow test causes no redelivery."""
    await js.add_consumer(stream, api.ConsumerConfig(durable_name=durable, ack_wait=HOUR).evolve(**settings))
    return await js.pull_subscribe_bind(durable, stream)


async def take(pull: Pull, count: int) -> list[Msg]:
    messages: list[Msg] = []
    while len(messages) < count:
        messages += await pull.fetch(count - len(messages), PATIENCE)
    return messages


async def finish(messages: list[Msg]) -> list[int]:
    """Acknowledges the messages, waits for the confirmations, and returns their numbers."""
    for message in messages:
        await message.ack_sync(PATIENCE)
    return numbers(messages)


def numbers(messages: list[Msg]) -> list[int]:
    return [message.metadata.sequence.stream for message in messages]


async def has_nothing(client: Any, stream: str, durable: str = "worker") -> bool:
    """Whether a pull that does not wait ends without a message."""
    reply = await client.request(f"$JS.API.CONSUMER.MSG.NEXT.{stream}.{durable}", b'{"batch":1,"no_wait":true}', PATIENCE, old_style=True)
    return (reply.headers or {}).get("Status") in ("404", "408")


async def request(client: Any, operation: str, body: Any = None) -> Any:
    """Calls the API without the checks and defaults of the client."""
    reply = await client.request(f"$JS.API.{operation}", b"" if body is None else json.dumps(body).encode(), PATIENCE)
    return json.loads(reply.data)


@contextlib.contextmanager
def refused(err_code: int, description: str = "", code: int | None = None) -> Iterator[None]:
    with pytest.raises(APIError) as caught:
        yield
    error = caught.value
    assert error.err_code == err_code and description in error.description and code in (None, error.code), error


async def becomes(read: Callable[[], Awaitable[Any]], expected: Any) -> None:
    deadline = time.monotonic() + PATIENCE
    while (found := await read()) != expected:
        assert time.monotonic() < deadline, f"{found} did not become {expected}"
        await asyncio.sleep(0.02)


async def stored(js: JetStream, stream: str) -> int:
    return (await js.stream_info(stream)).state.messages


async def cli(node: Node, *arguments: Any, **options: Any) -> list[Any]:
    """Runs a command of `sinew`, and returns its JSON lines."""
    done = await asyncio.to_thread(node.sinew, *arguments, "--json", "--timeout", f"{PATIENCE - 5}s", **options)
    return [json.loads(line) for line in done.stdout.splitlines()]
