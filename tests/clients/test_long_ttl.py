"""A time to live of one year holds on day 364, and has ended on day 366."""

import json
import shutil
import urllib.request
from typing import Any

from nodes import PATIENCE, Node, Nodes, sinew, wait_until
from test_clocks import restart, texts

YEAR = 365 * 86_400


def post(node: Node, path: str) -> None:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    direct.open(node.url("http") + path, b"http", PATIENCE).close()


def retained(node: Node, mqtt: Any) -> set[str]:
    client = mqtt(node)
    client.subscribe("licence/#")
    return {message.topic for message in client.received()}


def test_stored_and_retained_messages_of_each_protocol(nodes: Nodes, mqtt: Any) -> None:
    node = nodes.node()
    node.sinew("stream", "create", "log", "--keep=3650d")
    node.sinew("pub", "log.a", "command", "--level=durable", "--ttl=365d")
    node.sinew("pub", "licence.command", "command", "--retain", "--ttl=365d")
    post(node, "/pub/log.a?level=durable&ttl=365d")
    post(node, "/pub/licence.http?retain=true&ttl=365d")
    mqtt(node).publish("licence/mqtt", b"mqtt", retain=True, MessageExpiryInterval=YEAR)
    node.sinew("pub", "log.a", "shorter", "--level=durable", "--ttl=363d")
    node.sinew("pub", "log.a", "lasting", "--level=durable")

    node.stop()
    shutil.copytree(node.directory, nodes.home / "day-0")

    restart(node, "+364d")
    node.sinew("store", "confirm-time")
    wait_until(lambda: "shorter" not in texts(node), "the pause counts")
    assert texts(node) == ["command", "http", "lasting"]
    assert retained(node, mqtt) == {"licence/command", "licence/http", "licence/mqtt"}

    # The store counts a pause of more than a week only once for a time to live, so each day starts from the first.
    node.stop()
    shutil.copytree(nodes.home / "day-0", nodes.home / "day-366")
    node.command[node.command.index("--data-dir") + 1] = nodes.home / "day-366"

    restart(node, "+366d")
    node.sinew("store", "confirm-time")
    wait_until(lambda: texts(node) == ["lasting"], "the messages expire")
    assert retained(node, mqtt) == set()


def test_a_long_time_to_live_crosses_links_and_uplinks(nodes: Nodes, mqtt: Any) -> None:
    first, second = nodes.mesh(2)
    sinew(nodes.home, "key", "new", "--identity", nodes.home / "leaf.id")
    leaf = nodes.node("--uplink", nodes.home / "leaf.id", "--hub", first.url("tls"), "--receive=licence.>")

    for node in (second, leaf):
        client = mqtt(node)
        client.subscribe("licence/live")

        def is_delivered() -> bool:
            report = first.sinew("pub", "licence.live", "x", "--ttl=365d", "--level=acked", "--json", check=False)
            return report.returncode == 0 and json.loads(report.stdout)["delivered"] > 0

        wait_until(is_delivered, "the subscription is known")
        assert YEAR - 600 < client.next().properties.MessageExpiryInterval <= YEAR
        client.disconnect()
