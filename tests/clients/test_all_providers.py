"""Calls and lookups that depend on the whole set of providers."""

import contextlib
import json
from collections.abc import Iterator

import pytest

from nodes import Node, Nodes, sinew, wait_until

NOT_FOUND = 4


def counted(node: Node) -> int:
    return sum(json.loads(row)["instances"] for row in node.sinew("svc", "ls", "--json", "--stale").stdout.splitlines())


@contextlib.contextmanager
def providers(nodes: Nodes, size: int) -> Iterator[list[Node]]:
    """A mesh in which each node has a provider of `who`, which answers with the node's number."""
    mesh = nodes.mesh(size, "--set=shards=1", "--set=workers=1", listen=())
    with contextlib.ExitStack() as stack:
        for number, node in enumerate(mesh):
            stack.enter_context(node.running("serve", "who", "--exec", f"echo {number}", "--timeout=30s"))
        wait_until(lambda: all(counted(node) == size for node in mesh), "all providers are counted")
        yield mesh


def reaches_all(node: Node, size: int) -> bool:
    """A busy machine may make the call miss a provider, but never in silence."""
    done = node.sinew("call", "who", "--strategy=all", check=False)
    assert done.returncode != 0 or len(set(done.stdout.splitlines())) == size, done
    return done.returncode == 0


def test_a_call_to_all_goes_beyond_its_own_node(nodes: Nodes) -> None:
    with providers(nodes, 3) as mesh:
        wait_until(lambda: reaches_all(mesh[0], 3), "all answer")

        mesh[1].sinew("call", "who")
        wait_until(lambda: reaches_all(mesh[1], 3), "all answer after an ordinary call")
        wait_until(lambda: len(mesh[2].sinew("svc", "get", "who", "--json").stdout.splitlines()) == 3, "all are listed")


def test_the_first_sticky_call_of_each_node_goes_to_the_same_provider(nodes: Nodes) -> None:
    with providers(nodes, 2) as mesh:
        assert len({node.sinew("call", "who", "--key=k").stdout for node in mesh}) == 1


def test_a_large_argument_is_refused_with_its_limit_and_counts_under_the_version(nodes: Nodes) -> None:
    (node,) = nodes.mesh(1)
    with node.running("serve", "who", "--echo", "--metadata=version=2"):
        wait_until(lambda: node.sinew("call", "who", "x", check=False).returncode == 0, "it is served")
        for options, version in [((), "2"), (("--for-version=3",), "3")]:
            done = node.sinew("call", "who", "x" * 100_000, "--strategy=all", *options, check=False)
            assert b"at most 64 KiB" in done.stderr, done.stderr
            assert node.metric(f'sinew_procedure_calls_total{{procedure="who",version="{version}",outcome="refused"}}') == 1


def test_a_silent_node_is_a_failed_answer(nodes: Nodes) -> None:
    with providers(nodes, 3) as mesh:
        mesh[2].pause()
        done = mesh[0].sinew("call", "who", "--strategy=all", check=False)
        assert done.stdout, done
        assert done.returncode != 0 or counted(mesh[0]) == 2, done


def test_a_lost_node_is_a_failed_answer_until_it_is_back(nodes: Nodes) -> None:
    with providers(nodes, 2) as mesh:
        mesh[1].pause()
        wait_until(lambda: counted(mesh[0]) == 1, "the node is lost")
        assert not reaches_all(mesh[0], 2)

        mesh[1].resume()
        wait_until(lambda: reaches_all(mesh[0], 2), "all answer")

        # A goodbye is sent only once, so the node must have reconnected to the overlay by then.
        mesh[1].settle()
        mesh[1].stop()
        wait_until(lambda: reaches_all(mesh[0], 1), "a node that has drained is not missed")


@pytest.mark.parametrize(("hosts", "is_complete"), [("127.0.0.1:4496", True), ("127.0.0.1:4496,127.0.0.1:4495", False)])
def test_a_silent_host_of_the_invite_is_a_failed_answer(nodes: Nodes, hosts: str, is_complete: bool) -> None:
    sinew(nodes.home, "realm", "new", "home", "--at", hosts, "--dir", nodes.home / "realm")
    node = nodes.node(f"--set=join_file={nodes.home}/realm/join", listen=("quic://127.0.0.1:4496",))
    sinew(nodes.home, "grant", "app", "--everything", cwd=nodes.home)
    login = f"--identity={nodes.home}/app.id"

    with node.running("serve", "who", "--exec", "echo 0", login):
        wait_until(lambda: node.sinew("call", "who", login, check=False).returncode == 0, "the provider answers")
        # Until then the node is still joining, which is a failed answer too.
        wait_until(lambda: node.sinew("call", "nobody", login, check=False).returncode == NOT_FOUND, "the node has found itself")

        done = node.sinew("call", "who", "--strategy=all", login, check=False)
        assert done.stdout and (done.returncode == 0) == is_complete, done


def test_a_call_to_all_that_times_out_may_have_been_executed(nodes: Nodes) -> None:
    node = nodes.node(listen=())
    with node.running("serve", "slow", "--exec", "sleep 5"):
        wait_until(lambda: counted(node) == 1, "the provider is counted")
        done = node.sinew("call", "slow", "--strategy=all", "--deadline=1s", check=False)
        assert b"timed out, perhaps executed" in done.stderr and b"not executed" not in done.stderr, done
        assert b"slow by " in done.stderr, "the silent provider is named"
