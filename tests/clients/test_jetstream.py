"""JetStream's streams with nats-py: publishing, management, gets, ordered reads and refusals. Also nats.js."""

import asyncio
import subprocess
from typing import Any

import nats
import pytest
from nats.js import api
from nats.js.errors import NoStreamResponseError, NotFoundError

from jetstream_support import Connect, JetStream, Mesh, cli, fill, numbers, refused, request, stored
from nats_support import settle, upper
from nodes import HERE, PATIENCE


async def test_a_publish_is_acknowledged_and_an_id_is_stored_once(js: JetStream, mesh: Mesh, jetstream: Connect, name: str) -> None:
    await fill(js, name)
    other = await jetstream(mesh[1])
    for seq, message_id in enumerate(("short", "x" * 300 + "a", "x" * 300 + "b"), 1):
        first, again = [await one.publish(f"{name}.a", b"x", headers={"Nats-Msg-Id": message_id}) for one in (js, other)]
        assert (first.stream, first.seq, bool(first.duplicate)) == (name, seq, False)
        assert (again.stream, again.seq, again.duplicate) == (name, seq, True)
    assert await stored(js, name) == 3
    with pytest.raises(NoStreamResponseError):
        await js.publish(f"not-{name}")


async def test_a_publish_is_stored_only_if_its_expectations_hold(js: JetStream, name: str) -> None:
    await fill(js, name, "aab")
    last, last_here = "Nats-Expected-Last-Sequence", "Nats-Expected-Last-Subject-Sequence"
    for header, wrong, actual in ((last, "2", 3), (last, "0", 3), (last_here, "3", 2), (last_here, "0", 2)):
        with refused(10071, f"wrong last sequence: {actual}"):
            await js.publish(f"{name}.a", headers={header: wrong})
    with refused(10060):
        await js.publish(f"{name}.a", stream="another")
    assert (await js.publish(f"{name}.a", stream=name, headers={last: "3"})).seq == 4
    assert (await js.publish(f"{name}.b", headers={last_here: "3"})).seq == 5
    assert (await js.publish(f"{name}.c", headers={last_here: "0"})).seq == 6


async def test_writes_and_requests_keep_the_order_of_their_connection(mesh: Mesh, connect: Connect, name: str) -> None:
    client = await connect(mesh[1])
    js = client.jetstream(timeout=PATIENCE)
    await fill(js, name)
    receipts = [await js.publish_async(f"{name}.{n % 7}", b"x") for n in range(500)]
    await client.publish(f"{name}.plain", b"x")
    assert await stored(js, name) == 501
    assert [ack.seq for ack in await asyncio.wait_for(asyncio.gather(*receipts), PATIENCE)] == list(range(1, 501))


async def test_a_stream_may_acknowledge_only_what_nobody_can_answer(mesh: Mesh, connect: Connect, name: str) -> None:
    await cli(mesh[0], "stream", "create", name, "--replies=if-unanswered")
    asker, responder = await connect(mesh[0]), await connect(mesh[1])
    js = asker.jetstream(timeout=PATIENCE)
    acks = [await js.publish(f"{name}.event", b"x", headers={"Nats-Msg-Id": "1"}) for _ in range(2)]
    assert [(ack.stream, ack.seq, bool(ack.duplicate)) for ack in acks] == [(name, 1, False), (name, 1, True)]

    await responder.subscribe(f"{name}.question", cb=upper)
    await settle(mesh[1], responder)
    replies = await asker.subscribe(asker.new_inbox())
    for count, word in enumerate((b"one", b"two", b"three"), 2):
        await asker.publish(f"{name}.question", word, reply=replies.subject)
        assert (await replies.next_msg(PATIENCE)).data == word.upper()
        # Once the request is stored, an acknowledgement would come before the next answer.
        assert len(await cli(mesh[0], "sub", f"{name}.>", "--from", "first", "--count", count)) == count
    assert replies.pending_msgs == 0


async def test_a_live_subscriber_does_not_silence_a_stream_of_the_api(js: JetStream, mesh: Mesh, connect: Connect, name: str) -> None:
    await fill(js, name)
    client = await connect(mesh[1])
    live = await client.subscribe(f"{name}.>")
    await settle(mesh[1], client)
    assert (await js.publish(f"{name}.a", b"x")).seq == 1
    assert (await live.next_msg(PATIENCE)).data == b"x"


async def test_a_stream_is_created_changed_listed_and_deleted(js: JetStream, name: str) -> None:
    config = api.StreamConfig(name=name, subjects=[f"{name}.a"], description="orders", metadata={"team": "a"}, max_msgs=3, max_age=3600)
    created = await js.add_stream(config)
    echo = created.config
    assert (echo.description, echo.metadata["team"], echo.max_msgs, echo.max_age) == ("orders", "a", 3, 3600)
    assert (echo.retention, echo.discard, echo.max_bytes, echo.num_replicas, echo.duplicate_window) == ("limits", "old", -1, 1, 120)
    assert (await js.add_stream(config)).config == echo
    with refused(10058, "stream name already in use with a different configuration"):
        await js.add_stream(config, max_msgs=4)
    with refused(10065):
        await js.add_stream(name=f"{name}-2", subjects=[f"{name}.*"])

    await js.update_stream(config, subjects=[f"{name}.a", f"{name}.b"])
    for topic in "aabab":
        await js.publish(f"{name}.{topic}")
    state = (await js.stream_info(name, subjects_filter=">")).state
    assert (state.messages, state.first_seq, state.last_seq, state.subjects) == (3, 3, 5, {f"{name}.a": 1, f"{name}.b": 2})
    assert await js.find_stream_name_by_subject(f"{name}.b") == name
    assert name in [info.config.name for info in await js.streams_info()]
    account = await js.account_info()
    assert account.streams >= 1 and account.api.level >= 1

    assert await js.delete_stream(name)
    with refused(10059, "stream not found"):
        await js.stream_info(name)
    with pytest.raises(NoStreamResponseError):
        await js.publish(f"{name}.a")


async def test_limits_and_flags_refuse_what_they_forbid(js: JetStream, name: str) -> None:
    await fill(js, name, "aa", max_msgs=2, discard="new", max_msg_size=100, deny_delete=True, deny_purge=True)
    with refused(10077, "maximum messages exceeded"):
        await js.publish(f"{name}.a")
    with refused(10054):
        await js.publish(f"{name}.a", bytes(101))
    with refused(10057):
        await js.delete_msg(name, 1)
    with refused(10110):
        await js.purge_stream(name)
    assert await stored(js, name) == 2


async def test_deletes_purges_and_rollups_remove_only_what_they_name(js: JetStream, name: str) -> None:
    async def remaining() -> list[int]:
        reader = await js.subscribe(f"{name}.>", ordered_consumer=True)
        return numbers([await reader.next_msg(PATIENCE) for _ in range(await stored(js, name))])

    await fill(js, name, "abababcc", allow_rollup_hdrs=True)
    await js.delete_msg(name, 4)
    await js.purge_stream(name, subject=f"{name}.a", keep=1)
    assert await remaining() == [2, 5, 6, 7, 8]
    await js.purge_stream(name, seq=5)
    await js.publish(f"{name}.c", headers={"Nats-Rollup": "sub"})
    assert await remaining() == [5, 6, 9]
    await js.purge_stream(name)
    assert (await js.publish(f"{name}.a")).seq == 10
    assert await remaining() == [10]


async def test_purging_a_key_with_a_wildcard_removes_the_keys_that_match(js: JetStream, name: str) -> None:
    bucket = await js.create_key_value(bucket=name, history=5)
    for key in ["a", "a.x", "a.x", "a.y", "a.y.z", "b.x"]:
        await bucket.put(key, b"1")
    await bucket.purge("a.*")
    assert sorted(await bucket.keys()) == ["a", "a.y.z", "b.x"]

    # The two purged keys each leave a deletion, from which watches learn of the purge.
    assert (await bucket.status()).values == 4 + 2


@pytest.mark.parametrize("direct", [False, True])
async def test_a_message_is_found_by_number_as_last_and_as_next(js: JetStream, name: str, direct: bool) -> None:
    await fill(js, name, "abab", allow_direct=True)
    await js.publish(f"{name}.c", b"\xff\0", headers={"Trace": "7"})
    message = await js.get_msg(name, 5, direct=direct)
    assert (message.subject, message.seq, message.data, message.headers["Trace"]) == (f"{name}.c", 5, b"\xff\0", "7")
    assert (await js.get_last_msg(name, f"{name}.a", direct=direct)).data == b"3"
    if direct:
        assert (await js.get_msg(name, 3, f"{name}.b", direct=True, next=True)).data == b"4"
    for missing in ({"seq": 6}, {"subject": f"{name}.d"}):
        with pytest.raises(NotFoundError) as caught:
            await js.get_msg(name, direct=direct, **missing)
        assert direct or (caught.value.err_code, caught.value.description) == (10037, "no message found")


@pytest.mark.parametrize(("start", "expected"), [
    ({"deliver_policy": "all"}, [1, 2, 3, 4, 5]),
    ({"deliver_policy": "last"}, [5]),
    ({"deliver_policy": "last_per_subject"}, [3, 5]),
    ({"deliver_policy": "by_start_sequence", "opt_start_seq": 4}, [4, 5]),
    ({"deliver_policy": "new"}, []),
])
async def test_an_ordered_read_starts_where_it_is_told_and_follows(js: JetStream, name: str, start: dict[str, Any], expected: list[int]) -> None:
    await fill(js, name, "ababb")
    reader = await js.subscribe(f"{name}.>", ordered_consumer=True, config=api.ConsumerConfig(**start))
    messages = [await reader.next_msg(PATIENCE) for _ in expected]
    assert numbers(messages) == expected
    assert [one.metadata.num_pending for one in messages] == list(reversed(range(len(expected))))
    await js.publish(f"{name}.c", b"new")
    new = await reader.next_msg(PATIENCE)
    assert (new.subject, new.data, new.metadata.sequence.consumer) == (f"{name}.c", b"new", len(expected) + 1)


def assert_names(reply: Any, err_code: int, field: str) -> None:
    error = reply.get("error", {})
    assert error.get("err_code") == err_code and field.lower() in error["description"].lower(), (field, reply)


async def test_a_refused_stream_setting_is_named(mesh: Mesh, connect: Connect, name: str) -> None:
    client = await connect(mesh[0])
    for err_code, field, value in (
        (10052, "mirror", {"name": "other", "external": {"api": "$JS.hub.API"}}),
        (10052, "sources", [{"name": "other", "consumer": {"name": "c"}}]),
        (10052, "republish", {"src": ">", "dest": "copy.>"}),
        (10052, "placement", {"tags": ["ssd"]}),
        (10052, "discard_new_per_subject", True),
        (10052, "allow_msg_counter", True),
        (10052, "subjects", ["$SYS.a"]),
        (10074, "num_replicas", 5),
        (10003, "subjects", ["long." * 400 + "a"]),
        (10025, "colour", "red"),
    ):
        reply = await request(client, f"STREAM.CREATE.{name}", {"name": name, field: value})
        assert_names(reply, err_code, {"subjects": "subject", "num_replicas": "replicas"}.get(field, field))
    zeros = {"mirror": None, "sources": [], "placement": None, "discard_new_per_subject": False, "allow_atomic": False}
    assert "error" not in await request(client, f"STREAM.CREATE.{name}", {"name": name, **zeros})
    assert_names(await request(client, f"STREAM.UPDATE.{name}", {"name": name, "republish": {"dest": "copy.>"}}), 10052, "republish")


async def test_a_refused_consumer_setting_is_named(js: JetStream, mesh: Mesh, connect: Connect, name: str) -> None:
    async def create(**settings: Any) -> Any:
        config = {"durable_name": "worker", "ack_policy": "explicit", **settings}
        return await request(client, f"CONSUMER.CREATE.{name}.worker", {"stream_name": name, "config": config})

    client = await connect(mesh[0])
    await fill(js, name)
    for err_code, field, value in (
        (10012, "priority_groups", ["a"]),
        (10012, "rate_limit_bps", 1000),
        (10012, "sample_freq", "50%"),
        (10012, "replay_policy", "original"),
        (10025, "colour", "red"),
    ):
        assert_names(await create(**{field: value}), err_code, field)
    assert await js.consumers_info(name) == []
    assert "error" not in await create(priority_groups=[], rate_limit_bps=0, sample_freq="", replay_policy="instant")


async def test_a_refused_operation_is_named(js: JetStream, mesh: Mesh, connect: Connect, name: str) -> None:
    client = await connect(mesh[0])
    await fill(js, name, "a")
    await js.add_consumer(name, durable_name="worker")
    for word, operation, body in (
        ("batch", f"STREAM.MSG.GET.{name}", {"seq": 1, "batch": 2}),
        ("snapshot", f"STREAM.SNAPSHOT.{name}", {"deliver_subject": "copy"}),
        ("restore", f"STREAM.RESTORE.{name}", {}),
        ("reset", f"CONSUMER.RESET.{name}.worker", {}),
        ("stepdown", f"STREAM.LEADER.STEPDOWN.{name}", {}),
        ("account", "ACCOUNT.PURGE.other", {}),
    ):
        assert_names(await request(client, operation, body), 10003, word)
    with refused(10003, "Nats-Expected-Last-Msg-Id"):
        await js.publish(f"{name}.a", headers={"Nats-Expected-Last-Msg-Id": "1"})
    assert await stored(js, name) == 1
    with pytest.raises(nats.errors.NoRespondersError):
        await client.request("$JS.hub.API.INFO", timeout=PATIENCE)


def test_nats_js_uses_streams_consumers_buckets_and_objects(mesh: Mesh, name: str) -> None:
    subprocess.run(["node", HERE / "jetstream.js", mesh[1].url("nats"), name], check=True, timeout=2 * PATIENCE)
