"""Each way of copying a stream keeps what it promises, although the receiver is killed on the way."""

import asyncio
import contextlib
import hashlib
import random

import pytest
from nats.js import api

from jetstream_support import HOUR, becomes, cli, fill, finish, puller, stored, take
from nodes import HERE, sinew
from test_jetstream_import import old as old  # A fixture.

LARGE = "--set=limits.max_message_bytes=4MiB"
SETTINGS = {"allow_msg_ttl": True, "duplicate_window": HOUR}
# A leaf must find its hub again after a kill.
HUB = "tls://127.0.0.1:4976"
STREAMS = ("data", "KV_keys")
# Headers that say where a message has come from.
ADDED = ("Nats-Stream-Source", "Sinew-Leaf-Time")


def back_up(node):
    path = node.home / f"backup{len(list(node.home.glob('backup*')))}"
    node.sinew("store", "backup", path, "--data-dir", node.directory)
    return path


class Way:
    """Copies from the node `origin` to the node `receiver`."""

    suffix = ""

    def __init__(self, nodes, jetstream, server):
        self.nodes = nodes
        self.jetstream = jetstream
        self.server = server
        self.start_nodes()

    def start_nodes(self):
        self.origin = self.nodes.node(LARGE)
        self.receiver = self.nodes.node()

    async def there(self):
        return await self.jetstream(self.origin)

    async def here(self):
        return await self.jetstream(self.receiver)

    async def declare(self):
        pass

    def copying(self):
        return contextlib.nullcontext()

    async def catch_up(self, *flags):
        pass


class Backup(Way):
    def source(self):
        return back_up(self.origin)

    def copying(self):
        return self.receiver.running("stream", "import", self.source())

    async def catch_up(self, *flags):
        await cli(self.receiver, "stream", "import", self.source(), *flags)


class Server(Backup):
    def start_nodes(self):
        self.receiver = self.nodes.node()

    async def there(self):
        return self.server[1]

    def source(self):
        return self.server[0]


class Mirror(Way):
    suffix = "-copy"

    def start_nodes(self):
        self.origin = self.receiver = self.nodes.node(LARGE)

    def feed(self, name):
        return {"mirror": api.StreamSource(name=name)}

    async def declare(self):
        for name in reversed(STREAMS):
            await (await self.here()).add_stream(name=name + self.suffix, allow_msg_ttl=True, **self.feed(name))


class Source(Mirror):
    def feed(self, name):
        return {"sources": [api.StreamSource(name=name)]}


class FromHub(Way):
    def leaf_of(self, hub, *arguments):
        sinew(hub.home, "key", "new", "--identity", hub.home / "leaf.id")
        self.leaf = self.nodes.node("--uplink", hub.home / "leaf.id", "--hub", HUB, *arguments)
        return self.leaf

    def start_nodes(self):
        self.origin = self.nodes.node(LARGE, listen=("nats", HUB))
        self.receiver = self.leaf_of(self.origin)

    async def declare(self, topics=("data.>",), direction="--from-hub"):
        js = await self.here()
        await js.add_stream(name="data", subjects=list(topics), **SETTINGS)
        await js.create_key_value(bucket="keys", history=64)
        for name in "keys", "data":
            await cli(self.leaf, "stream", "set", name, direction)


class ToHub(FromHub):
    def start_nodes(self):
        self.receiver = self.nodes.node(listen=("nats", HUB))
        self.origin = self.leaf_of(self.receiver, LARGE)

    async def declare(self):
        # This way alone goes by topic.
        await super().declare(("data.>", "former.>"), "--to-hub")


# What each keeps besides the order, topics, payloads, headers, markers and expiry.
WAYS = {
    Backup: {"number", "time", "duplicates"},
    Server: {"number", "time", "duplicates"},
    Mirror: {"number", "time"},
    Source: set(),
    FromHub: {"number"},
    ToHub: set(),
}


async def seed(js, chance, prefix):
    sizes = [chance.choice([0, 1, 100, 70_000]) for _ in range(40)]
    sizes.insert(chance.randrange(1, 40), 3_000_000)
    publishes = []
    for number, size in enumerate(sizes):
        headers = {"Nats-Msg-Id": f"{prefix}{number}", "Trace": f"t{chance.random()}", "Nats-TTL": f"{HOUR}s"}
        headers = {key: value for key, value in headers.items() if number == 0 or chance.random() < 0.5}
        publishes.append(js.publish(f"{prefix}.{chance.choice('abc')}", chance.randbytes(size), headers=headers or None))
    await asyncio.gather(*publishes)

    keys = await js.key_value("keys")
    for key in "aab":
        await keys.put(key, chance.randbytes(8))
    await keys.delete(chance.choice("ab"))


async def contents(js, stream, kept):
    rows = []
    for message in await take(await puller(js, stream), await stored(js, stream)):
        headers = {key: value for key, value in (message.headers or {}).items() if key not in ADDED}
        fields = {"number": message.metadata.sequence.stream, "time": message.metadata.timestamp.timestamp()}
        row = {"topic": message.subject, "payload": hashlib.sha256(message.data).hexdigest(), "headers": str(sorted(headers.items()))}
        rows.append(row | {key: value for key, value in fields.items() if key in kept})
    return rows


async def counts(js):
    return {info.config.name: info.state.messages for info in await js.streams_info()}


@pytest.mark.parametrize("kind", WAYS)
async def test_a_copy_is_faithful(kind, nodes, jetstream, old):
    async def kill_after(count):
        async def has_begun():
            return (await counts(js)).get(copy, 0) > count

        js = await way.here()
        with way.copying():
            await becomes(has_begun, True)
            way.receiver.kill()
        await asyncio.to_thread(way.receiver.start)
        await way.catch_up()

    way = kind(nodes, jetstream, old)
    copy = "data" + way.suffix
    chance = random.Random(1)

    there = await way.there()
    await there.add_stream(name="data", subjects=["former.>"], **SETTINGS)
    await there.create_key_value(bucket="keys", history=64)
    await seed(there, chance, "former")
    await there.delete_msg("data", (await there.publish("former.gap")).seq)
    await there.update_stream(name="data", subjects=["data.>"], **SETTINGS)
    if kind is not ToHub:
        await fill(await way.here(), "former")

    await way.declare()
    await kill_after(0)
    await seed(await way.there(), chance, "data")
    await kill_after(41)

    there = await way.there()
    here = await way.here()
    await there.publish("data.brief", headers={"Nats-TTL": "2s"})
    await there.publish("data.last")
    await way.catch_up()
    await take(await puller(here, copy, "last", filter_subject="data.last"), 1)
    await becomes(lambda: stored(there, "data"), 83)
    await becomes(lambda: stored(here, copy), 83)
    await becomes(lambda: stored(here, "KV_keys" + way.suffix), 8)
    if kind is Server:
        await way.catch_up("--finish")

    for name in STREAMS:
        originals = await contents(there, name, WAYS[kind])
        # Sinew keeps times in milliseconds.
        assert await contents(here, name + way.suffix, WAYS[kind]) == [pytest.approx(row, abs=0.002) for row in originals]
    assert (await counts(here)).get("former", 0) == 0
    if "duplicates" in WAYS[kind]:
        assert (await here.publish("data.a", headers={"Nats-Msg-Id": "data0"})).duplicate


async def test_a_backup_fills_a_stream_that_was_created_again_with_a_limit_per_subject(nodes, jetstream):
    node = nodes.node()
    js = await jetstream(node)
    await fill(js, "orders", "aa" + "bbbb" + "cccc", max_msgs_per_subject=4)
    backup = back_up(node)
    await js.delete_stream("orders")
    await fill(js, "orders", "ca", max_msgs_per_subject=4)

    for _ in range(2):
        rows = await cli(node, "stream", "import", backup, "orders", check=False)
        assert [row["key"] for row in rows if row["event"] == "conflict"] == ["orders.c"]
    messages = await take(await puller(js, "orders"), await stored(js, "orders"))
    assert [message.subject[-1] + message.data.decode() for message in messages] == ["c1", "a2", "a1", "a2", "b3", "b4", "b5", "b6"]


async def test_a_backup_brings_schedules_and_names_what_it_leaves_or_repeats(nodes, jetstream):
    async def schedules(node):
        return [await cli(node, "queue", "schedules", name) for name in ("jobs", "timers")]

    first = nodes.node()
    js = await jetstream(first)
    await cli(first, "queue", "schedule", "jobs", "report", "body", "--every=24h")
    await fill(js, "timers", "aaa", allow_msg_schedules=True)
    await js.publish("timers.daily", headers={"Nats-Schedule": "@every 24h", "Nats-Schedule-Target": "timers.out"})
    await finish((await take(await puller(js, "timers"), 3))[1:])
    backup = back_up(first)

    second = nodes.node()
    assert b"consumer worker gets 2 finished messages" in second.sinew("stream", "import", backup).stderr
    expected = await schedules(first)
    assert all(expected) and await schedules(second) == expected

    await cli(first, "queue", "unschedule", "jobs", "report")
    assert b"schedule report is left out" in first.sinew("stream", "import", backup).stderr
    assert await cli(first, "queue", "schedules", "jobs") == []


async def test_the_imports_in_a_log_of_format_7_are_still_read(nodes, jetstream):
    """That log has imported a former subject, a schedule, and a purged stream whose source had passed both."""
    node = nodes.node()
    await cli(node, "stream", "import", HERE / "data/imports-v7")
    js = await jetstream(node)
    assert (await js.get_msg("orders", 1)).subject == "former.a"
    assert [row["name"] for row in await cli(node, "queue", "schedules", "orders")] == ["orders.once"]

    await js.publish("orders.new")
    assert [message.subject for message in await take(await puller(js, "work"), 1)] == ["orders.new"]
