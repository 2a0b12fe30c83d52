"""Services on nodes whose directories are too small, and providers that fail."""

import contextlib
import json
import time

import nats
import pytest

from nats_support import serve as serve  # A fixture.
from nodes import PATIENCE, wait_until


def discovery(node, count):
    return node.metric(f'sinew_discovery_total{{count="{count}"}}')


async def test_a_full_directory_hides_no_service(nodes, connect):
    first, *others = nodes.mesh(3, "--set=mesh.directory_entries=1", listen=("nats",))

    with contextlib.ExitStack() as stack:
        for number, node in enumerate(others):
            for name in (f"own.{number}", "shared"):
                assert stack.enter_context(node.running("serve", name, "--exec", f"echo {number}")).stdout.readline()
            node.settle()
        wait_until(lambda: discovery(first, "directory_refused") >= 3, "the directory is full")

        client = await connect(first)
        for number in range(2):
            assert int(first.sinew("call", f"own.{number}").stdout) == number
            assert int((await client.request(f"own.{number}", timeout=PATIENCE)).data) == number
        with pytest.raises(nats.errors.NoRespondersError):
            await client.request("nobody", timeout=PATIENCE)

        wait_until(lambda: len(first.sinew("svc", "get", "shared", "--json").stdout.splitlines()) == 2, "both are listed")
        wait_until(lambda: sorted(first.sinew("call", "shared", "--strategy=all", check=False).stdout.split()) == [b"0", b"1"], "both answer")
        wait_until(lambda: first.sinew("svc", "get", "own.0") and discovery(first, "dht_found"), "the DHT names a node")


def test_a_broken_local_provider_loses_its_share(nodes, serve):
    near, far = nodes.mesh(2, listen=())

    def succeeds():
        return near.sinew("call", "orders", check=False).returncode == 0

    serve(near, "orders", "exit 1", near)
    assert not any(succeeds() for _ in range(4))

    serve(far, "orders", "sleep 0.05", far)
    wait_until(lambda: all(succeeds() for _ in range(8)), "eight calls in a row succeed")

    # A change empties the cache of remote providers, as a pause between calls does.
    serve(far, "orders", "sleep 0.05", far)
    wait_until(lambda: near.api("services")["services"][0]["instances"] == 3, "the change is known")
    assert succeeds()


def test_a_listing_comes_over_the_link_and_outlasts_renewals(nodes):
    near, far = nodes.mesh(2, "--set=limits.lease_min=1s", listen=())

    def answers():
        return len(near.sinew("call", "who", "--strategy=all").stdout.split())

    with contextlib.ExitStack() as stack:
        def add_provider():
            provider = far.running("serve", "who", "--exec", "echo 1", "--ttl=3s", f"--metadata=padding={'x' * 3500}")
            assert stack.enter_context(provider).stdout.readline()
            far.settle()

        add_provider()
        assert answers() == 1

        for _ in range(5):
            add_provider()
        asked = discovery(far, "asks_answered")
        assert answers() == 6
        assert discovery(far, "asks_answered") == asked + 2, "two pages on a link, where the overlay needs one"

        time.sleep(3.5)
        found = [json.loads(line) for line in near.sinew("svc", "get", "who", "--json").stdout.splitlines()]
        assert found and all(0 < instance["ttl_ms"] <= 3000 for instance in found)
        assert answers() == 6
        assert discovery(far, "asks_answered") == asked + 2

    wait_until(lambda: not near.sinew("svc", "get", "who", "--json", check=False).stdout, "the providers are gone")
