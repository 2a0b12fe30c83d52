"""What a reader has opened stays whole: event streams, intervals and downloads."""

import json
import os
import urllib.request

import nats
import pytest

from nats_support import flush
from nodes import PATIENCE, wait_until

DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def open_events(node, topic):
    request = urllib.request.Request(f"{node.url('http')}/sub/{topic}?heartbeat=1m", headers={"Accept": "text/event-stream"})
    return DIRECT.open(request, timeout=PATIENCE)


def next_event(events):
    return json.loads(next(line for line in events if line.startswith(b"data: ")).removeprefix(b"data: "))


def test_an_open_event_stream_gets_the_next_message_or_a_notice(nodes):
    here, there = nodes.mesh(2)
    got = []
    for number in range(20):
        with open_events(here, f"task.{number}") as events:
            DIRECT.open(f"{there.url('http')}/pub/task.{number}", b"done", PATIENCE).close()
            event = next_event(events)
            got.append(event.get("payload") or event["event"])
    assert set(got) - {"lagged"} == {"done"}

    there.pause()
    with open_events(here, "late") as events:
        # A node that is known to be down is not waited for.
        is_down = here.metric("sinew_peers") == 0
        assert is_down or next_event(events) == {"event": "lagged"}


@pytest.mark.parametrize("shown", ["$every.10ms.door.*", "door.*"])
async def test_a_changed_interval_keeps_the_held_values(nodes, mqtt, shown):
    node = nodes.node()
    device = mqtt(node)
    device.subscribe("$every/pause/door/+")
    page = await nats.connect(node.url("nats"), connect_timeout=PATIENCE)
    paused = await page.subscribe("$every.pause.door.*")
    await flush(page)

    for value in b"shut", b"open":
        await page.publish("door.front", value)
    await flush(page)
    wait_until(lambda: node.metric("sinew_thinned_total") == 2, "both hold the newest value")

    resumed = await page.subscribe(shown)
    await paused.unsubscribe()
    assert (await resumed.next_msg(PATIENCE)).data == b"open"
    await page.close()

    device.subscribe(shown.replace(".", "/").replace("*", "+"))
    device.unsubscribe("$every/pause/door/+")
    assert device.payloads(1) == ["open"]


def test_a_download_outlives_two_replacements_and_rm_frees_all(nodes):
    node = nodes.node(listen=())
    old = os.urandom(12_000_000)
    node.sinew("object", "put", "files/prices", input=old)

    with node.running("object", "get", "files/prices") as download:
        start = download.stdout.read(1)
        for newer in b"second", b"third":
            node.sinew("object", "put", "files/prices", input=newer)
        is_whole = start + download.stdout.read() == old
        assert (download.wait(PATIENCE), is_whole) == (0, True)

    assert node.sinew("object", "get", "files/prices").stdout == b"third"
    wait_until(lambda: node.metric("sinew_stream_replaced_bytes") > len(old), "the old versions are counted")
    node.sinew("object", "rm", "files/prices")
    wait_until(lambda: node.metric("sinew_stream_replaced_bytes") == 0, "they are freed")
