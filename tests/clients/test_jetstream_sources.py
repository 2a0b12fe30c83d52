"""Mirrors, sources, subject transforms, pauses and batched gets."""

import asyncio
import json
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from nats.js import api
from nats.js.errors import NoStreamResponseError

from jetstream_support import Connect, JetStream, Mesh, becomes, cli, fill, finish, has_nothing, puller, refused, request, stored, take
from nodes import PATIENCE, Nodes
from store_support import wait_for_voters


def source(origin: str, src: str = "", dest: str = "") -> api.StreamSource:
    return api.StreamSource(name=origin, subject_transforms=[api.SubjectTransform(src, dest)] if src else None)


async def problem(js: JetStream, stream: str) -> str:
    [state] = (await request(js._nc, f"STREAM.INFO.{stream}"))["sources"]
    return str(state.get("error", {}).get("description", ""))


async def get_batch(js: JetStream, stream: str, **asked: Any) -> tuple[list[int], dict[str, str]]:
    """The numbers of the messages, and the headers of the status after them."""
    replies = await js._nc.subscribe(js._nc.new_inbox())
    await js._nc.publish(f"$JS.API.DIRECT.GET.{stream}", json.dumps(asked).encode(), reply=replies.subject)
    seqs: list[int] = []
    while "Status" not in (headers := (await replies.next_msg(PATIENCE)).headers or {}):
        assert int(headers["Nats-Last-Sequence"]) == (seqs[-1] if seqs else 0)
        seqs.append(int(headers["Nats-Sequence"]))
    return seqs, headers


async def test_a_work_queue_merges_and_renames_its_sources(mesh: Mesh, jetstream: Connect, name: str) -> None:
    """As wasmCloud's wadm declares it."""
    js = await jetstream(mesh[1])
    origins = [f"{name}-a", f"{name}-b"]
    for origin in origins:
        await js.add_stream(name=origin, subjects=[f"{origin}.evt.*.>"])
    await js.publish(f"{name}-a.evt.x.started", headers={"Trace": "t"}, stream=origins[0])
    dest = name + ".evt.{{wildcard(1)}}.>"
    info = await js.add_stream(name=name, retention="workqueue", sources=[source(it, f"{it}.evt.*.>", dest) for it in origins])
    assert not info.config.subjects and [state.name for state in info.sources] == origins

    pull = await puller(js, name, filter_subject=f"{name}.evt.x.>")
    [first] = await take(pull, 1)
    assert first.subject == f"{name}.evt.x.started"
    assert first.headers == {"Trace": "t", "Nats-Stream-Source": f"{name}-a 1 {name}-a.evt.*.> {dest} {name}-a.evt.x.started"}
    await js.publish(f"{name}-b.evt.x.stopped")
    assert await finish([first, *await take(pull, 1)]) == [1, 2]
    assert [await stored(js, stream) for stream in (name, *origins)] == [0, 1, 1]
    with pytest.raises(NoStreamResponseError):
        await js.publish(f"{name}.evt.x.forged")


async def test_a_mirror_keeps_numbers_and_times_and_follows_its_origin(js: JetStream, mesh: Mesh, name: str) -> None:
    copy = f"{name}-copy"
    await fill(js, name, "abab")
    await js.delete_msg(name, 3)
    await js.add_stream(name=copy, allow_direct=True, mirror=api.StreamSource(name=name, opt_start_seq=2))
    pull = await puller(js, copy)
    assert await finish(await take(pull, 2)) == [2, 4]
    original, copied = [await request(js._nc, f"STREAM.MSG.GET.{stream}", {"seq": 4}) for stream in (name, copy)]
    assert copied == original
    assert (await js.get_msg(copy, 4, direct=True)).data == b"4"
    assert await js.find_stream_name_by_subject(f"{name}.a") == name
    await cli(mesh[1], "stream", "set", copy, "--keep-count", 100)

    waiting = asyncio.create_task(take(pull, 1))
    await js.update_stream(name=name, subjects=[f"{name}.>", f"{name}-more"])
    await js.publish(f"{name}-more")
    assert await finish(await waiting) == [5]
    await js.delete_stream(name)
    await fill(js, name, "a")
    assert await finish(await take(pull, 1)) == [6]


async def test_a_source_waits_for_its_origin_and_for_room_and_resumes(js: JetStream, name: str) -> None:
    copy = f"{name}-copy"
    settings: dict[str, Any] = {"name": copy, "retention": "workqueue", "max_msgs": 2, "discard": "new"}
    await js.add_stream(sources=[source(name)], **settings)
    pull = await puller(js, copy)
    assert "no stream" in await problem(js, copy)
    await fill(js, name, "aaaaa")
    await becomes(lambda: problem(js, copy), f"message 3: {copy} has no room for this message: it is limited by keep-count or keep-bytes")

    await js.update_stream(**settings)
    await js.update_stream(sources=[source(name)], **settings)
    for seq in range(1, 6):
        [message] = await take(pull, 1)
        assert await finish([message]) == [int(message.data)] == [seq]
    assert await problem(js, copy) == ""


async def test_a_bucket_gets_the_values_and_deletions_of_another(js: JetStream, mesh: Mesh, name: str) -> None:
    async def history(key: str) -> list[Any]:
        return [entry.operation or entry.value for entry in await copy.history(key)]

    origin = await js.create_key_value(bucket=name, history=5)
    copy = await js.create_key_value(bucket=f"{name}-copy", history=5)
    config = (await copy.status()).stream_info.config
    with refused(10052, "subject_transforms"):
        await js.update_stream(config, sources=[source(f"KV_{name}")])
    await js.update_stream(config, sources=[source(f"KV_{name}", f"$KV.{name}.>", f"$KV.{name}-copy.>")])
    for key in "abc":
        await origin.put(key, b"1")
    await becomes(lambda: stored(js, f"KV_{name}-copy"), 3)

    await origin.purge("a")
    await cli(mesh[1], "kv", "delete", f"{name}/b")
    await becomes(lambda: history("b"), [b"1", "DEL"])
    assert await history("a") == ["PURGE"]
    assert await copy.keys() == [entry["key"] for entry in await cli(mesh[1], "kv", "ls", f"{name}-copy")] == ["c"]


async def test_a_transform_gives_the_subjects_of_nats_server(js: JetStream, name: str) -> None:
    await js.add_stream(name=name, subjects=[f"{name}.>"])
    for dest, expected in {
        "$2.{{ Wildcard(1) }}": "x-y.abcde",
        "{{partition(1000,1,2)}}": "386",
        "{{splitFromLeft(1,2)}}.{{splitFromRight(1,2)}}": "ab.cde.abc.de",
        "{{sliceFromLeft(1,2)}}.{{sliceFromRight(1,2)}}": "ab.cd.e.a.bc.de",
        "{{left(1,2)}}.{{right(1,2)}}.{{left(1,9)}}.{{split(2,-)}}": "ab.de.abcde.x.y",
    }.items():
        await js.update_stream(name=name, subjects=[f"{name}.>"], subject_transform=api.SubjectTransform(f"{name}.*.*", dest))
        ack = await js.publish(f"{name}.abcde.x-y")
        assert (await js.get_msg(name, ack.seq)).subject == expected

    with refused(10071):
        await js.publish(f"{name}.abcde.x-y", headers={"Nats-Expected-Last-Subject-Sequence": "0"})
    assert (await js.get_msg(name, (await js.publish(f"{name}.other")).seq)).subject == f"{name}.other"


async def test_what_cannot_be_copied_is_refused(js: JetStream, name: str) -> None:
    await fill(js, f"{name}-jobs", retention="workqueue")
    await js.add_stream(name=f"{name}-copy", mirror=source(name))
    for err_code, word, settings in (
        (10052, "cycle", {"sources": [{"name": f"{name}-copy"}]}),
        (10052, "workqueue", {"mirror": {"name": f"{name}-jobs"}}),
        (10052, "reserved", {"subject_transform": {"dest": "$SYS.>"}}),
        (10003, "256", {"sources": [{"name": f"{name}-{number}"} for number in range(257)]}),
        (10034, "subjects", {"mirror": {"name": "other"}, "subjects": [name]}),
        (10140, "duplicate", {"sources": [{"name": "other"}] * 2}),
        (10156, "$2", {"subject_transform": {"src": "*", "dest": "$2"}}),
        (10156, "random", {"subject_transform": {"src": "*", "dest": "{{random(3)}}"}}),
    ):
        error = (await request(js._nc, f"STREAM.CREATE.{name}", {"name": name, **settings}))["error"]
        assert error["err_code"] == err_code and word in error["description"], error


async def test_an_origin_keeps_its_retention(js: JetStream, name: str) -> None:
    await js.add_stream(name=f"{name}-copy", mirror=source(name))
    with refused(10052, f"origin of {name}-copy"):
        await fill(js, name, retention="workqueue")

    await fill(js, name, "a")
    with refused(10052, f"origin of {name}-copy"):
        await js.update_stream(name=name, subjects=[f"{name}.>"], retention="interest")


async def test_a_removed_copy_comes_back_from_a_backup_and_goes_on(nodes: Nodes, jetstream: Connect) -> None:
    node = nodes.node()
    js = await jetstream(node)
    await fill(js, "orders", "ab")
    await js.add_stream(name="work", sources=[source("orders", "orders.*", "work.$1")])
    await js.add_stream(name="archive", mirror=source("orders"))
    await becomes(lambda: stored(js, "work"), 2)
    await becomes(lambda: stored(js, "archive"), 2)
    await js.delete_msg("orders", 1)
    node.sinew("store", "backup", nodes.home / "backup", "--data-dir", nodes.home / "node0")

    for removed in ("work", "archive"), ("work", "archive", "orders"):
        for name in removed:
            await js.delete_stream(name)
        for _ in range(2):
            node.sinew("stream", "import", nodes.home / "backup")

        await js.publish("orders.c")
        for name, start in ("work", "work"), ("archive", "orders"):
            assert [message.subject for message in await take(await puller(js, name), 3)] == [f"{start}.{topic}" for topic in "abc"]


async def test_each_message_is_copied_once_through_crashes_of_the_leader(nodes: Nodes, jetstream: Connect) -> None:
    async def roles() -> dict[str, str]:
        [store] = await cli(mesh[0], "store", check=False)
        return {replica["node"]: replica["role"] for replica in store["replicas"]}

    async def is_whole() -> bool:
        return sorted((await roles()).values()) == ["follower", "follower", "leader"]

    mesh = nodes.mesh(3)
    js = await jetstream(mesh[0])
    await fill(js, "orders", num_replicas=3)
    await js.add_stream(name="mirror", mirror=source("orders"))
    await js.add_stream(name="all", sources=[source("mirror", ">", "all.>")])
    for first in (0, 300):
        await asyncio.to_thread(wait_for_voters, *mesh)
        await becomes(is_whole, True)
        known = await roles()
        leader, follower, _ = sorted(mesh, key=lambda node: known[node.ready["node"]] != "leader")
        js = await jetstream(follower)
        acks = [asyncio.create_task(js.publish(f"orders.{n % 7}", b"%5000d" % n)) for n in range(first, first + 300)]
        await acks[150]
        leader.kill()
        await asyncio.gather(asyncio.to_thread(leader.start, "--bootstrap", follower.ready["mesh"][0]), *acks)

    await js.publish("orders.end", b"600")
    assert [int(message.data) for message in await take(await puller(js, "all"), 601)] == list(range(601))


async def test_a_paused_consumer_goes_on_when_it_is_resumed_or_its_time_has_come(js: JetStream, name: str) -> None:
    async def pause(seconds: float) -> Any:
        until = (datetime.now(UTC) + timedelta(seconds=seconds)).isoformat()
        return await request(js._nc, f"CONSUMER.PAUSE.{name}.worker", {"pause_until": until})

    await fill(js, name, "aa")
    pull = await puller(js, name)
    assert (await pause(3600))["paused"]
    await puller(js, name, description="declared again")
    assert (await request(js._nc, f"CONSUMER.INFO.{name}.worker"))["pause_remaining"] > 0
    assert await has_nothing(js._nc, name)

    assert not (await request(js._nc, f"CONSUMER.PAUSE.{name}.worker"))["paused"]
    assert await finish(await take(pull, 1)) == [1]
    await pause(0.3)
    assert await finish(await take(pull, 1)) == [2]


async def test_a_direct_get_returns_batches(js: JetStream, name: str) -> None:
    await fill(js, name, "ababc", allow_direct=True)
    await js.delete_msg(name, 2)
    cases: list[tuple[dict[str, Any], list[int], str, str | None]] = [
        ({"seq": 1, "batch": 2}, [1, 3], "204", "2"),
        ({"next_by_subj": f"{name}.a", "batch": 9}, [1, 3], "204", "0"),
        ({"start_time": "2000-01-01T00:00:00Z", "batch": 9, "max_bytes": 1}, [1], "204", "3"),
        ({"seq": 6, "batch": 9}, [], "404", None),
        ({"multi_last": [f"{name}.*"]}, [3, 4, 5], "204", "0"),
        ({"multi_last": [f"{name}.a", f"{name}.c"], "up_to_seq": 2}, [1], "204", "0"),
        ({"multi_last": ["other"]}, [], "404", None),
        ({"last_by_subj": f"{name}.a", "batch": 2}, [], "408", None),
    ]
    for asked, *expected in cases:
        seqs, end = await get_batch(js, name, **asked)
        assert [seqs, end["Status"], end.get("Nats-Num-Pending")] == expected, asked

    await asyncio.gather(*(js.publish(f"{name}.{number}", bytes(3000)) for number in range(1100)))
    assert (await get_batch(js, name, seq=6, batch=2000))[0] == list(range(6, 1106))
    assert (await get_batch(js, name, multi_last=[">"]))[1]["Status"] == "413"
