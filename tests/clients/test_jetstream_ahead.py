"""A single replica leases ahead for a quick worker, and no client can tell.

On a busy machine the worker may be too slow for that, with the same results. The store's simulation has one that never is.
"""

import itertools
import json
import socket

import pytest

from difference.jetstream import HOUR
from difference.jetstream_client import Client
from nodes import Nodes, wait_until

# The consumer wants every second message.
WANTED = 60
# After so many quick pulls, messages are leased ahead.
STREAK = 20
NAMES = (f"s{number}" for number in itertools.count())


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Nodes(tmp_path_factory.mktemp("ahead")) as nodes:
        yield nodes.node()


def call(client, path, **body):
    answer = client.api(path, **body)
    assert "error" not in answer, answer
    return answer


def define(client, name, **settings):
    config = {
        "durable_name": "c",
        "ack_policy": "explicit",
        "ack_wait": HOUR,
        "filter_subject": f"{name}.a",
    }
    call(
        client, f"CONSUMER.CREATE.{name}.c", stream_name=name, config=config | settings
    )


def pull(client, name, **options):
    return client.request(
        f"$JS.API.CONSUMER.MSG.NEXT.{name}.c",
        json.dumps({"batch": 1} | options).encode(),
    )


def numbers(message):
    return [
        message.number(part) for part in ("seq", "delivery", "deliveries", "pending")
    ]


def work(client, name, first=STREAK + 1, last=WANTED):
    for count in range(first, last + 1):
        message = pull(client, name)
        assert numbers(message) == [2 * count, count, 1, WANTED - count]
        client.publish(message.reply, b"")


def begin(worker, **settings):
    name = next(NAMES)
    call(worker, f"STREAM.CREATE.{name}", name=name, subjects=[f"{name}.>"])
    for token in "ba" * WANTED:
        worker.publish(f"{name}.{token}", b"x", f"{worker.inbox}.reply")
    worker.wait_for(worker.replies, 2 * WANTED).clear()

    define(worker, name, **settings)
    work(worker, name, 1, STREAK)
    return name


def info(worker, other, name):
    found = call(other, f"CONSUMER.INFO.{name}.c")
    assert (found["delivered"]["consumer_seq"], found["delivered"]["stream_seq"]) == (
        STREAK,
        2 * STREAK,
    )
    assert (found["num_pending"], found["num_redelivered"]) == (WANTED - STREAK, 0)
    wait_until(
        lambda: call(other, f"CONSUMER.INFO.{name}.c")["num_ack_pending"] == 0,
        "the last acknowledgement",
    )


def second_worker(worker, other, name):
    work(other, name, last=STREAK + 1)
    work(worker, name, first=STREAK + 2)


def disconnect(worker, other, name):
    worker.socket.shutdown(socket.SHUT_WR)
    info(worker, other, name)
    work(other, name)


def purge(worker, other, name):
    call(other, f"STREAM.PURGE.{name}", keep=1)
    assert numbers(pull(worker, name)) == [2 * WANTED, STREAK + 1, 1, 0]


def delete_message(worker, other, name):
    call(other, f"STREAM.MSG.DELETE.{name}", seq=2 * STREAK + 2, no_erase=True)
    assert numbers(pull(worker, name)) == [
        2 * STREAK + 4,
        STREAK + 1,
        1,
        WANTED - STREAK - 2,
    ]


def delete_consumer(worker, other, name):
    call(other, f"CONSUMER.DELETE.{name}.c")
    assert pull(worker, name).status[:3] in ("409", "503")


def pause(worker, other, name):
    call(other, f"CONSUMER.PAUSE.{name}.c", pause_until="2200-01-01T00:00:00Z")
    assert pull(worker, name, no_wait=True).status[:3] in ("404", "408")


def new_filter(worker, other, name):
    define(other, name, filter_subject=f"{name}.b")
    assert numbers(pull(other, name)) == [
        2 * STREAK + 1,
        STREAK + 1,
        1,
        WANTED - STREAK - 1,
    ]


def nak(worker, other, name):
    other.request(pull(worker, name).reply, b"-NAK")
    assert numbers(pull(worker, name)) == [
        2 * STREAK + 2,
        STREAK + 2,
        2,
        WANTED - STREAK - 1,
    ]


def too_large(worker, other, name):
    assert pull(worker, name, max_bytes=1).status.startswith("409")
    work(worker, name, last=STREAK + 3)


@pytest.mark.parametrize(
    "event",
    [
        info,
        second_worker,
        disconnect,
        purge,
        delete_message,
        delete_consumer,
        pause,
        new_filter,
        nak,
        too_large,
    ],
)
def test_what_is_leased_ahead_is_recalled_without_a_trace(node, event):
    with Client(node.port("nats")) as worker, Client(node.port("nats")) as other:
        event(worker, other, begin(worker))


def test_a_consumer_with_a_limit_of_deliveries_gets_nothing_ahead(nodes):
    node = nodes.node()
    with Client(node.port("nats")) as worker:
        work(worker, begin(worker, max_deliver=5))
    assert node.metric("sinew_leased_ahead_total") == 0
