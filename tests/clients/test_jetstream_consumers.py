"""JetStream's pull and push consumers, and the retention that depends on them, with nats-py."""

import asyncio
import json
import time
from typing import Any

from nats.js import api

from jetstream_support import HOUR, Connect, JetStream, Mesh, becomes, cli, fill, finish, has_nothing, numbers, puller, refused, stored, take
from nats_support import eventually, flush, settle
from nodes import PATIENCE


async def test_a_consumer_is_created_changed_listed_and_deleted(js: JetStream, name: str) -> None:
    await fill(js, name, "aba")
    config = api.ConsumerConfig(durable_name="worker", filter_subject=f"{name}.a", description="bills")
    created = await js.add_consumer(name, config)
    echo = created.config
    assert (echo.ack_wait, echo.max_deliver, echo.max_ack_pending, echo.max_waiting, echo.description) == (30, -1, 1000, 512, "bills")
    assert created.num_pending == 2
    assert (await js.add_consumer(name, config)).config == echo
    await js.add_consumer(name, config, filter_subject=f"{name}.b")
    assert [(one.name, one.num_pending) for one in await js.consumers_info(name)] == [("worker", 1)]
    assert await js.delete_consumer(name, "worker")
    with refused(10014, "consumer not found"):
        await js.consumer_info(name, "worker")


async def test_pulls_get_the_filtered_messages_and_acknowledgements_move_the_floor(js: JetStream, name: str) -> None:
    await fill(js, name, "abcab")
    pull = await puller(js, name, filter_subjects=[f"{name}.a", f"{name}.c"])
    messages = await take(pull, 3)
    assert [(one.subject, one.data) for one in messages] == [(f"{name}.a", b"1"), (f"{name}.c", b"3"), (f"{name}.a", b"4")]
    assert [(one.metadata.sequence.consumer, one.metadata.num_pending) for one in messages] == [(1, 2), (2, 1), (3, 0)]
    assert {(one.metadata.stream, one.metadata.consumer, one.metadata.num_delivered) for one in messages} == {(name, "worker", 1)}
    await finish([messages[0], messages[2]])
    info = await pull.consumer_info()
    assert (info.num_pending, info.num_ack_pending, info.ack_floor.consumer_seq, info.delivered.consumer_seq) == (0, 1, 1, 3)
    waiting = asyncio.create_task(take(pull, 1))
    await js.publish(f"{name}.c")
    assert numbers(await waiting) == [6]


async def test_an_unfilled_pull_ends_with_a_status(js: JetStream, mesh: Mesh, connect: Connect, name: str) -> None:
    async def pull(**body: Any) -> None:
        await client.publish(f"$JS.API.CONSUMER.MSG.NEXT.{name}.worker", json.dumps(body).encode(), reply=inbox.subject)

    async def waiting() -> int:
        return (await client.jetstream(timeout=PATIENCE).consumer_info(name, "worker")).num_waiting

    await fill(js, name)
    await puller(js, name)
    client = await connect(mesh[1])
    inbox = await client.subscribe(client.new_inbox())
    await pull(batch=1, no_wait=True)
    assert (await inbox.next_msg(PATIENCE)).headers["Status"] == "404"
    await pull(batch=3, expires=100_000_000)
    expired = (await inbox.next_msg(PATIENCE)).headers
    assert (expired["Status"], expired["Nats-Pending-Messages"], expired["Nats-Pending-Bytes"]) == ("408", "3", "0")
    await pull(batch=1)
    await becomes(waiting, 1)
    await js.delete_consumer(name, "worker")
    deleted = (await inbox.next_msg(PATIENCE)).headers
    assert (deleted["Status"], deleted["Description"]) == ("409", "Consumer Deleted")


async def test_max_ack_pending_holds_messages_back_and_policy_all_acknowledges_a_range(js: JetStream, name: str) -> None:
    await fill(js, name, "aaaaa")
    pull = await puller(js, name, ack_policy="all", max_ack_pending=3)
    first = await take(pull, 3)
    waiting = asyncio.create_task(take(pull, 2))
    await js.publish(f"{name}.a")
    info = await pull.consumer_info()
    assert (info.num_ack_pending, waiting.done()) == (3, False)
    await finish(first[2:])
    assert await finish(await waiting) == [4, 5]
    assert (await pull.consumer_info()).ack_floor.stream_seq == 5


async def test_a_nak_delivers_again_after_its_delay(js: JetStream, name: str) -> None:
    await fill(js, name, "a")
    pull = await puller(js, name)
    [message] = await take(pull, 1)
    for deliveries, delay in ((2, 0), (3, 0.4)):
        start = time.monotonic()
        await message.nak(delay)
        [message] = await take(pull, 1)
        assert (message.data, message.metadata.num_delivered) == (b"1", deliveries)
        assert time.monotonic() - start >= 0.9 * delay


async def test_a_changed_ack_wait_applies_at_once_and_a_stale_nak_does_not(js: JetStream, name: str) -> None:
    await fill(js, name, "a")
    pull = await puller(js, name, ack_wait=HOUR)
    [first] = await take(pull, 1)
    config = (await pull.consumer_info()).config

    await js.add_consumer(name, config, ack_wait=0.001)
    await asyncio.sleep(0.01)
    await js.add_consumer(name, config, ack_wait=HOUR)
    [second] = await take(pull, 1)

    await first.nak(HOUR)
    await second.nak()
    assert (await take(pull, 1))[0].metadata.num_delivered == 3


async def test_an_unanswered_message_returns_after_each_backoff(js: JetStream, name: str) -> None:
    await fill(js, name, "a")
    pull = await puller(js, name, backoff=[0.2, 0.6], max_deliver=10)
    start = time.monotonic()
    for deliveries, earliest in ((1, 0), (2, 0.2), (3, 0.8)):
        [message] = await take(pull, 1)
        assert message.metadata.num_delivered == deliveries
        assert time.monotonic() - start >= 0.9 * earliest


async def dead_letters(mesh: Mesh, name: str) -> list[Any]:
    async def read() -> list[Any]:
        return await cli(mesh[2], "sub", f"$dead.{name}.worker", "--from", "first", "--no-follow", check=False)

    async def count() -> int:
        return len(await read())

    await becomes(count, 1)
    return [(letter["payload"], letter["source_topic"], letter["source_seq"]) for letter in await read()]


async def advisories(mesh: Mesh, connect: Connect, event: str, name: str) -> Any:
    client = await connect(mesh[1])
    subscription = await client.subscribe(f"$JS.EVENT.ADVISORY.CONSUMER.{event}.{name}.worker")
    await settle(mesh[1], client)
    return subscription


async def test_a_terminated_message_raises_an_advisory_and_is_a_dead_letter(js: JetStream, mesh: Mesh, connect: Connect, name: str) -> None:
    await fill(js, name, "a")
    pull, events = await puller(js, name), await advisories(mesh, connect, "MSG_TERMINATED", name)
    await (await take(pull, 1))[0].term()
    event = json.loads((await events.next_msg(PATIENCE)).data)
    assert (event["type"], event["stream"], event["consumer"], event["stream_seq"]) == ("io.nats.jetstream.advisory.v1.terminated", name, "worker", 1)
    assert await has_nothing(await connect(mesh[0]), name)
    assert await dead_letters(mesh, name) == [("1", f"{name}.a", 1)]


async def test_a_consumer_keeps_an_order_per_subject_and_the_reason_of_a_term(js: JetStream, mesh: Mesh, connect: Connect, name: str) -> None:
    await fill(js, name, "aab")
    pull = await puller(js, name)
    await cli(mesh[1], "queue", "order", name, "topic", "--consumer", "worker")
    held = await take(pull, 2)
    assert numbers(held) == [1, 3]

    client = await connect(mesh[0])
    assert await has_nothing(client, name)
    await client.request(held[0].reply, b"+TERM no such user", timeout=PATIENCE)
    assert numbers(await take(pull, 1)) == [2]
    assert [letter["error"] for letter in await cli(mesh[2], "queue", "dead", name)] == ["no such user"]


async def test_an_exhausted_message_raises_an_advisory_and_stays_in_its_stream(js: JetStream, mesh: Mesh, connect: Connect, name: str) -> None:
    await fill(js, name, "a", retention="workqueue")
    pull, events = await puller(js, name, max_deliver=2), await advisories(mesh, connect, "MAX_DELIVERIES", name)
    for _ in range(2):
        await (await take(pull, 1))[0].nak()
    await js.publish(f"{name}.b")
    assert numbers(await take(pull, 1)) == [2]
    event = json.loads((await events.next_msg(PATIENCE)).data)
    assert (event["type"], event["stream"], event["stream_seq"], event["deliveries"]) == ("io.nats.jetstream.advisory.v1.max_deliver", name, 1, 2)
    assert (await js.get_msg(name, event["stream_seq"])).data == b"1"
    assert await dead_letters(mesh, name) == [("1", f"{name}.a", 1)]


async def test_a_lease_outlives_its_connection_and_any_node_takes_the_acknowledgement(js: JetStream, mesh: Mesh, connect: Connect, name: str) -> None:
    await fill(js, name, "a")
    first, second = await connect(mesh[1]), await connect(mesh[2])
    [message] = await take(await puller(first.jetstream(timeout=PATIENCE), name), 1)
    await first.close()
    assert await has_nothing(second, name)
    await second.request(message.reply, b"+ACK", PATIENCE)
    info = await js.consumer_info(name, "worker")
    assert (info.num_ack_pending, info.ack_floor.stream_seq) == (0, 1)


async def test_a_queue_group_shares_a_push_consumer_across_nodes(js: JetStream, mesh: Mesh, jetstream: Connect, name: str) -> None:
    async def handle(message: Any) -> None:
        received.append(message)

    await fill(js, name)
    received: list[Any] = []
    members = [await jetstream(node) for node in mesh[1:]]
    subscriptions = [await member.subscribe(f"{name}.>", queue="group", cb=handle, config=api.ConsumerConfig(ack_wait=HOUR)) for member in members]
    count, deadline = 0, time.monotonic() + PATIENCE
    while count < 50 or not all(one.delivered for one in subscriptions):
        assert time.monotonic() < deadline, "a member gets no messages"
        count = (await js.publish(f"{name}.a")).seq

    async def floor() -> int:
        return (await js.consumer_info(name, "group")).ack_floor.stream_seq

    await becomes(floor, count)
    await eventually(lambda: len(received) >= count, "all messages have arrived")
    assert sorted(numbers(received)) == list(range(1, count + 1))


async def test_a_push_consumer_follows_a_bare_resubscribe_on_another_node(js: JetStream, mesh: Mesh, connect: Connect, name: str) -> None:
    async def is_bound() -> bool:
        return bool((await js.consumer_info(name, "worker")).push_bound)

    await fill(js, name)
    await js.add_consumer(name, durable_name="worker", deliver_subject=f"to.{name}", ack_wait=HOUR)
    for seq, node in enumerate(mesh, 1):
        await js.publish(f"{name}.a")
        # A client that reconnects sends only this.
        client = await connect(node)
        message = await (await client.subscribe(f"to.{name}")).next_msg(PATIENCE)
        assert (message.subject, await finish([message])) == (f"{name}.a", [seq])
        await becomes(is_bound, True)
        await client.close()
        await becomes(is_bound, False)


async def test_an_idle_push_consumer_repeats_its_last_sequence_in_heartbeats(js: JetStream, mesh: Mesh, connect: Connect, name: str) -> None:
    await fill(js, name, "aa")
    client = await connect(mesh[0])
    inbox = await client.subscribe(client.new_inbox())
    await flush(client)
    await js.add_consumer(name, durable_name="worker", deliver_subject=inbox.subject, ack_wait=HOUR, idle_heartbeat=0.2)
    while (await inbox.next_msg(PATIENCE)).data != b"2":
        pass
    heartbeat = (await inbox.next_msg(PATIENCE)).headers
    assert (heartbeat["Status"], heartbeat["Nats-Last-Consumer"], heartbeat["Nats-Last-Stream"]) == ("100", "2", "2")


async def test_a_work_queue_keeps_a_message_until_it_is_acknowledged(js: JetStream, name: str) -> None:
    await fill(js, name, "aab", retention="workqueue")
    assert await stored(js, name) == 3
    pull = await puller(js, name, filter_subject=f"{name}.a")
    with refused(10100):
        await puller(js, name, "overlapping", filter_subject=f"{name}.*")
    assert await finish(await take(pull, 2)) == [1, 2]
    await becomes(lambda: stored(js, name), 1)
    assert await finish(await take(await puller(js, name, "late", filter_subject=f"{name}.b"), 1)) == [3]
    await becomes(lambda: stored(js, name), 0)


async def test_an_interest_stream_keeps_a_message_until_all_consumers_have_it(js: JetStream, name: str) -> None:
    await fill(js, name, "a", retention="interest")
    await becomes(lambda: stored(js, name), 0)
    fast, slow = await puller(js, name, "fast"), await puller(js, name, "slow")
    for _ in range(2):
        await js.publish(f"{name}.a")
    assert await finish(await take(fast, 2)) == [2, 3]
    assert await stored(js, name) == 2
    assert await finish(await take(slow, 1)) == [2]
    await becomes(lambda: stored(js, name), 1)
    await js.delete_consumer(name, "slow")
    await becomes(lambda: stored(js, name), 0)
