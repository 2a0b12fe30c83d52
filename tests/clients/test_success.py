"""With default settings, success means that it happened."""

import json
import socket

from mqtt_client import V5
from nodes import pause, wait_until

FAILURE = 1
TIMED_OUT = 3


def report(node, *arguments):
    done = node.sinew("pub", *arguments, "--level=acked", "--timeout=3s", "--json", check=False)
    return done.returncode, json.loads(done.stdout)


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"/ip4/127.0.0.1/tcp/{server.getsockname()[1]}"


def test_a_plain_publish_fails_if_its_stream_refuses_it(nodes):
    node = nodes.node()
    node.sinew("stream", "create", "orders", "--keep-count=1", "--full=refuse")
    node.sinew("pub", "orders.new", "first")

    refused = node.sinew("pub", "orders.new", "second", check=False)
    assert refused.returncode == FAILURE and b"full" in refused.stderr


def test_a_plain_publish_may_have_failed_if_the_store_is_silent(nodes):
    replica, other = nodes.mesh(2, "--set=store.replica=on-request")
    replica.sinew("stream", "create", "orders")
    replica.pause()

    other.sinew("pub", "weather", "live")
    silent = other.sinew("pub", "orders.new", "first", "--timeout=2s", check=False)
    assert silent.returncode == TIMED_OUT and b"may still be stored" in silent.stderr


def test_an_empty_seed_holds_its_acknowledgements_and_says_why(nodes):
    own, *others = [free_address() for _ in range(3)]
    seed = nodes.node("--mesh", own, *[f"--bootstrap={address}" for address in (own, *others)])

    held = seed.sinew("pub", "orders.new", "first", "--level=acked", "--timeout=8s", check=False)
    assert held.returncode == TIMED_OUT and b"store.expected" in held.stderr

    nodes.node("--mesh", others[0], *[f"--bootstrap={address}" for address in (own, *others)])
    wait_until(lambda: seed.metric("sinew_peers") == 1, "the seeds have met")
    with seed.running("sub", "orders.new", "--count=1") as reader:
        wait_until(lambda: report(seed, "orders.new", "second")[1].get("delivered"), "the message is acknowledged")
        assert reader.wait() == 0


def test_an_acknowledged_retained_value_outlives_a_kill(nodes, mqtt):
    node = nodes.node()
    for round_number in range(3):
        device = mqtt(node)
        for value in range(20):
            assert device.publish("lamp", f"{round_number}.{value}", retain=True) in (0, 0x10)
        node.sinew("pub", "door", round_number, "--retain")
        node.kill()

        node.start()
        for topic, value in (("lamp", f"{round_number}.19"), ("door", str(round_number))):
            assert node.sinew("sub", topic, "--last", "--count=1", "--raw").stdout.strip().decode() == value


def test_a_publisher_learns_that_its_value_was_not_retained(nodes):
    node = nodes.node("--set=limits.retained_values=1")
    node.sinew("pub", "a", "kept", "--retain")

    refused = node.sinew("pub", "b", "refused", "--retain", check=False)
    assert refused.returncode == FAILURE and b"limits.retained_values" in refused.stderr


def test_a_report_counts_the_subscriber_of_a_lost_node(nodes):
    here, there, _ = nodes.mesh(3)
    with there.running("sub", "stop"):
        wait_until(lambda: report(here, "stop", "now")[1]["delivered"] == 1, "the subscriber confirms")
        there.pause()
        wait_until(lambda: here.metric("sinew_peers") == 1, "the node is down")

        code, result = report(here, "stop", "now")
        assert code != 0 and (result["matched"], result["delivered"]) == (1, 0)
        assert report(here, "other", "now")[1]["matched"] == 0


def test_a_retry_claims_no_more_than_the_first_attempt(nodes):
    node = nodes.node()
    with node.running("sub", "stop") as reader:
        wait_until(lambda: report(node, "stop", "now")[1]["delivered"] == 1, "the subscriber confirms")
        assert [report(node, "stop", "now", "--id=read")[0] for _ in range(2)] == [0, 0]

        pause(reader)
        assert all(report(node, "stop", "now", "--id=unread")[0] != 0 for _ in range(2))

    # Otherwise a publisher that only wants its message stored would repeat it in vain.
    wait_until(lambda: report(node, "stop", "now", "--id=unread")[0] == 0, "a retry is complete without a subscriber")


def test_an_offline_session_keeps_what_was_acknowledged_or_reported(nodes, mqtt):
    node = nodes.node()
    session = {"version": V5, "id": "device", "clean": False, "SessionExpiryInterval": 3_600}
    device = mqtt(node, **session)
    device.subscribe("commands")
    device.paho.disconnect()
    wait_until(lambda: node.metric("sinew_mqtt_offline_sessions") == 1, "the session is offline")

    sender = mqtt(node)
    for number in range(1_100):
        assert sender.publish("commands", str(number)) == 0
    node.sinew("pub", "commands", "reported", "--require-subscribers")

    device = mqtt(node, **session)
    assert [device.messages.get(timeout=30).payload.decode() for _ in range(1_101)] == [*map(str, range(1_100)), "reported"]


def test_a_watch_learns_of_a_purge(nodes):
    node = nodes.node()
    node.sinew("kv", "put", "keys/old", "secret")
    with node.running("kv", "watch", "keys") as watch:
        assert watch.stdout.readline() == b"old = secret\n"
        node.sinew("stream", "purge", "keys")
        assert watch.stdout.readline() == b"old deleted\n"


def test_the_check_counts_dead_letters_and_stays_ok(nodes):
    node = nodes.node()
    node.sinew("queue", "push", "mail", "job")
    node.sinew("queue", "work", "mail", "--exec=exit 1", "--max-deliveries=1", "--count=1", check=False)

    def check():
        return node.sinew("check", "--admin", node.ready["admin"], "--window=10ms", "--cpu-wait-warning=100").stdout

    wait_until(lambda: b"1 dead letter" in check(), "the check counts the letter")
    assert json.loads(node.sinew("stream", "info", "dead-letters", "--json").stdout)["keep_ms"] is None


def test_a_call_says_that_it_ignores_its_standard_input(nodes):
    node = nodes.node()
    assert b"pass '-'" in node.sinew("call", "nobody", "--timeout=1s", input=b"x", check=False).stderr
