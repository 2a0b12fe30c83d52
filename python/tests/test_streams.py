import inspect
import math
import os
import pathlib
import signal
from datetime import UTC, datetime, timedelta

import pytest
from conftest import command, pause, program, wait_until

import sinew


async def test_a_stream_stores_and_replays(client):
    orders = client.stream("orders")
    with pytest.raises(sinew.NotFound):
        await client.publish_durable("orders.new")
    await orders.create(keep=timedelta(days=30), keep_count=100)
    receipts = [await client.send_durable(f"orders.{n % 2}", n) for n in range(4)]
    assert [(await receipt.wait()).seq for receipt in receipts] == [1, 2, 3, 4]
    assert [(await client.publish_durable("orders.0", 4, id="x")).duplicate for _ in range(2)] == [False, True]

    async def read(*start, **options):
        return [message.json() async for message in await orders.read(*start, follow=False, **options)]

    assert await read() == await read(timedelta(hours=1)) == [0, 1, 2, 3, 4]
    assert await read(2, filter="orders.0") == [2, 4]
    assert await read("new") == []
    async with orders.read(5) as reader:
        events = reader.events()
        assert abs((await anext(events)).time - datetime.now(UTC)) < timedelta(minutes=5)
        assert await anext(events) == sinew.CaughtUp()
        await events.aclose()


async def test_a_reader_that_resumes_is_told_what_it_cannot_get(client):
    chat = client.stream("chat")
    await chat.create(keep_last=1)
    for number in range(3):
        await client.publish_durable("chat.room", number)

    events = [event async for event in (await chat.read(1, follow=False)).events()]
    assert (events[0], events[1].seq) == (sinew.Lagged(2), 3)
    with pytest.raises(sinew.Conflict):
        await chat.read(5)


def test_a_reader_of_a_period_counts_what_a_limit_has_dropped(sinew_client):
    readings = sinew_client.stream("readings")
    readings.create(keep_count=2)
    for number in range(3):
        sinew_client.publish_durable("readings.hall", number)

    for start, missed in (datetime.now(UTC) - timedelta(hours=1), 1), ("first", 0):
        reader = readings.read(start, follow=False)
        assert ([message.seq for message in reader], reader.missed, reader.is_stale) == ([2, 3], missed, False)


def test_settings_change_one_by_one(sinew_client):
    orders = sinew_client.stream("orders")
    orders.create(topics="shop.>", keep=60, keep_count=5, replicas=1)
    with pytest.raises(sinew.Conflict):
        orders.create()
    orders.update(keep_count=math.inf)
    assert (orders.info().topics, orders.info().keep, orders.info().keep_count) == (["shop.>"], 60, None)
    assert [info.name for info in sinew_client.streams("shop.a")] == ["orders"]
    reader = orders.read()
    orders.remove()
    with pytest.raises(sinew.NotFound):
        reader.next()


async def test_a_consumer_keeps_its_position(client):
    orders = client.stream("orders")
    await orders.create()
    for number in range(2):
        await client.publish_durable("orders.new", number)
        async with orders.consume("billing") as jobs, await jobs.next() as job:
            assert job.json() == number
            await job.progress()
    assert [(info.name, info.pending) for info in await orders.consumers()] == [("billing", 0)]
    await orders.remove_consumer("billing")
    assert await orders.consumers() == []


def test_a_failed_job_comes_again_and_ends_as_a_dead_letter(sinew_client):
    queue = sinew_client.queue("jobs")
    assert queue.push({"file": "a.png"}, headers={"k": "v"}, delay=0.01).seq == 1
    with queue.work() as jobs:
        with pytest.raises(OSError), jobs.next():
            raise OSError
        jobs.next().nak(0.01)
        with jobs.next() as job:
            assert (job.deliveries, job.json(), job.headers["k"]) == (3, {"file": "a.png"}, "v")
            job.term()
        with pytest.raises(sinew.Error, match="settled"):
            job.ack()
    assert sinew_client.stream("dead-letters").read().next().source[1] == 1


def test_a_bucket_compares_and_sets(sinew_client):
    config = sinew_client.bucket("config")
    config.create(keep_last=5)
    assert config.get("lamp.7") is None
    revision = config.put("lamp.7", "on", if_revision=0)
    with pytest.raises(sinew.WrongRevision) as raised:
        config.put("lamp.7", "off", if_revision=0)
    assert raised.value.current == revision == config.get("lamp.7", stale=True).revision
    with config.watch("lamp.*") as changes:
        assert changes.next().text == "on" == config.entries()[0].text
        assert (config.keys(), config.keys("door.*")) == (["lamp.7"], [])
        config.delete("lamp.7")
        assert changes.next().deleted
        assert config.keys() == []
    assert [entry.deleted for entry in config.history("lamp.7")] == [False, True]


def test_data_outlives_its_node(tmp_path):
    with sinew.blocking.embedded(data_dir=tmp_path / "state") as client:
        client.queue("jobs").send("a.png")
        with pytest.raises(sinew.Error, match="another node is using it"):
            sinew.blocking.embedded(data_dir=tmp_path / "state")
    with sinew.blocking.embedded(data_dir=tmp_path / "state") as client:
        assert client.queue("jobs").work().next().text == "a.png"


def test_a_node_without_a_directory_says_what_is_missing():
    with sinew.blocking.embedded() as client, pytest.raises(sinew.Error, match="data.dir"):
        client.queue("jobs").push("a")


@pytest.mark.parametrize("name", sinew.blocking.__all__)
def test_both_styles_have_the_same_members(name):
    def public(thing):
        return {member for member in dir(thing) if not member.startswith("_")}

    blocking = getattr(sinew.blocking, name)
    assert public(getattr(sinew, name)) <= public(blocking)
    assert not inspect.getmembers(blocking, inspect.iscoroutinefunction)


def test_an_unanswered_write_is_stored_once(start, tmp_path):
    url = f"unix://{tmp_path}/s"
    node = start(*program(f"sinew.blocking.embedded(data_dir='state', listen='{url}').wait_closed()"))
    with sinew.blocking.connect(url, wait=True) as patient, sinew.blocking.connect(url, stream_timeout=0.3) as hasty:
        patient.stream("a").create()
        pause(node)
        with pytest.raises(sinew.UnknownOutcome) as raised:
            hasty.publish_durable("a.b")
        node.send_signal(signal.SIGCONT)
        assert raised.value.executed == "maybe"
        assert hasty.outcome(raised.value).seq == 1 == patient.stream("a").info().messages


@pytest.mark.parametrize("attempts", [1, 2])
def test_a_last_attempt_does_not_wait_in_a_worker(sinew_client: sinew.blocking.Client, attempts: int) -> None:
    queue = sinew_client.queue("jobs")
    for receipt in [queue.send(n) for n in range(20)]:
        receipt.wait()
    for _ in range(attempts - 1):
        with queue.work(max_deliveries=attempts) as jobs:
            for job in [jobs.next() for _ in range(20)]:
                job.nak(0)
        wait_until(lambda: queue.consumers()[0].in_progress == 0)

    with queue.work(max_deliveries=attempts) as jobs:
        for _ in range(20):
            with jobs.next() as job:
                assert job.deliveries == attempts
                wait_until(lambda: queue.consumers()[0].in_progress == 1)
    assert queue.consumers()[0].dead == 0


def test_replies_are_set_and_shown(sinew_client: sinew.blocking.Client) -> None:
    orders = sinew_client.stream("orders")
    orders.create(replies="always")
    assert orders.replies() == "always"
    with pytest.raises(ValueError, match="if-unanswered"):
        orders.update(replies="yes")


def test_messages_are_found_and_purged(sinew_client: sinew.blocking.Client) -> None:
    orders = sinew_client.stream("orders")
    orders.create(no_ack=True)
    for number in range(6):
        sinew_client.publish_durable(f"orders.{number % 2}", number)

    assert (orders.get(2).text, orders.get(9), orders.last("orders.0").text) == ("1", None, "4")
    assert [message.seq for message in orders.read("last", follow=False)] == [5, 6]
    assert (orders.purge([]), orders.purge("orders.0", keep_newest=1), orders.purge(to_seq=2)) == (0, 2, 1)
    assert orders.topics() == [sinew.TopicInfo("orders.0", 1, 5), sinew.TopicInfo("orders.1", 2, 6)]

    orders.run("billing", lambda: None, order_by=[2], max_jobs=3)
    assert (orders.order("billing"), orders.jobs("billing")) == ("2", [])
    with pytest.raises(sinew.Conflict, match="uplink"):
        orders.update(copy="to-hub")


def test_a_purged_key_has_no_history(sinew_client: sinew.blocking.Client) -> None:
    config = sinew_client.bucket("config")
    config.create(keep_last=5)
    config.purge("a", if_revision=config.put("a", 1))
    assert [entry.deleted for entry in config.history("a")] == [True]


def test_objects_go_through_memory_and_files(sinew_client: sinew.blocking.Client, tmp_path: pathlib.Path) -> None:
    models = sinew_client.objects("models")
    content = os.urandom(300_000)
    file = tmp_path / "copy"

    stored = models.put("a", content)
    assert stored.size == len(content) and models.info("a") == models.get_file("a", file)
    assert models.put_file("b", file).digest == stored.digest and models.get("b") == content
    assert (models.delete("a"), models.delete("a"), models.get("a")) == (True, False, None)
    assert [info.name for info in models.list()] == ["b"]

    with pytest.raises(sinew.NotFound):
        models.get_file("a", file)
    assert file.read_bytes() == content and not list(tmp_path.glob(".sinew-*"))

    file.write_text("old")
    file.chmod(0o600)
    (tmp_path / "link").symlink_to(file)
    models.get_file("b", tmp_path / "link")
    assert file.read_bytes() == content and file.stat().st_mode & 0o777 == 0o600
    with pytest.raises(FileNotFoundError):
        models.get_file("b", tmp_path / "missing/copy")


async def test_a_flush_after_a_retry_with_an_id_succeeds_only_once_the_message_is_stored(client):
    stream = client.stream("tiny")
    await stream.create(keep_count=1, full="refuse")
    await client.publish_durable("tiny.a", "first")

    for _ in range(2):
        await client.publish("tiny.a", "second", id="2")
        with pytest.raises(sinew.Error, match="not stored"):
            await client.flush()

    await stream.purge()
    for _ in range(2):
        await client.publish("tiny.a", "second", id="2")
        await client.flush()
    assert ((await stream.info()).messages, (await stream.last()).text) == (1, "second")


async def test_a_flush_fails_if_the_stream_has_refused_a_plain_publish(client):
    await client.stream("tiny").create(keep_count=1, full="refuse")
    await client.publish("tiny.a", "first")
    await client.flush()

    await client.publish("tiny.a", "refused")
    with pytest.raises(sinew.Error, match="not stored"):
        await client.flush()


def test_a_missing_key_of_a_copy_that_lags_counts_as_a_stale_read(hub: sinew.blocking.Client) -> None:
    hub.bucket("config").put("mode", "on")
    command("key", "new", "--identity", "leaf.id")
    uplink = {
        "uplink.identity": "leaf.id",
        "uplink.hub": hub.node.addresses[0],
        "uplink.copies": "kv config --from-hub",
    }

    with sinew.blocking.embedded(data_dir="leaf", settings=uplink) as leaf:
        wait_until(lambda: leaf.streams())
        config = leaf.bucket("config")

        def is_marked() -> bool:
            before = leaf.stale_reads
            assert config.get("other") is None
            return leaf.stale_reads > before

        wait_until(lambda: config.get("mode") and not is_marked())
        hub.close()
        wait_until(is_marked)
