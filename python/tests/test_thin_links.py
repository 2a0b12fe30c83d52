"""Times to live and timeouts, on links that stall or are slow."""

import asyncio
import contextlib
import json
import math
import os
import signal

import pytest
from conftest import PATIENCE, command, pause

import sinew

TTL = 0.2
# Far more than the time to live, because on a busy machine the least delay of a new link may be long.
STALL = 1.5


class Relay:
    """Passes TCP on to a node. It can stall, and limit the bytes per second towards the client."""

    def __init__(self, url):
        self.port = int(url.rpartition(":")[2])
        self.rate = math.inf
        self.is_up = asyncio.Event()
        self.is_up.set()
        self.tasks = []

    async def __aenter__(self):
        def accept(*near):
            self.tasks.append(asyncio.create_task(self.serve(*near)))

        self.server = await asyncio.start_server(accept, "127.0.0.1")
        self.url = f"tls://127.0.0.1:{self.server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *_):
        self.server.close()
        for task in self.tasks:
            task.cancel()
        await asyncio.gather(*self.tasks, return_exceptions=True)

    async def serve(self, from_client, to_client):
        from_node, to_node = await asyncio.open_connection("127.0.0.1", self.port)
        await asyncio.gather(self.copy(from_client, to_node, False), self.copy(from_node, to_client, True))

    async def copy(self, reader, writer, is_limited):
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while data := await reader.read(1024):
                await self.is_up.wait()
                await asyncio.sleep(len(data) / self.rate if is_limited else 0)
                writer.write(data)

    @contextlib.contextmanager
    def stalled(self):
        self.is_up.clear()
        yield
        self.is_up.set()


@pytest.fixture
async def relay(hub):
    async with Relay(hub.node.addresses[0]) as relay:
        yield relay


def up(start, name, *flags):
    """Starts a node in a process of its own. Returns the process and its line of readiness."""
    flags = ("--json", "--data-dir", name, "--admin", "off", "--listen", "tls://127.0.0.1:0", *flags)
    process = start("-m", "sinew", "up", *flags)
    return process, next(line for line in map(json.loads, process.stdout) if line["event"] == "ready")


async def assert_expiry(publisher, subscriber, stall):
    """Of the messages that are published during `stall`, only those with a short time to live become a gap."""
    events = (await subscriber.subscribe("drive")).events()
    while (await publisher.publish_reported("drive", "first", ttl=PATIENCE)).matched == 0:
        await asyncio.sleep(0.05)
    while not isinstance(await anext(events), sinew.Message):
        pass

    with stall:
        for _ in range(3):
            await publisher.publish("drive", "late", ttl=TTL, priority=200)
        await publisher.publish("drive", "plain")
        await publisher.publish("drive", "patient", ttl=PATIENCE, priority=0)
        await asyncio.sleep(STALL)

    missed = 0
    while not isinstance(event := await anext(events), sinew.Message):
        missed += event.missed if isinstance(event, sinew.Lagged) else 0
    assert (missed, event.payload, (await anext(events)).payload) == (3, b"plain", b"patient")


async def test_the_time_to_live_covers_the_link_of_the_publisher(relay):
    async with sinew.connect(relay.url) as far, sinew.connect() as near:
        await assert_expiry(far, near, relay.stalled())


async def test_the_time_to_live_covers_the_link_of_the_subscriber(relay):
    async with sinew.connect(relay.url) as far, sinew.connect() as near:
        await assert_expiry(near, far, relay.stalled())


async def test_the_time_to_live_covers_the_link_between_nodes(start):
    mesh = ("--mesh", "/ip4/127.0.0.1/tcp/0")
    _, first = up(start, "first", *mesh)
    process, second = up(start, "second", *mesh, "--bootstrap", first["mesh"][0])

    @contextlib.contextmanager
    def unread():
        pause(process)
        yield
        process.send_signal(signal.SIGCONT)

    async with sinew.connect(first["client"][0]) as near, sinew.connect(second["client"][0]) as far:
        await assert_expiry(near, far, unread())


@pytest.mark.parametrize("direction", ["--send", "--receive"])
async def test_the_time_to_live_covers_an_uplink(start, direction):
    _, hub = up(start, "hub", "--mesh", "off")
    async with Relay(hub["client"][0]) as relay, sinew.connect(hub["client"][0]) as ashore:
        command("key", "new", "--identity", "ship.id")
        flags = ("--mesh", "off", "--uplink", "ship.id", "--hub", relay.url, direction, "drive")
        _, leaf = await asyncio.to_thread(up, start, "leaf", *flags)

        async with sinew.connect(leaf["client"][0]) as aboard:
            ends = (aboard, ashore) if direction == "--send" else (ashore, aboard)
            await assert_expiry(*ends, relay.stalled())


async def test_an_unread_message_expires_is_reported_as_dropped_and_returns_its_credit(client):
    events = (await client.subscribe("drive", window=1024)).events()
    publishing = asyncio.ensure_future(client.publish_acked("drive", bytes(100_000), ttl=TTL, timeout=PATIENCE))
    await asyncio.sleep(STALL)
    assert await anext(events) == sinew.Lagged(1)

    report = await publishing
    assert (report.delivered, report.dropped) == (0, 1)

    await client.publish("drive", "next")
    assert (await anext(events)).payload == b"next"


async def test_an_expired_message_is_stored_and_replaces_the_retained_value(relay):
    async with sinew.connect(relay.url) as far:
        await far.stream("log").create(topics="log")
        stored = await far.stream("log").read()
        await far.publish_reported("state", "old", retain=True)

        with relay.stalled():
            await far.publish("log", "late", ttl=TTL)
            await far.publish("state", "late", ttl=TTL, retain=True)
            await asyncio.sleep(STALL)
        assert (await stored.next(PATIENCE)).payload == b"late"

        values = await far.subscribe("state", last_values=True)
        await far.publish("state", "live")
        assert (await values.next(PATIENCE)).payload == b"live"


async def test_only_a_default_timeout_lets_a_read_go_on_while_its_bytes_arrive(hub, relay):
    value = os.urandom(200_000).hex()
    async with sinew.connect(stream_timeout=PATIENCE) as near:
        await near.bucket("board").put("card", value)

    # The value takes 12.5 s.
    relay.rate = 32_000

    async def read(**options):
        async with sinew.connect(relay.url, **options) as far:
            return [entry.text for entry in await far.bucket("board").entries()]

    def get(*flags):
        return asyncio.to_thread(command, "kv", "get", "board/card", "--server", relay.url, *flags)

    reads = [read(), get(), read(stream_timeout=8), get("--timeout", "8s")]
    entries, printed, *hasty = await asyncio.gather(*reads, return_exceptions=True)
    assert entries == [value]
    assert str(printed).strip() == value
    assert ["link to the node is too slow" in str(error) for error in hasty] == [True, True]


async def test_a_part_of_a_tls_record_shows_that_the_node_is_alive(relay):
    async with sinew.connect(relay.url) as far, sinew.connect() as near:
        events = (await far.subscribe("photo")).events()

        # The one record takes 8 s, and the answer to the client's probe waits behind it.
        relay.rate = 2_000
        await near.publish_reported("photo", os.urandom(16_000))
        await asyncio.sleep(0.2)
        await far.publish("other")
        assert isinstance(await anext(events), sinew.Message)
