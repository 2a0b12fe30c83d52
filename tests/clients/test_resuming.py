"""A reader that resumes gets every message of its filter or is told, through the SDK, HTTP and JetStream."""

import asyncio
import json
import shutil

import pytest
from nats.js import api

from jetstream_support import HOUR, becomes, cli, fill, numbers, stored, take
from nats_support import curl
from nodes import PATIENCE

GAP = "gap"
EVENTS = ("-H", "Accept: text/event-stream")


def shown(rows):
    return [GAP if row.get("event") == "lagged" else row.get("seq", row.get("revision")) for row in rows]


def over_http(node, path, start):
    return shown(map(json.loads, curl(node, f"{path}&from={start}").body.splitlines()))


async def over_nats(js, subject, start):
    """Asks as a client does that replaces its ordered consumer."""
    config = None if start == "first" else api.ConsumerConfig(deliver_policy="by_start_sequence", opt_start_seq=start)
    subscription = await js.subscribe(subject, ordered_consumer=True, config=config)
    seen = []
    while True:
        message = await subscription.next_msg(PATIENCE)
        seen += [GAP] * ("Sinew-Gap" in (message.headers or {})) + numbers([message])
        if not message.metadata.num_pending:
            return seen


async def assert_all_read(node, js, topic, start, expected):
    assert shown(await cli(node, "sub", topic, "--no-follow", "--stale", "--from", start)) == expected
    assert over_http(node, f"/sub/{topic}?follow=false", start) == expected
    assert await over_nats(js, topic, start) == expected


def last_id(node, path):
    lines = curl(node, path, *EVENTS).body.decode().splitlines()
    return [line[4:] for line in lines if line.startswith("id: ")][-1]


@pytest.mark.parametrize("cause", ["count", "keep-last", "purge", "ttl"])
async def test_only_a_reader_that_resumes_before_a_removal_is_told(mesh, js, name, cause):
    limits = {"count": {"max_msgs": 1}, "keep-last": {"max_msgs_per_subject": 1}}
    await fill(js, name, "b", allow_msg_ttl=True, **limits.get(cause, {}))
    await js.publish(f"{name}.a", headers={"Nats-TTL": "1s"} if cause == "ttl" else None)
    await js.publish(f"{name}.a")
    if cause == "purge":
        await js.delete_msg(name, 2)
    await becomes(lambda: stored(js, name), 1 if cause == "count" else 2)

    for start, expected in (2, [GAP, 3]), (3, [3]), ("first", [3]):
        await assert_all_read(mesh[0], js, f"{name}.a", start, expected)
        assert ("lagged" in curl(mesh[0], f"/streams/{name}/messages?from={start}").json()) == (GAP in expected)


async def test_a_reader_moves_past_other_topics(mesh, js, name):
    await fill(js, name, "abbbabb", max_msgs_per_subject=2)
    await assert_all_read(mesh[0], js, f"{name}.a", 2, [5])
    assert last_id(mesh[0], f"/sub/{name}.a?from=first&follow=false") == "7"


async def test_a_watch_misses_no_replaced_value_but_a_deletion(mesh, js, name):
    bucket = await js.create_key_value(bucket=name)
    for key in "abcc":
        await bucket.put(key, b"x")
    await bucket.delete("b")
    assert over_http(mesh[0], f"/watch/{name}/**?count=2", 3) == await over_nats(js, f"$KV.{name}.>", 3) == [4, 5]

    await js.purge_stream(f"KV_{name}", subject=f"$KV.{name}.b")
    assert over_http(mesh[0], f"/watch/{name}/**?count=1", 3) == await over_nats(js, f"$KV.{name}.>", 3) == [GAP, 4]


async def test_a_position_beyond_the_end_is_noticed(mesh, js, name):
    await fill(js, name, "aa")
    assert [curl(mesh[0], f"/sub/{name}.a?follow=false&from={start}").status for start in (3, 4)] == [200, 409]
    assert b"ends at 2" in mesh[0].sinew("sub", f"{name}.a", "--from=4", check=False).stderr
    assert await over_nats(js, f"{name}.a", 4) == [GAP, 1, 2]


async def test_a_restore_is_noticed(nodes, jetstream):
    replay = "/sub/s.a?from=first&follow=false"
    node = nodes.node()
    js = await jetstream(node)
    await fill(js, "s", "a")
    await (await js.create_key_value(bucket="b")).put("key", b"good")
    node.sinew("store", "backup", nodes.home / "backup")
    await js.publish("s.a")
    before = last_id(node, replay)

    shutil.copytree(nodes.home / "backup", nodes.home / "node1")
    node = nodes.node()
    await cli(node, "store", "recover", "--force")
    [entry] = await cli(node, "kv", "get", "b/key")
    seq = curl(node, "/pub/s.a?level=durable", "-d", "x").json()["seq"]
    js = await jetstream(node)

    ids = before, last_id(node, replay)
    assert [curl(node, replay, "-H", f"Last-Event-ID: {one}").status for one in ids] == [409, 200]
    assert await over_nats(js, "$KV.b.>", 3) == [GAP, entry["revision"]]
    assert curl(node, "/sub/s.a?follow=false&from=3").status == 409
    assert b"was restored" in node.sinew("sub", "s.a", "--from=3", check=False).stderr
    assert await over_nats(js, "s.a", 3) == [GAP, seq]
    assert b'"missed":1}' in curl(node, "/sub/s.a?follow=false&from=2").body
    await assert_all_read(node, js, "s.a", seq, [seq])


async def test_a_consumer_without_acknowledgements_outlives_its_node(nodes, jetstream):
    first, second = nodes.mesh(2)
    js = await jetstream(first)
    await fill(js, "s", "aa")
    other = await jetstream(second)
    await other.add_consumer("s", name="c", ack_policy="none", inactive_threshold=HOUR)
    assert numbers(await take(await other.pull_subscribe_bind("c", "s"), 1)) == [1]

    await asyncio.to_thread(second.kill)
    assert numbers(await take(await js.pull_subscribe_bind("c", "s"), 1)) == [2]
