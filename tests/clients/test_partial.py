"""A result that may be old or partial says so in itself."""

import json
import time
from typing import Any

from difference.jetstream_client import Client
from nats_support import curl
from nodes import Node, Nodes, sinew, wait_until

PARTIAL = 3


def codes(node: Node, line: str) -> list[int]:
    """The exit code of a command, and that with --stale."""
    return [node.sinew(*line.split(), *flag, check=False).returncode for flag in ([], ["--stale"])]


def is_marked(node: Node, path: str) -> bool:
    return bool(curl(node, path).headers["Sinew-Stale"] == "true")


def test_a_node_that_is_cut_off_marks_its_retained_values_and_its_services(nodes: Nodes) -> None:
    near, far = nodes.mesh(2, listen=("http",))
    commands = "sub limit --last --count=1", "sub other.> --last --for=100ms", "svc ls"
    paths = "/last/limit", "/last/other", "/sub/limit?last&count=1", "/services"

    def load() -> int:
        return int(sinew(near.home, "svc", "load", "--admin", near.ready["admin"], check=False).returncode)

    def headers() -> Any:
        return json.loads(near.sinew("sub", "limit", "--last", "--count=1", "--stale", "--json").stdout)["headers"]

    far.sinew("pub", "limit", "80", "--retain")
    with far.running("serve", "echo", "--echo"):
        wait_until(lambda: b"echo" in near.sinew("svc", "ls", "--stale").stdout, "the service is known")
        wait_until(lambda: curl(near, "/last/limit").status == 200, "the value has arrived")
        wait_until(lambda: not any(is_marked(near, path) for path in paths), "nothing is marked")
        assert [codes(near, line) for line in commands] == [[0, 0]] * 3
        assert (load(), headers()) == (0, {})

        far.pause()
        wait_until(lambda: is_marked(near, "/services") and is_marked(near, "/last/limit"), "the node is missed")
        assert all(is_marked(near, path) for path in paths)
        assert [codes(near, line) for line in commands] == [[PARTIAL, 0]] * 3
        assert (load(), headers()) == (PARTIAL, {"Sinew-Stale": "true"})
        assert curl(near, "/services").json()["missing"] == 1

        far.resume()
        wait_until(lambda: not any(is_marked(near, path) for path in paths), "the marks are gone")


def test_a_period_of_which_a_limit_has_dropped_a_part_is_partial(nodes: Nodes) -> None:
    node = nodes.node(listen=("http",))
    node.sinew("stream", "create", "s", "--keep-count=2")
    node.sinew("pub", "s.a", "x", "--count=3", "--level=durable")
    time.sleep(0.01)  # The next message needs a later time.
    node.sinew("pub", "s.a", "x", "--level=durable")
    last = json.loads(node.sinew("stream", "export", "s").stdout.splitlines()[-1])["time"]

    for start, is_partial in ("1h", True), ("2", True), (last, False), ("3", False), ("first", False), ("last", False):
        for command in "sub s.a --no-follow --csv", "stream export s":
            assert codes(node, f"{command} --from={start}") == [PARTIAL * is_partial, 0], (command, start)

    for start, is_partial in ("1h", True), (last, False), ("first", False):
        assert (b"lagged" in curl(node, f"/sub/s.a?follow=false&from={start}").body) == is_partial
        assert ("lagged" in curl(node, f"/streams/s/messages?from={start}").json()) == is_partial


def test_an_export_that_a_limit_overtakes_is_partial(nodes: Nodes) -> None:
    node = nodes.node(listen=())
    node.sinew("stream", "create", "s", "--keep-count=64")
    node.sinew("pub", "s.a", "-", "--count=64", "--level=durable", input=b"x" * 500_000)

    with node.running("stream", "export", "s") as export:
        assert export.stdout.readline()
        node.sinew("pub", "s.a", "x", "--count=64", "--level=durable")
        assert b'"lagged"' in export.stdout.read()
        assert export.wait() == PARTIAL


def test_a_message_that_waits_for_a_subscription_is_counted(nodes: Nodes) -> None:
    near, _ = nodes.mesh(2, listen=("nats",))
    with Client(near.port("nats")) as client:
        answers = client.subscribe("answers")
        client.publish("answers", b"x")
        client.wait_for(answers, 1)
    assert near.metric('sinew_mesh_total{count="held_for_subscriptions"}') >= 1
