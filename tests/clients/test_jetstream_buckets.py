"""JetStream's key-value and object stores, with nats-py."""

import asyncio
import random
from typing import Any

import pytest
from nats.js import errors

from jetstream_support import HOUR, Connect, JetStream, Mesh, becomes, fill, stored, take
from nodes import PATIENCE


async def changes(watcher: Any, count: int) -> list[Any]:
    """The next updates. None marks the end of the current values."""
    entries = [await watcher.updates(PATIENCE) for _ in range(count)]
    return [entry and (entry.key, entry.operation or entry.value) for entry in entries]


@pytest.mark.parametrize("direct", [False, True])
async def test_keys_are_written_only_if_their_revision_holds(js: JetStream, mesh: Mesh, jetstream: Connect, name: str, direct: bool) -> None:
    bucket = await js.create_key_value(bucket=name, history=5, direct=direct)
    elsewhere = await (await jetstream(mesh[1])).key_value(name)
    assert await bucket.create("a.b/c=d", b"1") == 1
    assert await elsewhere.update("a.b/c=d", b"2", last=1) == 2
    with pytest.raises(errors.KeyWrongLastSequenceError):
        await bucket.create("a.b/c=d", b"x")
    with pytest.raises(errors.KeyWrongLastSequenceError):
        await bucket.update("a.b/c=d", b"x", last=1)
    assert [(await bucket.get("a.b/c=d", revision)).value for revision in (None, 1)] == [b"2", b"1"]
    await bucket.delete("a.b/c=d")
    with pytest.raises(errors.KeyNotFoundError):
        await elsewhere.get("a.b/c=d")
    # The delete marker is the key's last revision.
    with pytest.raises(errors.KeyWrongLastSequenceError):
        await bucket.update("a.b/c=d", b"x", last=0)
    assert await bucket.create("a.b/c=d", b"again") == 4


async def test_history_keeps_deletes_and_a_purge_removes_it(js: JetStream, name: str) -> None:
    async def history(key: str) -> list[Any]:
        return [(entry.revision, entry.operation or entry.value) for entry in await bucket.history(key)]

    bucket = await js.create_key_value(bucket=name, history=3)
    with pytest.raises(errors.NoKeysError):
        await bucket.keys()
    for key, value in (("a", b"1"), ("a", b"2"), ("a", b"3"), ("b", b"4")):
        await bucket.put(key, value)
    await bucket.delete("a")
    assert await history("a") == [(2, b"2"), (3, b"3"), (5, "DEL")]
    assert await bucket.keys() == ["b"]
    await bucket.purge("a")
    assert await history("a") == [(6, "PURGE")]
    await bucket.purge_deletes(olderthan=0)
    status = await bucket.status()
    assert (status.values, status.history) == (1, 3)
    await js.delete_key_value(name)
    with pytest.raises(errors.BucketNotFoundError):
        await js.key_value(name)


async def test_a_watch_gets_the_current_values_and_then_each_change(js: JetStream, mesh: Mesh, jetstream: Connect, name: str) -> None:
    bucket = await js.create_key_value(bucket=name, history=5)
    for key, value in (("lamp.1", b"old"), ("lamp.2", b"off"), ("lamp.1", b"on"), ("door", b"open")):
        await bucket.put(key, value)
    watcher = await (await (await jetstream(mesh[2])).key_value(name)).watch("lamp.*")
    assert await changes(watcher, 3) == [("lamp.2", b"off"), ("lamp.1", b"on"), None]
    await bucket.put("door", b"shut")
    await bucket.put("lamp.3", b"on")
    await bucket.delete("lamp.1")
    await bucket.purge("lamp.2")
    assert await changes(watcher, 3) == [("lamp.3", b"on"), ("lamp.1", "DEL"), ("lamp.2", "PURGE")]


async def test_a_bucket_with_a_ttl_forgets_its_keys_without_markers(js: JetStream, name: str) -> None:
    bucket = await js.create_key_value(bucket=name, ttl=0.5)
    assert await bucket.put("a", b"x") == 1
    await becomes(lambda: stored(js, f"KV_{name}"), 0)
    with pytest.raises(errors.KeyNotFoundError):
        await bucket.get("a")
    assert await bucket.create("a", b"again") == 2


async def test_a_key_with_a_ttl_expires_alone_and_watches_see_it(js: JetStream, name: str) -> None:
    bucket = await js.create_key_value(bucket=name, limit_marker_ttl=HOUR)
    await bucket.put("kept", b"x")
    watcher = await bucket.watch("lock", ignore_deletes=False)
    assert await changes(watcher, 1) == [None]
    await bucket.create("lock", b"me", msg_ttl=1)
    # On a slow machine the value may expire before it is delivered.
    while (change := (await changes(watcher, 1))[0]) == ("lock", b"me"):
        pass
    assert change == ("lock", "PURGE")
    assert await bucket.keys() == ["kept"]
    with pytest.raises(errors.KeyNotFoundError):
        await bucket.get("lock")


async def test_a_key_that_is_overwritten_during_a_listing_is_listed(js: JetStream, mesh: Mesh, jetstream: Connect, name: str) -> None:
    async def overwrite(chosen: list[str]) -> None:
        await asyncio.gather(*(bucket.put(key, bytes(1000)) for key in chosen))

    bucket, keys = await js.create_key_value(bucket=name), [f"k{number}" for number in range(500)]
    await overwrite(keys)
    other = await jetstream(mesh[1])
    # A listing by pulls stands still while the keys change. It ends as nats.go's does: at the first count, or when nothing is pending.
    settings = {"deliver_policy": "last_per_subject", "ack_policy": "none", "inactive_threshold": HOUR}
    listing = await other.add_consumer(f"KV_{name}", name="listing", filter_subject=f"$KV.{name}.>", **settings)
    pull = await other.pull_subscribe_bind("listing", f"KV_{name}")
    listed = await take(pull, 1)
    await overwrite([keys[0], *keys[:100:-3]])
    while len(listed) < listing.num_pending and listed[-1].metadata.num_pending:
        listed += await take(pull, min(listing.num_pending - len(listed), listed[-1].metadata.num_pending))
    assert {message.subject for message in listed} == {f"$KV.{name}.{key}" for key in keys}

    found, _ = await asyncio.wait_for(asyncio.gather((await other.key_value(name)).keys(), overwrite(keys[::-1])), PATIENCE)
    assert set(found) == set(keys)


async def test_a_stream_and_a_bucket_may_have_one_name(js: JetStream, name: str) -> None:
    await fill(js, name, "aa")
    bucket = await js.create_key_value(bucket=name)
    assert await bucket.put("a", b"value") == 1
    assert [await stored(js, stream) for stream in (name, f"KV_{name}")] == [2, 1]
    await js.delete_stream(name)
    assert (await bucket.get("a")).value == b"value"
    await fill(js, name, "b")
    await js.delete_key_value(name)
    assert (await js.get_msg(name, 1)).subject == f"{name}.b"


async def test_objects_are_stored_replaced_listed_and_deleted(js: JetStream, mesh: Mesh, jetstream: Connect, name: str) -> None:
    store = await js.create_object_store(name)
    elsewhere = await (await jetstream(mesh[2])).object_store(name)
    large = random.randbytes(3_000_000)
    assert (await store.put("a film.mp4", large)).chunks == 23
    await store.put("note", b"short")
    assert (await asyncio.wait_for(elsewhere.get("a film.mp4"), PATIENCE)).data == large
    await elsewhere.put("a film.mp4", b"cut")
    assert (await store.get("a film.mp4")).data == b"cut"
    assert {(info.name, info.size) for info in await store.list()} == {("a film.mp4", 3), ("note", 5)}
    # A chunk and a description of each: the chunks of the first version are gone.
    assert await stored(js, f"OBJ_{name}") == 4
    await store.delete("note")
    with pytest.raises(errors.ObjectNotFoundError):
        await elsewhere.get("note")
    await js.delete_object_store(name)
    with pytest.raises(errors.BucketNotFoundError):
        await js.object_store(name)
