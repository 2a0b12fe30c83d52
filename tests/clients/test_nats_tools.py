"""What the `nats` CLI, the Prometheus exporter and KEDA send and read, and what a node announces to them."""

import asyncio
import json
import os
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

import pytest

from jetstream_support import Connect, JetStream, Mesh, becomes, cli, fill, finish, puller, refused, request, stored, take
from nats_support import curl, eventually, settle
from nodes import PATIENCE, Node, Nodes, wait_until
from store_support import wait_for_voters

MIB = 2**20


def jsz(node: Node, query: str = "") -> Any:
    return json.loads(node.admin(f"/jsz?{query}"))


async def test_every_node_shows_the_backlog_and_the_last_activity(mesh: Mesh, js: JetStream, name: str) -> None:
    await fill(js, name, "a" * 8)
    assert (await js.add_consumer(name, durable_name="idle")).cluster.leader
    first, _ = await take(await puller(js, name), 2)
    await finish([first])

    for node in mesh:
        (account,) = jsz(node, "acc=SHOP&config=true&consumers=true")["account_details"]
        stream = next(stream for stream in account["stream_detail"] if stream["name"] == name)
        idle, worker = stream["consumer_detail"]
        assert (account["id"], stream["state"]["messages"], stream["config"]["subjects"]) == ("SHOP", 8, [f"{name}.>"])
        assert (worker["num_pending"], worker["num_ack_pending"]) == (6, 1)
        assert worker["created"] <= worker["delivered"]["last_active"] <= worker["ack_floor"]["last_active"]
        assert "last_active" not in idle["delivered"]
        assert worker["cluster"]["leader"]

    assert "account_details" not in jsz(mesh[0])
    assert not {"config", "consumer_detail"} & set(jsz(mesh[0], "streams=true")["account_details"][0]["stream_detail"][0])


async def test_a_stream_names_its_replicas_and_the_one_that_is_down(nodes: Nodes, jetstream: Connect) -> None:
    mesh = nodes.mesh(3)
    js = await jetstream(mesh[0])
    await fill(js, "orders", "ab", num_replicas=3)
    wait_for_voters(*mesh)

    async def replicas() -> list[tuple[bool, bool]]:
        return sorted((replica.current, replica.offline) for replica in (await js.stream_info("orders")).cluster.replicas)

    await becomes(replicas, [(True, False)] * 2)
    page = jsz(mesh[1])
    assert (page["streams"], page["messages"]) == (1, 2)
    assert "cluster_size" not in page["meta_cluster"], "KEDA would search for the leader"

    mesh[2].stop()
    await becomes(replicas, [(False, True), (True, False)])


@pytest.mark.parametrize("is_open", ["false", "true"])
def test_only_the_pages_of_nats_can_be_opened(nodes: Nodes, is_open: str) -> None:
    node = nodes.node(f"--set=protocols.open_monitoring={is_open}")

    def is_shown(path: str) -> bool:
        asked = urllib.request.Request(node.ready["admin"] + path, headers={"Host": "nats.example"})
        try:
            urllib.request.build_opener(urllib.request.ProxyHandler({})).open(asked, timeout=PATIENCE).close()
        except urllib.error.HTTPError as error:
            assert error.code == 403
            return False
        return True

    assert [is_shown(path) for path in ("/jsz", "/varz", "/api/v1/clients")] == [is_open == "true"] * 2 + [False]


async def test_refusals_are_logged_with_their_client(nodes: Nodes, connect: Connect) -> None:
    node = nodes.node()
    client = await connect(node, name="billing-7")
    js = client.jetstream(timeout=PATIENCE)
    await fill(js, "orders", max_msg_size=1)

    await request(client, "STREAM.INFO.absent")
    await request(client, "STREAM.SNAPSHOT.orders")
    await puller(js, "orders")
    await client.request("$JS.API.CONSUMER.MSG.NEXT.orders.worker", b"{", PATIENCE)
    with refused(10054):
        await js.publish("orders.a", b"long")

    await eventually(lambda: "exceeds maximum" in node.log.read_text(), "the publish is logged")
    first, pull, second = (line for line in node.log.read_text().splitlines() if "JetStream request refused" in line)
    assert "billing-7 127.0.0.1:" in first and "STREAM.SNAPSHOT.orders is not supported" in first
    assert "orders.worker" in pull and "Bad Request" in pull
    assert "publish to orders" in second


async def test_a_probe_is_reported_and_goes_nowhere(mesh: Mesh, js: JetStream, connect: Connect, name: str) -> None:
    await fill(js, name)
    client = await connect(mesh[0])
    other = await connect(mesh[1])
    live = await other.subscribe(f"{name}.a")
    reports = await client.subscribe(client.new_inbox())
    await settle(mesh[1], other)

    for only in ("True", "false"):
        await client.publish(f"{name}.a", only.encode(), headers={"Nats-Trace-Dest": reports.subject, "Nats-Trace-Only": only})
        events = json.loads((await reports.next_msg(PATIENCE)).data)["events"]
        assert [(event["type"], event.get("stream")) for event in events] == [("in", None), ("js", name), ("eg", None)]

    assert (await live.next_msg(PATIENCE)).data == b"false"
    assert await stored(client.jetstream(timeout=PATIENCE), name) == 1


async def test_the_stream_of_nats_bench_is_created_but_takes_no_fast_batch(mesh: Mesh, connect: Connect, name: str) -> None:
    client = await connect(mesh[0])
    config = {"name": name, "discard": "new", "max_bytes": 2**30, "allow_atomic": True, "allow_batched": True}
    reply = await client.request(f"$JS.API.STREAM.CREATE.{name}", json.dumps(config).encode(), PATIENCE, headers={"Nats-Required-Api-Level": "3"})
    assert "allow_batched" not in json.loads(reply.data)["config"]

    with refused(10175, "sequence is missing"):
        await client.jetstream(timeout=PATIENCE).publish(name, headers={"Nats-Batch-Id": "1"})
    answers = await client.subscribe(client.new_inbox() + ".10.ok.1.0.$FI")
    await client.publish(name, reply=answers.subject)
    assert b"fast batch" in (await answers.next_msg(PATIENCE)).data


@pytest.mark.parametrize("token", ["山田\u3000太郎", "a\u00a0*\u2028", "\x01\x7f", "~u0020~~u000a~~u0041~"])
async def test_a_subject_arrives_as_it_was_sent(mesh: Mesh, js: JetStream, connect: Connect, name: str, token: str) -> None:
    await fill(js, name)
    subject = f"{name}.{token}"
    other = await connect(mesh[1])
    live = await other.subscribe(f"{name}.>")
    await settle(mesh[1], other)

    await js.publish(subject, b"x")
    assert (await live.next_msg(PATIENCE)).subject == subject
    assert (await js.get_last_msg(name, subject)).subject == subject


async def test_an_object_may_have_a_long_name(mesh: Mesh, js: JetStream, name: str, tmp_path: Path) -> None:
    objects = await js.create_object_store(name)
    first, second = ("x" * 1000 + end for end in "ab")
    await objects.put(first, b"old")
    await objects.put(second, b"other")
    (tmp_path / "new").write_bytes(b"new")
    await cli(mesh[0], "object", "put", f"{name}/{first}", "--file", tmp_path / "new")

    assert (await objects.get(first)).data == b"new"
    await objects.delete(first)
    assert [info.name for info in await objects.list(ignore_deletes=True)] == [second]


async def test_16_mib_are_stored_and_read_with_every_protocol(nodes: Nodes, jetstream: Connect, mqtt: Any, tmp_path: Path) -> None:
    first, second = nodes.mesh(2, "--set=limits.max_message_bytes=17MiB")
    payload = os.urandom(8 * MIB).hex().encode()
    (tmp_path / "payload").write_bytes(payload)
    await fill(await jetstream(first), "scans")
    js = await jetstream(second)

    await js.publish("scans.nats", payload)
    assert mqtt(second).publish("scans/mqtt", payload) == 0
    await cli(second, "pub", "scans.sdk", "--file", tmp_path / "payload", "--level=durable")
    with refused(10054, "above 16 MiB"):
        await js.publish("scans.nats", payload + b"x")
    assert b"above 16 MiB" in curl(second, "/pub/scans.http?level=durable", "-HExpect:", "--data-binary", "@-", input=payload + b"x").body

    assert [message.data == payload for message in await take(await puller(js, "scans"), 3)] == [True] * 3
    read = await asyncio.to_thread(second.sinew, "sub", "scans.>", "--from=first", "--no-follow", "--raw")
    assert read.stdout.count(payload) == 3


def test_a_reader_whose_node_lacks_the_memory_goes_on_behind_a_large_message(nodes: Nodes, mqtt: Any) -> None:
    node = nodes.node()
    node.sinew("stream", "create", "scans")
    publisher = mqtt(node)
    assert [publisher.publish("scans/a", payload) for payload in (b"before", bytes(5 * MIB), b"after")] == [0] * 3
    node.stop()
    node.start("--set=limits.queue_memory=8MiB")

    read = node.sinew("sub", "scans.>", "--from=first", "--no-follow", "--json", check=False)
    assert [line.get("payload") or line["missed"] for line in map(json.loads, read.stdout.splitlines())] == ["before", 1, "after"]
    assert b"message 2 is above" in node.sinew("stream", "get", "scans", 2, check=False).stderr

    with node.running("sub", "scans.>", "--consumer=worker", "--from=first", "--max-deliveries=1") as worker:
        assert worker.stdout.readline() == b"before\n"
        wait_until(lambda: node.metric('sinew_stream_messages{stream="dead-letters"}') == 1, "the worker has failed it")
