"""Versions, weights and the metrics of procedures, across nodes."""

import contextlib
import http.client
import json
import socket
from typing import Any

import realm_support
from nodes import PATIENCE, Node, Nodes, wait_until

PARTIAL = 3
NOT_FOUND = 4
DENIED = 6


def instances(node: Node, *login: str) -> dict[str, Any]:
    """The rows of `svc get orders`, by version."""
    rows = map(json.loads, node.sinew("svc", "get", "orders", "--json", *login, check=False).stdout.splitlines())
    return {row["version"]: row for row in rows}


def calls(node: Node, version: str, outcome: str = "ok") -> float:
    return float(node.metric(f'sinew_procedure_calls_total{{procedure="orders",version="{version}",outcome="{outcome}"}}'))


def test_a_canary_gets_its_share_also_while_the_others_are_busy(nodes: Nodes) -> None:
    near, far = nodes.mesh(2, listen=())
    with (
        far.running("serve", "orders", "--metadata=version=1", "--concurrency=1"),
        near.running("serve", "orders", "--metadata=version=2", "--weight=5"),
    ):
        wait_until(lambda: len(instances(near)) == 2, "both are listed")
        near.sinew("call", "orders", "x", "--count=2000", "--parallel=16")

        assert 50 <= calls(near, "2") <= 145
        assert calls(near, "1") + calls(near, "2") == 2000 == near.metric("sinew_procedure_call_seconds_count")
        assert far.metric("sinew_procedure_calls_total") == 0


def test_a_call_for_a_version_reaches_it_or_fails(nodes: Nodes) -> None:
    near, far = nodes.mesh(2)
    with (
        near.running("serve", "orders", "--metadata=version=1", "--exec=echo one"),
        far.running("serve", "orders", "--metadata=version=2", "--exec=exit 3"),
    ):
        wait_until(lambda: len(instances(near)) == 2, "both are listed")
        assert not near.sinew("call", "orders", "--for-version=2", "--count=20", check=False).stdout
        assert (calls(near, "2", "application"), calls(near, "1")) == (20, 0)

        absent = near.sinew("call", "orders", "--for-version=3", check=False)
        assert absent.returncode == NOT_FOUND and b"nobody provides version 3" in absent.stderr, absent

        connection = http.client.HTTPConnection("127.0.0.1", near.port("http"), timeout=PATIENCE)
        connection.request("POST", "/req/orders", "", {"Sinew-Version": "2"})
        connection.getresponse().read()
        connection.close()
        assert calls(near, "2", "application") == 21


def test_the_commands_see_all_of_a_pool_that_exceeds_a_lookup_or_say_what_they_lack(nodes: Nodes) -> None:
    near, far = nodes.mesh(2, listen=())

    def lines(*words: object) -> int:
        return len(near.sinew(*words, "--json", check=False).stdout.splitlines())

    with contextlib.ExitStack() as stack:
        # A lookup takes 64 instances from a node, and an answer holds four with this metadata.
        for _ in range(2):
            stack.enter_context(far.running("svc", "announce", *["orders"] * 35))
        wait_until(lambda: lines("svc", "get", "orders") == 70, "the announcements are listed")
        for node in [near, far] * 3:
            stack.enter_context(node.running("serve", "orders", "--metadata=version=2", f"--metadata=pad={'x' * 3500}"))
        wait_until(lambda: lines("svc", "get", "orders") == 76, "all are listed")

        assert len(near.sinew("svc", "weight", "orders", 7, "--for-version=2").stdout.splitlines()) == 6
        assert "/req/orders" in json.loads(near.sinew("svc", "openapi").stdout)["paths"]

        far.kill()
        wait_until(lambda: lines("svc", "get", "orders") == 3, "the node is missed")
        assert instances(near)["2"]["stale"]
        for words in ("svc", "get", "orders"), ("svc", "openapi"), ("find", "orders"):
            codes = [near.sinew(*words, *flag, check=False).returncode for flag in ([], ["--stale"])]
            assert codes == [PARTIAL, 0], words
        assert near.sinew("svc", "weight", "orders", 0, "--for-version=3", check=False).returncode == 1


def test_a_changed_weight_reaches_other_nodes_and_outlasts_a_reconnect(nodes: Nodes) -> None:
    near, far = nodes.mesh(2, listen=())
    with (
        near.running("serve", "orders", "--metadata=version=1", "--exec=echo one"),
        far.running("serve", "orders", "--metadata=version=2", "--exec=echo two", "--weight=0"),
    ):
        wait_until(lambda: len(instances(near)) == 2, "both are listed")
        green = instances(near)["2"]
        assert (green["host"], green["health"], green["weight"]) == (socket.gethostname(), "good", 0)

        near.sinew("svc", "weight", "orders", 7, "--instance", green["instance"])
        far.sinew("svc", "weight", "orders", 0, "--for-version=1")
        wait_until(lambda: near.sinew("call", "orders", check=False).stdout == b"two\n", "the new version answers")
        assert near.sinew("call", "orders", "--count=10").stdout == b"two\n" * 10

        address = far.url("tls")
        far.stop()
        far.start("--listen", address)
        wait_until(lambda: "2" in instances(far), "the provider has reconnected")
        assert instances(far)["2"]["weight"] == 7


def test_a_weight_needs_manage_and_a_description_needs_call(nodes: Nodes) -> None:
    node = realm_support.start(nodes, 4561, protocols=())
    provider = realm_support.Login(node, "provider", "--serve orders")
    caller = realm_support.Login(node, "caller", "--call orders")
    operator = realm_support.Login(node, "operator", "--call orders --manage $admin")
    serve = ("serve", "orders", "--metadata=version=1", provider.identity)

    with node.running(*serve), node.running(*serve):
        wait_until(lambda: len(caller.cli("svc get orders --json").stdout.splitlines()) == 2, "both are listed")
        assert instances(node, caller.identity)["1"]["health"] == "good"
        assert provider.cli("svc get orders").returncode == DENIED

        answers = [json.loads(line) for line in caller.cli("call orders x --strategy all --json").stdout.splitlines()]
        assert (len({one["provider"] for one in answers}), len({one["instance"] for one in answers})) == (1, 2)

        assert caller.cli("svc weight orders 0 --for-version 1").returncode == DENIED
        assert instances(node, caller.identity)["1"]["weight"] == 100
        assert operator.cli("svc weight orders 0 --for-version 1").returncode == 0
        assert caller.cli("call orders x").returncode == NOT_FOUND
