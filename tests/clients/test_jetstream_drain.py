"""JetStream clients whose node drains."""

import asyncio
import json
from typing import Any

import pytest
from nats.js import api

from jetstream_support import HOUR, Connect, Mesh, fill, numbers, stored, take
from nodes import PATIENCE, Nodes
from store_support import wait_for_voters


@pytest.fixture
async def replicas(nodes: Nodes, jetstream: Connect) -> Mesh:
    """Three nodes that all vote, with the stream `s`."""
    mesh: Mesh = nodes.mesh(3)
    await fill(await jetstream(mesh[0]), "s", num_replicas=3)
    await asyncio.to_thread(wait_for_voters, *mesh)
    return mesh


async def test_readers_go_on_without_a_gap_or_a_repeat(replicas: Mesh, jetstream: Connect) -> None:
    writer = await jetstream(replicas[1])
    bucket = await writer.create_key_value(bucket="b")
    await bucket.put("key", b"before")

    js = await jetstream(replicas[0], allow_reconnect=True, reconnect_time_wait=0.1)
    watch = await (await js.key_value("b")).watchall()
    assert (await watch.updates(PATIENCE)).value == b"before"
    # Without heartbeats, the client would never notice a consumer that is gone.
    ordered = await js.subscribe("s.>", ordered_consumer=True, idle_heartbeat=HOUR)
    plain = await js.subscribe("s.>", config=api.ConsumerConfig(ack_policy=api.AckPolicy.NONE))
    await js.add_consumer("s", name="pulled", ack_policy=api.AckPolicy.NONE, inactive_threshold=HOUR)
    pull = await js.pull_subscribe_bind("pulled", "s")
    await writer.publish("s.a")
    assert numbers(await take(pull, 1)) == [1]

    stopping = asyncio.create_task(asyncio.to_thread(replicas[0].stop))
    while not stopping.done():
        await writer.publish("s.a")
    await stopping
    expected = list(range(1, (await writer.publish("s.a")).seq + 1))
    await bucket.put("key", b"after")

    for subscription in ordered, plain:
        assert numbers([await subscription.next_msg(PATIENCE) for _ in expected]) == expected
    assert numbers(await take(pull, len(expected) - 1)) == expected[1:]
    assert (await watch.updates(PATIENCE) or await watch.updates(PATIENCE)).value == b"after"


async def test_readers_move_beside_more_consumers_than_older_logs_leave_room_for(replicas: Mesh, jetstream: Connect) -> None:
    writer = await jetstream(replicas[1])
    for start in range(0, 950, 50):
        names = [f"c{number}" for number in range(start, start + 50)]
        await asyncio.gather(*(writer.add_consumer("s", durable_name=name, filter_subject=f"s.{name}") for name in names))

    js = await jetstream(replicas[0], allow_reconnect=True, reconnect_time_wait=0.1)
    ordered = await js.subscribe("s.>", ordered_consumer=True, idle_heartbeat=HOUR)
    plain = await js.subscribe("s.>", config=api.ConsumerConfig(ack_policy=api.AckPolicy.NONE))
    await asyncio.to_thread(replicas[0].stop)
    await writer.publish("s.a")

    for subscription in ordered, plain:
        assert numbers([await subscription.next_msg(PATIENCE)]) == [1]


async def test_a_publish_that_crosses_the_goodbye_is_answered_on_the_next_node(replicas: Mesh, connect: Connect) -> None:
    publish = b"PUB s.a _INBOX.mine 0\r\n\r\n"
    reader, writer = await asyncio.open_connection("127.0.0.1", replicas[0].port("nats"))
    writer.write(b'CONNECT {"headers":true,"no_responders":true,"verbose":false}\r\nSUB _INBOX.mine 1\r\n' + publish)
    await reader.readuntil(b'"seq":1')
    client: Any = await connect(replicas[1])

    stopping = asyncio.create_task(asyncio.to_thread(replicas[0].stop))
    reading = asyncio.create_task(reader.read())
    sent = 0
    while not reading.done():
        await asyncio.sleep(0.001)
        writer.write(publish)
        sent += 1
    writer.close()
    assert b"NATS/1.0 503" not in reading.result()

    inbox = await client.subscribe("_INBOX.mine")
    for answered in range(reading.result().count(b'"seq"'), sent):
        assert json.loads((await inbox.next_msg(PATIENCE)).data)["seq"] == answered + 2
    await stopping
    assert await stored(client.jetstream(timeout=PATIENCE), "s") == sent + 1


async def test_an_inbox_gets_one_notice_and_its_consumer_counts_on(replicas: Mesh, connect: Connect) -> None:
    js = (await connect(replicas[2])).jetstream(timeout=PATIENCE)
    config = api.ConsumerConfig(name="page", ack_policy=api.AckPolicy.NONE, max_deliver=1, inactive_threshold=HOUR)

    # The first drain moves the reader into the log, and the second one finds it there.
    for number, node in enumerate(replicas[:2], 1):
        client: Any = await connect(node)
        if number == 1:
            await client.jetstream(timeout=PATIENCE).add_consumer("s", config)
        received: asyncio.Queue[Any] = asyncio.Queue()
        await client.subscribe("_INBOX.page", cb=received.put)
        for _ in range(3):
            await client.publish("$JS.API.CONSUMER.MSG.NEXT.s.page", b'{"batch":9}', "_INBOX.page")
        await js.publish("s.a")
        assert (await asyncio.wait_for(received.get(), PATIENCE)).metadata.sequence.consumer == number

        info = await client.jetstream(timeout=PATIENCE).consumer_info("s", "page")
        assert (info.delivered.consumer_seq, info.config.metadata) == (number, None)
        await asyncio.to_thread(node.stop)
        assert [received.get_nowait().headers["Status"] for _ in range(received.qsize())] == ["409"]
