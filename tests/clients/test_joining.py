"""A node that serves clients before it has found the others."""

import asyncio
import json
import urllib.request
from collections.abc import Callable

import nats

from mqtt_client import Client
from nats_support import flush
from nodes import PATIENCE, Nodes, wait_until


async def test_a_node_that_joins_late_says_what_was_missed(nodes: Nodes, mqtt: Callable[..., Client]) -> None:
    seed = nodes.node()
    device = mqtt(seed)
    device.subscribe("news")
    events = await asyncio.to_thread(urllib.request.urlopen, seed.url("http") + "/sub/news", timeout=PATIENCE)
    connection = await nats.connect(seed.url("nats"))
    news = await connection.subscribe("news")
    quiet = await connection.subscribe("quiet")
    await flush(connection)

    seed.pause()
    joiner = nodes.node("--bootstrap", seed.ready["mesh"][0])
    joiner.sinew("pub", "news", "lost")
    with joiner.running("serve", "who", "--echo"):
        wait_until(lambda: joiner.sinew("call", "who", check=False).returncode == 0, "it is served")
        done = joiner.sinew("call", "who", "--strategy=all", check=False)
        assert done.returncode != 0, done
        assert b"has not joined" in done.stderr, done

    seed.resume()
    with events:
        assert json.loads(next(line for line in events if line.strip())) == {"event": "lagged"}

    joiner.sinew("pub", "news", "next")
    joiner.sinew("pub", "quiet", "first")
    assert (await news.next_msg(PATIENCE)).headers == {"Sinew-Gap": "unknown"}
    assert not (await quiet.next_msg(PATIENCE)).headers
    assert ("Sinew-Gap", "unknown") in device.next().properties.UserProperty
    await connection.close()


def test_a_node_that_restarts_during_a_partition_reports_a_gap(nodes: Nodes) -> None:
    seed, publisher = nodes.mesh(2)
    with urllib.request.urlopen(seed.url("http") + "/sub/news", timeout=PATIENCE) as events:
        seed.settle()
        seed.pause()
        wait_until(lambda: publisher.metric("sinew_peers") == 0, "the seed is lost")
        checked = publisher.sinew("check", "--admin", publisher.ready["admin"], "--window=10ms", check=False)
        assert b"cut off" in checked.stdout or b"but alone" in checked.stdout, checked

        publisher.sinew("pub", "news", "lost", check=False)
        publisher.stop()
        publisher.start()
        seed.resume()
        assert json.loads(wait_until(lambda: events.readline().strip(), "an event comes")) == {"event": "lagged"}
