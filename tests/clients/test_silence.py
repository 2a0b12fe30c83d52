"""Calls and queue groups while a node or a client is silent."""

import contextlib
import signal
import subprocess
import time

import pytest
from hosts import Host, bridged
from nodes import PATIENCE, SINEW, environment, pause, wait_until

IMPATIENT = "--set=limits.provider_silence=500ms"


@contextlib.contextmanager
def open_call(near, far, *options):
    """A call that runs until the file `hold` is removed. Each run adds a line to the file `runs`."""
    hold = near.home / "hold"
    runs = near.home / "runs"
    hold.touch()
    script = f"echo >>{runs}; while [ -e {hold} ]; do sleep 0.1; done; echo first"

    with far.running("serve", "slow", "--exec", script, *options) as provider:
        wait_until(lambda: b"slow" in near.sinew("svc", "ls").stdout, "the provider is known")
        with near.running("call", "slow", "x", "--deadline=100s") as call:
            try:
                wait_until(runs.exists, "the call runs")
                yield provider, call
            finally:
                hold.unlink(missing_ok=True)


def answer(call):
    out, error = call.communicate(timeout=PATIENCE)
    assert call.returncode == 0, error
    return out.strip()


def test_a_call_outlives_a_partition_in_which_its_reply_is_sent(nodes):
    with bridged():
        near = Host(nodes)
        far = Host(nodes)
        with open_call(near, far) as (_, call):
            near.cut_off(far)
            (nodes.home / "hold").unlink()
            wait_until(lambda: near.metric("sinew_peers") == 0, "the node is away")
            near.heal(far)

            assert answer(call) == b"first"
            assert (nodes.home / "runs").read_text() == "\n"
            wait_until(lambda: near.metric('sinew_mesh_total{count="calls_resumed"}') > 0, "the call is counted")


def test_a_call_ends_when_the_node_of_its_provider_is_killed(nodes):
    near, far = nodes.mesh(2, listen=("quic",))
    with open_call(near, far) as (_, call):
        far.kill()
        assert call.wait(PATIENCE) != 0
        wait_until(lambda: near.metric('sinew_calls_total{outcome="unknown"}') == 1, "the call is counted")


def test_a_paused_provider_keeps_its_call_and_gets_no_new_one(nodes):
    node = nodes.node(listen=())
    with open_call(node, node) as (provider, call), node.running("serve", "slow", "--echo") as other:
        other.stdout.readline()
        pause(provider)
        wait_until(lambda: "a provider is silent" in node.log.read_text(), "the silence is noticed")
        for _ in range(4):
            assert node.sinew("call", "slow", "new", "--strategy=round-robin").stdout.strip() == b"new"

        (nodes.home / "hold").unlink()
        provider.send_signal(signal.SIGCONT)
        assert answer(call) == b"first"
        wait_until(lambda: b"first" in node.sinew("call", "slow", "x", "--strategy=round-robin").stdout, "it gets calls again")


@pytest.mark.parametrize("silent", ["provider", "node"])
def test_an_idempotent_call_moves_on(nodes, silent):
    near, far = nodes.mesh(2, IMPATIENT, listen=())
    with open_call(near, far, "--idempotent") as (provider, call), near.running("serve", "slow", "--echo") as other:
        other.stdout.readline()
        pause(provider if silent == "provider" else far.process)
        assert answer(call) == b"x"


@pytest.mark.parametrize("silent", ["provider", "node"])
def test_the_answer_of_a_silent_provider_still_counts(nodes, silent):
    near, far = nodes.mesh(2, IMPATIENT, listen=())
    retry = nodes.home / "retry"
    with open_call(near, far, "--idempotent") as (provider, call), near.running("serve", "slow", "--exec", f"touch {retry}; sleep 600") as other:
        other.stdout.readline()
        paused = provider if silent == "provider" else far.process
        pause(paused)
        wait_until(retry.exists, "the call is repeated")

        paused.send_signal(signal.SIGCONT)
        (nodes.home / "hold").unlink()
        assert answer(call) == b"first"
        assert (nodes.home / "runs").read_text() == "\n"


def test_a_dead_member_of_a_queue_group_gets_no_share(nodes):
    node = nodes.node(listen=("quic",))
    member = [SINEW, "sub", "jobs", "--queue=w", "--server", node.url("quic")]
    with node.running("sub", "jobs", "--queue=w", "--count=100") as living:
        with subprocess.Popen(member, env=environment(node.home)) as dead:
            try:
                wait_until(lambda: node.metric("sinew_subscriptions") == 2, "both are members")
            finally:
                dead.kill()

        # The silence after which a member is pinged.
        time.sleep(1.5)
        node.sinew("pub", "jobs", "work", "--count=100")
        assert answer(living).count(b"work") == 100
