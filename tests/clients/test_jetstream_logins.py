"""JetStream under an access list: the permissions are those of streams, and `$JS.` needs none."""

import asyncio
import json
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest
from nats.js.errors import APIError

from jetstream_support import HOUR, Connect, JetStream, becomes, fill, finish, numbers, puller, refused, request, stored, take
from nats_support import curl, flush
from nodes import PATIENCE, Node, Nodes, sinew


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """A node that enforces an access list. The realm's key names its address, so its port is fixed."""
    with Nodes(tmp_path_factory.mktemp("realm")) as nodes:
        sinew(nodes.home, "realm", "new", "plant", "--at", "127.0.0.1:4463", "--dir", nodes.home / "realm")
        yield nodes.node(f"--set=join_file={nodes.home}/realm/join", listen=("quic://127.0.0.1:4463", "nats", "http"))


def token(node: Node, *permissions: str) -> str:
    granted = sinew(node.home, "grant", "c" + uuid.uuid4().hex[:8], "--secret", *permissions, "--json", "--yes")
    return json.loads(granted.stdout)["token"]


def identity(node: Node, name: str, *permissions: str) -> tuple[str, ...]:
    """The flags with which a command runs as a new client with these permissions."""
    sinew(node.home, "grant", name, *permissions, "--yes", cwd=node.home)
    return "--identity", f"{node.home}/{name}.id"


@pytest.fixture
def login(node: Node, connect: Connect) -> Connect:
    """Connects nats-py as a new client with these permissions."""

    async def connected(*permissions: str) -> object:
        return await connect(node, token=token(node, *permissions))

    return connected


async def allowed(login: Connect, *permissions: str) -> JetStream:
    return (await login(*permissions)).jetstream(timeout=PATIENCE)


async def owner(login: Connect, name: str, topics: str) -> JetStream:
    return await allowed(login, "--manage", name, "--publish", topics, "--subscribe", topics)


async def test_each_operation_needs_its_permission(login: Connect, name: str) -> None:
    admin = await owner(login, name, f"{name}.>")
    await fill(admin, name, "ab")
    await puller(admin, name)
    writer, reader = await allowed(login, "--publish", f"{name}.a"), await allowed(login, "--subscribe", f"{name}.>")
    assert (await writer.publish(f"{name}.a")).seq == 3
    assert (await reader.get_msg(name, 1)).data == b"1"
    assert await finish(await take(await puller(reader, name, "own"), 3)) == [1, 2, 3]
    blind = await allowed(login, "--manage", f"{name}-2")
    for attempt in (
        lambda: writer.publish(f"{name}.b"),
        lambda: writer.add_consumer(name, durable_name="spy"),
        lambda: reader.publish(f"{name}.a"),
        lambda: reader.add_stream(name=f"{name}-2"),
        lambda: reader.update_stream(name=name, subjects=[f"{name}.>"], max_msgs=1),
        lambda: reader.purge_stream(name),
        lambda: reader.delete_msg(name, 1),
        lambda: reader.delete_consumer(name, "worker"),
        lambda: reader.delete_stream(name),
        lambda: blind.add_stream(name=f"{name}-2", subjects=[f"{name}-2.>"]),
    ):
        with refused(10003, code=403):
            await attempt()
    with pytest.raises(APIError):
        await writer.get_msg(name, 1)
    assert await stored(admin, name) == 3
    assert {consumer.name for consumer in await admin.consumers_info(name)} == {"worker", "own"}


async def test_a_consumer_serves_only_those_who_may_read_its_topics(login: Connect, name: str) -> None:
    admin = await owner(login, name, f"{name}.>")
    await fill(admin, name, "ab")
    pull = await puller(admin, name)
    [held] = await take(pull, 1)
    outsider = await login("--subscribe", f"{name}.>", "--deny", f"subscribe={name}.b")
    reply = await outsider.request(f"$JS.API.CONSUMER.MSG.NEXT.{name}.worker", b'{"batch":1,"no_wait":true}', PATIENCE, old_style=True)
    assert not reply.reply and reply.data != b"2"
    await outsider.publish(held.reply, b"+ACK")
    await flush(outsider)
    # A request waits for the earlier writes of its connection.
    with refused(10003, code=403):
        await outsider.jetstream(timeout=PATIENCE).add_consumer(name, durable_name="spy")
    assert (await pull.consumer_info()).num_ack_pending == 1
    assert numbers(await take(pull, 1)) == [2]


async def test_a_reader_may_remove_an_ephemeral_consumer(login: Connect, name: str) -> None:
    await fill(await owner(login, name, f"{name}.>"), name)
    reader = await allowed(login, "--subscribe", f"{name}.>")
    for policy in ("none", "explicit"):
        consumer = await reader.add_consumer(name, ack_policy=policy, inactive_threshold=HOUR)
        assert await reader.delete_consumer(name, consumer.name)


async def test_publish_permits_purging_one_topic_where_rollups_are_allowed(login: Connect, name: str) -> None:
    admin = await owner(login, name, f"{name}.>")
    await fill(admin, name, "aabb", allow_rollup_hdrs=True)
    writer = await allowed(login, "--publish", f"{name}.a")
    await writer.publish(f"{name}.a", headers={"Nats-Rollup": "sub"})
    assert await stored(admin, name) == 3
    await writer.purge_stream(name, subject=f"{name}.a")
    with refused(10003, code=403):
        await writer.purge_stream(name, subject=f"{name}.b")
    with refused(10003, code=403):
        await writer.publish(f"{name}.a", headers={"Nats-Rollup": "all"})
    anywhere = await allowed(login, "--publish", f"{name}.>")
    with refused(10003, code=403):
        await anywhere.publish(f"{name}.*", headers={"Nats-Rollup": "sub"})
    assert await stored(admin, name) == 2


async def test_a_deny_hides_keys_and_their_count(login: Connect, name: str) -> None:
    bucket = await (await owner(login, name, f"$kv.{name}.>")).create_key_value(bucket=name)
    for key in ("open.1", "secret.1", "open.2", "secret.2"):
        await bucket.put(key, b"x")
    js = await allowed(login, "--subscribe", f"$kv.{name}.>", "--deny", f"subscribe=$kv.{name}.secret.>")
    limited = await js.key_value(name)
    assert await asyncio.wait_for(limited.keys(), PATIENCE) == ["open.1", "open.2"]
    watcher = await limited.watchall()
    assert [(await watcher.updates(PATIENCE)).delta for _ in range(2)] == [1, 0]
    assert await watcher.updates(PATIENCE) is None
    assert set((await js.stream_info(f"KV_{name}", subjects_filter=">")).state.subjects) == {f"$KV.{name}.open.1", f"$KV.{name}.open.2"}
    for attempt in (lambda: limited.get("secret.1"), lambda: js.get_msg(f"KV_{name}", 2)):
        with pytest.raises(APIError):
            await attempt()
    with refused(10003, code=403):
        await limited.put("open.1", b"y")
    await bucket.put("secret.3", b"x")
    await bucket.put("open.3", b"x")
    assert (await watcher.updates(PATIENCE)).key == "open.3"


async def test_a_change_that_can_drop_the_messages_of_a_consumer_needs_manage(login: Connect, name: str) -> None:
    admin = await owner(login, name, f"{name}.>")
    await fill(admin, name, "ab")
    reader = await allowed(login, "--subscribe", f"{name}.>", "--consume", f"{name}.*")
    changes = {"inactive_threshold": HOUR, "filter_subject": f"{name}.a", "max_deliver": 1, "deliver_subject": "elsewhere", "headers_only": True}
    for key, value in changes.items():
        settings = {"durable_name": key, "deliver_subject": f"to.{key}"}
        await admin.add_consumer(name, **settings)
        await reader.add_consumer(name, **settings, ack_wait=HOUR, description="harmless")
        with refused(10003, "needs the permission manage", 403):
            await reader.add_consumer(name, **settings | {key: value})
        await admin.add_consumer(name, **settings | {key: value})


async def test_only_the_workers_of_a_queue_may_lower_a_delivery_limit(node: Node, login: Connect, name: str) -> None:
    await fill(await owner(login, name, f"{name}.>"), name, "abcdef")
    rights = ("--subscribe", f"{name}.>", "--subscribe", "$queue.>")
    post = ("-X", "POST", "--oauth2-bearer", token(node, *rights))
    assert [curl(node, f"/take/{name}?consumer=web&max-deliveries={limit}", *post).status for limit in (5, 6, 1)] == [200, 200, 403]

    command = ("sub", f"{name}.>", "--consumer", "cli", "--count", 1, *identity(node, name, *rights))
    assert [sinew(node.home, *command, "--max-deliveries", limit, check=False).returncode for limit in (5, 5, 1)] == [0, 0, 6]

    curl(node, f"/push/{name}-jobs", "-d", "job", "--oauth2-bearer", token(node, "--everything"))
    assert curl(node, f"/take/{name}-jobs?max-deliveries=1", *post).status == 200


async def test_a_deny_holds_under_the_names_that_nats_has_for_a_bucket(node: Node, login: Connect, name: str, tmp_path: Path) -> None:
    bucket = await (await owner(login, name, f"$KV.{name}.>")).create_key_value(bucket=name)
    for key in ("open", "secret"):
        await bucket.put(key, b"x")
    rights = ("--everything", "--deny", f"subscribe=$KV.{name}.secret", "--deny", f"manage=KV_{name}")
    secret = token(node, *rights)

    def check() -> None:
        for key, status, code in (("open", 200, 0), ("secret", 403, 6)):
            assert curl(node, f"/kv/{name}/{key}", "--oauth2-bearer", secret).status == status
            assert sinew(node.home, "acl", "check", secret.split(".")[0], "subscribe", f"$KV.{name}.{key}", check=False).returncode == code

    check()
    with refused(10003, code=403):
        await (await allowed(login, *rights)).delete_key_value(name)

    # As an earlier release has signed it.
    text = sinew(node.home, "acl").stdout.decode()
    assert f"$kv.{name}.secret" in text
    (tmp_path / "list").write_text(text.replace(f"$kv.{name}.secret", f"$KV.{name}.secret"))
    sinew(node.home, "acl", "apply", tmp_path / "list", "--yes")
    check()


async def test_a_deny_for_the_subjects_of_jetstream_holds_for_every_protocol(node: Node, login: Connect, name: str) -> None:
    admin = await owner(login, name, f"{name}.>")
    await fill(admin, name, "ab")
    pull = await puller(admin, name)
    rights = ("--everything", "--deny", "publish=$JS.>")

    client = await login(*rights)
    for subject in (f"API.STREAM.MSG.GET.{name}", f"API.CONSUMER.MSG.NEXT.{name}.worker", f"ACK.{name}.worker.1.1.1.1.1"):
        await client.publish(f"$JS.{subject}", reply=client.new_inbox())
        assert "permissions violation" in str(await asyncio.wait_for(client.errors.get(), PATIENCE))
    assert (await client.jetstream(timeout=PATIENCE).publish(f"{name}.c")).seq == 3

    bearer = ("--oauth2-bearer", token(node, *rights))
    for method, path in (("GET", f"/streams/{name}/messages"), ("POST", f"/take/{name}?consumer=worker"), ("DELETE", f"/streams/{name}")):
        assert curl(node, path, "-X", method, *bearer).status == 403, path

    command = ("sub", f"{name}.>", "--count", 1, *identity(node, name, *rights))
    for flags in (("--from", "first"), ("--consumer", "worker")):
        assert sinew(node.home, *command, *flags, check=False).returncode == 6
    assert numbers(await take(pull, 3)) == [1, 2, 3]

    bearer = ("--oauth2-bearer", token(node, "--everything", "--deny", "publish=$JS.API.STREAM.MSG.GET.other"))
    assert curl(node, f"/streams/{name}/messages", *bearer).status == 200


async def test_everything_includes_objects_and_advisories(login: Connect, name: str) -> None:
    client = await login("--everything")
    await client.subscribe("$JS.EVENT.ADVISORY.>")
    store = await client.jetstream(timeout=PATIENCE).create_object_store(name)
    await store.put("a", b"1")
    assert (await store.get("a")).data == b"1" and client.errors.empty()


async def test_a_source_needs_to_read_its_origin_and_to_publish_its_result(login: Connect, name: str) -> None:
    async def declare(*permissions: str) -> int | None:
        source = {"name": name, "subject_transforms": [{"src": ">", "dest": "out.>"}]}
        reply = await request(await login("--manage", copy, *permissions), f"STREAM.CREATE.{copy}", {"name": copy, "sources": [source]})
        return reply.get("error", {}).get("code")

    async def is_stopped() -> bool:
        return "permissions" in str((await request(admin._nc, f"STREAM.INFO.{copy}"))["sources"])

    copy = f"{name}-copy"
    admin = await owner(login, "*", ">")
    await fill(admin, name, "ab")
    reads = ("--manage", name, "--subscribe", f"{name}.>")
    writes = ("--publish", f"out.{name}.>")
    assert await declare(*writes, "--subscribe", f"{name}.>") == 403
    assert await declare(*reads) == await declare(*writes, "--manage", name) == await declare(*writes, "--manage", name, "--subscribe", f"{name}.a") == 403
    for deny in (f"subscribe={name}.b", f"publish=out.{name}.b", f"publish=$JS.API.STREAM.MSG.GET.{name}"):
        assert await declare(*reads, *writes, "--deny", deny) == 403
    assert await declare(*reads, *writes) is None
    reader = await allowed(login, "--subscribe", f"out.{name}.>")
    assert await finish(await take(await puller(reader, copy), 2)) == [1, 2]
    paused = await request(reader._nc, f"CONSUMER.PAUSE.{copy}.worker", {"pause_until": "2100-01-01T00:00:00Z"})
    assert paused["error"]["code"] == 403

    await admin.update_stream(name=name, subjects=[f"{name}.>", f"{name}-secret"])
    await admin.publish(f"{name}-secret")
    await becomes(is_stopped, True)
    assert await stored(admin, copy) == 2
    await admin.update_stream((await admin.stream_info(copy)).config)
    await becomes(lambda: stored(admin, copy), 3)

    renaming = {"name": f"{name}-own", "subject_transform": {"dest": "out.>"}}
    client = (await owner(login, f"{name}-own", f"{name}-own"))._nc
    assert (await request(client, f"STREAM.CREATE.{name}-own", renaming))["error"]["code"] == 403


async def test_a_deny_holds_for_a_subject_whose_dollar_is_escaped(login: Connect) -> None:
    free = await login("--publish", ">", "--subscribe", ">")
    held = await login("--publish", ">", "--subscribe", ">", "--deny", "subscribe=$in.>", "--deny", "publish=$out.>")
    for sender, receiver, denied in ((free, held, "$in.a"), (held, free, "$out.a")):
        messages = await receiver.subscribe("*.a")
        await flush(receiver)
        await sender.publish(denied)
        await sender.publish("$open.a")
        assert (await messages.next_msg(PATIENCE)).subject == "$open.a"
