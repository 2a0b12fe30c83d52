"""Clients of MQTT and NATS get arrays as JSON lists."""

from collections.abc import Awaitable, Callable

import nats

from mqtt_client import Client
from nats_support import connect, settle
from nodes import HERE, PATIENCE, Node

__all__ = ["connect"]

SAMPLES = HERE.parent.parent / "crates/base/wire/tests/wire/stored/arrays-1"
LISTS = b"[[1.0,-2.5],[0.10000000149011612,0.0]]"


def publish(node: Node, topic: str, sample: str, *flags: str) -> None:
    node.sinew("pub", topic, f"--file={SAMPLES / sample}", "--header=Sinew-Kind=arrays", *flags)


def test_mqtt_gets_retained_and_live_arrays(mesh: list[Node], mqtt: Callable[..., Client], name: str) -> None:
    publish(mesh[0], name, "alone", "--retain")
    device = mqtt(mesh[0])
    device.subscribe(name)

    publish(mesh[0], name, "mask")
    publish(mesh[0], name, "alone", "--count=3")
    assert device.payloads(4) == [LISTS.decode()] * 4


async def test_nats_gets_live_and_stored_arrays(mesh: list[Node], connect: Callable[..., Awaitable[nats.NATS]], name: str) -> None:
    client = await connect(mesh[1])
    await client.jetstream().add_stream(name=name, subjects=[name])
    live = await client.subscribe(name)
    await settle(mesh[1], client)
    for sample in ("mask", "alone"):
        publish(mesh[0], name, sample, "--level=durable")

    assert (await live.next_msg(PATIENCE)).data == LISTS
    assert (await client.jetstream().get_msg(name, 2)).data == LISTS
    for durable in (None, "worker"):
        consumer = await client.jetstream().pull_subscribe(name, durable)
        assert [message.data for message in await consumer.fetch(1, PATIENCE)] == [LISTS]
