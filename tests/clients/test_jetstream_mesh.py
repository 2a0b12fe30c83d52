"""JetStream on several nodes, beside the `sinew` command, and through crashes."""

import asyncio
import json
from datetime import UTC, datetime, timedelta

import pytest
from nats.js.errors import KeyNotFoundError

from jetstream_support import HOUR, Connect, JetStream, Mesh, becomes, cli, fill, finish, puller, stored, take
from nodes import PATIENCE, Nodes
from store_support import wait_for_voters


async def test_a_new_stream_acknowledges_at_once_on_every_node(mesh: Mesh, jetstream: Connect, name: str) -> None:
    contexts = [await jetstream(node) for node in mesh]
    for number in range(30):
        stream = f"{name}-{number}"
        await fill(contexts[number % 3], stream)
        acks = await asyncio.gather(*(js.publish(f"{stream}.a") for js in contexts))
        assert sorted(ack.seq for ack in acks) == [1, 2, 3]
    [store] = await cli(mesh[0], "store")
    assert len(store["replicas"]) == 1, "two of the nodes are meant to have no replica"


async def test_nats_and_the_cli_share_a_stream_and_a_consumer(js: JetStream, mesh: Mesh, jetstream: Connect, name: str) -> None:
    await fill(js, name, "aa")
    for seq in (3, 4):
        assert (await cli(mesh[1], "pub", f"{name}.b", seq, "--level", "durable", "--id", f"id{seq}"))[0]["seq"] == seq
    assert (await js.publish(f"{name}.b", headers={"Nats-Msg-Id": "id3"})).duplicate
    assert [line["payload"] for line in await cli(mesh[2], "sub", f"{name}.>", "--from", "first", "--no-follow")] == ["1", "2", "3", "4"]

    pull = await puller(await jetstream(mesh[1]), name, filter_subject=f"{name}.>")
    assert [message.data for message in await take(await puller(js, name, "reader"), 4)] == [b"1", b"2", b"3", b"4"]
    assert await finish(await take(pull, 2)) == [1, 2]
    assert [line["seq"] for line in await cli(mesh[2], "sub", f"{name}.>", "--consumer", "worker", "--count", 2)] == [3, 4]
    await js.publish(f"{name}.a")
    assert await finish(await take(pull, 1)) == [5]
    info = await js.consumer_info(name, "worker")
    assert (info.ack_floor.stream_seq, info.num_pending, info.num_ack_pending, info.config.ack_wait) == (5, 0, 0, HOUR)


@pytest.mark.parametrize("creator", ["nats", "cli"])
async def test_nats_and_the_cli_share_a_bucket(js: JetStream, mesh: Mesh, name: str, creator: str) -> None:
    if creator == "nats":
        await js.create_key_value(bucket=name)
    await cli(mesh[1], "kv", "put", f"{name}/lamp.1", "on")
    bucket = await js.key_value(name)
    assert (await bucket.get("lamp.1")).value == b"on"
    assert await bucket.update("lamp.1", b"off", last=1) == 2
    [entry] = await cli(mesh[2], "kv", "get", f"{name}/lamp.1")
    assert (entry["value"], entry["revision"]) == ("off", 2)
    await bucket.put("lamp.2", b"on")
    await bucket.put("lamp.3", b"on")
    await cli(mesh[2], "kv", "delete", f"{name}/lamp.1")
    await bucket.delete("lamp.2")
    with pytest.raises(KeyNotFoundError):
        await bucket.get("lamp.1")
    assert await bucket.keys() == [entry["key"] for entry in await cli(mesh[1], "kv", "ls", name)] == ["lamp.3"]


async def test_everything_survives_a_crash(nodes: Nodes, jetstream: Connect, connect: Connect) -> None:
    node = nodes.node()
    js = await jetstream(node)
    await fill(js, "orders", "aaa", description="kept", duplicate_window=HOUR)
    await js.publish("orders.b", b"4", headers={"Nats-Msg-Id": "once"})
    await finish(await take(await puller(js, "orders"), 2))
    await js.add_consumer("orders", durable_name="pushed", deliver_subject="to.pushed", filter_subject="orders.b")
    await fill(js, "jobs", "aa", retention="workqueue")
    await finish(await take(await puller(js, "jobs"), 1))
    bucket = await js.create_key_value(bucket="config", history=5)
    await bucket.put("a", b"1")
    await bucket.delete("a")
    await (await js.create_object_store("files")).put("file", bytes(300_000))
    stream, consumer = await js.stream_info("orders"), await js.consumer_info("orders", "worker")

    node.kill()
    node.start()
    js = await jetstream(node)
    assert (await js.publish("orders.b", headers={"Nats-Msg-Id": "once"})).duplicate
    stream_now, consumer_now = await js.stream_info("orders"), await js.consumer_info("orders", "worker")
    assert (stream_now.config, stream_now.created, stream_now.state.messages) == (stream.config, stream.created, 4)
    assert (consumer_now.config, consumer_now.created) == (consumer.config, consumer.created)
    assert await finish(await take(await js.pull_subscribe_bind("worker", "orders"), 2)) == [3, 4]
    assert (await (await (await connect(node)).subscribe("to.pushed")).next_msg(PATIENCE)).data == b"4"
    await becomes(lambda: stored(js, "jobs"), 1)
    assert [entry.operation or entry.value for entry in await (await js.key_value("config")).history("a")] == [b"1", "DEL"]
    assert (await (await js.object_store("files")).get("file")).data == bytes(300_000)


async def test_a_client_of_a_follower_does_not_notice_the_death_of_the_leader(nodes: Nodes, jetstream: Connect) -> None:
    mesh = nodes.mesh(3)
    await fill(await jetstream(mesh[0]), "orders", "aa", num_replicas=3)
    await asyncio.to_thread(wait_for_voters, *mesh)
    roles = {replica["node"]: replica["role"] for replica in (await cli(mesh[0], "store", check=False))[0]["replicas"]}
    leader, follower, _ = sorted(mesh, key=lambda node: roles[node.ready["node"]] != "leader")
    js = await jetstream(follower)
    pull = await puller(js, "orders")
    held = await take(pull, 2)
    leader.kill()
    assert (await js.publish("orders.a")).seq == 3
    assert await finish(held + await take(pull, 1)) == [1, 2, 3]
    assert (await pull.consumer_info()).ack_floor.stream_seq == 3


async def test_a_message_is_not_dated_before_its_publish(js: JetStream, name: str) -> None:
    """A consumer that starts at the time of a publish would skip it."""
    await fill(js, name)
    for seq in range(1, 201):
        before = datetime.now(UTC)
        await js.publish(f"{name}.a")
        reply = json.loads((await js._nc.request(f"$JS.API.STREAM.MSG.GET.{name}", json.dumps({"seq": seq}).encode(), PATIENCE)).data)
        assert datetime.fromisoformat(reply["message"]["time"]) > before - timedelta(milliseconds=1)
