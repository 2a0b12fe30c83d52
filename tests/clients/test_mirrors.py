"""What mirrors and sources keep, how they take over, and what they say of themselves."""

import json
import urllib.request

from nats.js import api

from jetstream_support import HOUR, becomes, cli, fill, puller, refused, request, stored, take
from nats_support import curl
from nodes import PATIENCE, sinew, wait_until
from store_support import wait_for_finding

SECOND = 10**9


async def declare(js, name, verb="CREATE", **settings):
    info = await request(js._nc, f"STREAM.{verb}.{name}", {"name": name, **settings})
    assert "error" not in info, info
    return info


async def states(js, name):
    info = await request(js._nc, f"STREAM.INFO.{name}")
    return info.get("sources") or [info["mirror"]]


async def caught_up(js, name):
    async def lag():
        return sum(state["lag"] for state in await states(js, name))

    await becomes(lag, 0)
    return await stored(js, name)


def warnings(node, stream):
    """Whether the command and HTTP say that a stream may be out of date."""
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"{node.url('http')}/streams/{stream}/messages", timeout=PATIENCE) as page:
        return {b"stale:" in node.sinew("stream", "export", stream, check=False).stderr, json.load(page).get("stale", False)}


async def test_the_mirror_of_a_bucket_takes_over(js, mesh, name):
    new = f"{name}-new"
    settings = {"max_msgs_per_subject": 1, "allow_direct": True, "duplicate_window": HOUR * SECOND}
    origin = await js.create_key_value(bucket=name)
    await js.publish(f"$KV.{name}.a", b"1", headers={"Nats-Msg-Id": "first"})
    await origin.delete("gone")
    transform = {"src": f"$KV.{name}.>", "dest": f"$KV.{new}.>"}
    await declare(js, f"KV_{new}", mirror={"name": f"KV_{name}", "subject_transforms": [transform]}, **settings)
    pull = await puller(js, f"KV_{new}")
    await take(pull, 2)

    await declare(js, f"KV_{new}", "UPDATE", subjects=[f"$KV.{new}.>"], **settings)
    assert (await js.publish(f"$KV.{new}.a", b"1", headers={"Nats-Msg-Id": "first"})).duplicate
    await origin.put("late", b"0")
    bucket = await js.key_value(new)
    assert await bucket.update("a", b"2", last=1) == 3
    await cli(mesh[1], "kv", "put", f"{new}/b", "3")
    assert [message.data for message in await take(pull, 2)] == [b"2", b"3"]
    assert await bucket.keys() == [entry["key"] for entry in await cli(mesh[1], "kv", "ls", new)] == ["a", "b"]


async def test_a_mirror_with_the_keys_of_another_bucket_does_not_become_one(js, name):
    await (await js.create_key_value(bucket=name)).put("a", b"1")
    await declare(js, f"KV_{name}-new", mirror={"name": f"KV_{name}"})
    await caught_up(js, f"KV_{name}-new")
    with refused(10052, "subject_transforms"):
        await js.update_stream(name=f"KV_{name}-new", subjects=[f"$KV.{name}-new.>"])


async def test_the_command_says_how_to_read_a_mirror(js, mesh, name):
    await js.add_stream(name=name, subjects=[f"{name}.>"])
    await declare(js, f"{name}-copy", mirror={"name": name})

    for stream, advice in (name, f"whose topics are '{name}.>'"), (f"{name}-copy", f"sinew stream export {name}-copy"):
        said = mesh[0].sinew("sub", stream, "--from", "first", check=False)
        assert said.returncode == 4 and advice in said.stderr.decode(), said


async def test_only_a_window_that_was_asked_for_applies_to_sources(js, name):
    origins = [f"{name}-east", f"{name}-west"]
    sources = [api.StreamSource(name=origin) for origin in origins]
    for origin in origins:
        await fill(js, origin)

    for copy, window in ("default", 0), ("chosen", HOUR), ("changed", 0):
        info = await js.add_stream(name=f"{name}-{copy}", sources=sources, duplicate_window=window)
        await js.add_stream(info.config)
        await js.update_stream(info.config, description="with the window that was shown")
    await js.update_stream(info.config, duplicate_window=HOUR)

    for origin in origins:
        for headers in {"Nats-Msg-Id": "1"}, None, {"Nats-Msg-Id": "2"}:
            await js.publish(f"{origin}.event", headers=headers)
    assert [await caught_up(js, f"{name}-{copy}") for copy in ("default", "chosen", "changed")] == [6, 4, 4]


async def test_an_expiry_is_copied_as_one(js, name):
    origin = {"name": f"KV_{name}"}
    await declare(js, f"KV_{name}", subjects=[f"$KV.{name}.>"], max_msgs_per_subject=1, subject_delete_marker_ttl=HOUR * SECOND)
    await js.publish(f"$KV.{name}.a", b"1", headers={"Nats-TTL": "1s"})
    [marker] = await take(await puller(js, f"KV_{name}", deliver_policy="by_start_sequence", opt_start_seq=2), 1)
    assert marker.headers["Nats-Marker-Reason"] == "MaxAge"

    for way, value in ("mirror", origin), ("sources", [origin]):
        for expires in False, True:
            await declare(js, f"{name}-{way}-{expires}", allow_msg_ttl=expires, **{way: value})
            [copied] = await take(await puller(js, f"{name}-{way}-{expires}"), 1)
            assert marker.headers.items() <= copied.headers.items()


async def test_an_interest_stream_waits_for_its_first_consumer(js, name):
    await fill(js, name, "abc")
    info = await declare(js, f"{name}-copy", sources=[{"name": name}], retention="interest")
    assert "first consumer" in info["sources"][0]["error"]["description"]
    assert [message.data for message in await take(await puller(js, f"{name}-copy"), 3)] == [b"1", b"2", b"3"]


async def test_a_copy_has_what_its_origin_would_no_longer_take(nodes, jetstream):
    node = nodes.node("--set=limits.max_message_bytes=16MiB")
    js = await jetstream(node)
    await fill(js, "old")
    await js.publish("old.large", bytes(16 << 20))
    await js.update_stream(name="old", subjects=["new.>"])
    await js.publish("new.small", b"1")

    for way, value in ("mirror", {"name": "old"}), ("sources", [{"name": "old"}]):
        await declare(js, way, **{way: value})
        copied = await take(await puller(js, way), 2)
        assert [(message.subject, len(message.data)) for message in copied] == [("old.large", 16 << 20), ("new.small", 1)]


async def test_a_mirror_and_its_own_mirror_say_that_the_origin_is_lost(js, mesh, name):
    copies = [f"{name}-first", f"{name}-second"]
    await fill(js, name, "a")
    for origin, copy in zip([name, copies[0]], copies, strict=True):
        await declare(js, copy, mirror={"name": origin})
        await caught_up(js, copy)

    await js.delete_stream(name)
    for copy in copies:
        wait_until(lambda copy=copy: warnings(mesh[1], copy) == {True}, "the readers are warned")
        assert [mesh[1].sinew("stream", "export", copy, *flag, check=False).returncode for flag in ([], ["--stale"])] == [3, 0]
        [state] = await states(js, copy)
        assert state["active"] > 1 and name in state["error"]["description"]

    await fill(js, name)
    wait_until(lambda: warnings(mesh[1], copies[1]) == {False}, "the warning ends")


async def test_the_operator_is_warned_of_a_mirror_only_once_its_origin_is_lost(nodes, jetstream):
    node = nodes.node()
    js = await jetstream(node)
    await fill(js, "orders", "a")
    await declare(js, "archive", mirror={"name": "orders"})
    await caught_up(js, "archive")
    backup = nodes.home / "backup"
    node.sinew("store", "backup", backup)
    assert b"for new ones" not in node.sinew("stream", "import", backup, "orders").stderr

    await js.delete_stream("orders")
    wait_for_finding(node, "warning", "the copy archive is stalled")
    assert b"for new ones" in node.sinew("stream", "import", backup, "orders").stderr
    wait_until(lambda: 'sinew_stream_source_stalled{stream="archive"} 0' in node.admin("/metrics"), "the warning ends")


async def test_the_copy_of_a_leaf_says_that_its_origin_is_lost(nodes, jetstream):
    hub = nodes.node(listen=())
    hub.sinew("kv", "put", "config/mode", "on")
    sinew(nodes.home, "key", "new", "--identity", nodes.home / "leaf.id")
    leaf = nodes.node("--uplink", nodes.home / "leaf.id", "--hub", hub.url("tls"), "--set=uplink.copies=kv config --from-hub")
    wait_until(lambda: leaf.sinew("kv", "get", "config/mode", check=False).stdout, "the key is copied")
    wait_until(lambda: warnings(leaf, "config") == {False}, "the copy is up to date")

    hub.kill()
    js = await jetstream(leaf)
    wait_until(lambda: b"stale:" in leaf.sinew("kv", "get", "config/mode").stderr, "a get warns")
    wait_until(lambda: b"stale:" in leaf.sinew("sub", "$kv.config.>", "--from=first", "--no-follow").stderr, "a replay warns")
    wait_until(lambda: warnings(leaf, "config") == {True}, "the readers are warned")
    for command in ("kv", "get", "config/mode"), ("kv", "ls", "config"), ("stream", "export", "config"):
        assert [row["stale"] for row in await cli(leaf, *command)] == [True]
    assert [curl(leaf, f"/kv/config/{key}").headers["Sinew-Stale"] for key in ("mode", "other")] == ["true", "true"]
    [state] = await states(js, "KV_config")
    assert state["active"] > 1 and state["error"]


async def test_single_messages_and_objects_of_a_stalled_mirror_are_partial(nodes, jetstream):
    node = nodes.node(listen=("nats",))
    js = await jetstream(node)
    node.sinew("object", "put", "files/app", input=b"old")
    renamed = [{"src": "$O.files.>", "dest": "$O.copy.>"}]
    await declare(js, "OBJ_copy", mirror={"name": "OBJ_files", "subject_transforms": renamed})
    await caught_up(js, "OBJ_copy")

    def codes(*flags):
        lines = "object get copy/app", "object get copy/new", "object ls copy", "stream get OBJ_copy", "stream get OBJ_copy 99"
        return [node.sinew(*line.split(), *flags, check=False).returncode for line in lines]

    assert codes() == [0, 4, 0, 0, 4]
    await js.delete_stream("OBJ_files")
    wait_for_finding(node, "warning", "the copy OBJ_copy is stalled")
    assert (codes(), codes("--stale")) == ([3] * 5, [0, 4, 0, 0, 4])
    assert json.loads(node.sinew("object", "ls", "copy", "--json", "--stale").stdout)["stale"]
