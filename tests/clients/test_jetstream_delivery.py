"""Who gets a consumer's messages when several subscribe or pull."""

import contextlib
import os
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from difference.jetstream import HOUR
from difference.jetstream_client import Client, Message
from jetstream_support import Mesh
from nodes import Node, Nodes, sinew, wait_until
from test_jetstream_logins import token

Connect = Callable[..., Client]


@pytest.fixture
def client() -> Iterator[Connect]:
    with contextlib.ExitStack() as stack:
        yield lambda node, *login: stack.enter_context(Client(node.port("nats"), *login))


def create(owner: Client, name: str, **settings: Any) -> None:
    """Creates a stream and its consumer `c`."""
    assert "error" not in owner.api(f"STREAM.CREATE.{name}", name=name, subjects=[f"{name}.>"])
    assert "error" not in owner.api(f"CONSUMER.CREATE.{name}.c", stream_name=name, config={"durable_name": "c"} | settings)


def store(owner: Client, subject: str, count: int, data: bytes = b"x") -> None:
    for _ in range(count):
        assert b"error" not in owner.request(subject, data).data


def numbers(client: Client, messages: list[Message], count: int) -> list[int]:
    return [message.number("seq") for message in client.wait_for(messages, count)]


def settle(*nodes: Node) -> None:
    for node in nodes:
        node.settle()


def test_all_subscribers_get_all_pushes_in_order_and_the_next_takes_over(mesh: Mesh, client: Connect, name: str) -> None:
    owner = client(mesh[0])
    create(owner, name, deliver_subject=f"to.{name}.c")
    service = owner.subscribe(f"to.{name}.c")
    store(owner, f"{name}.a", 1)
    owner.wait_for(service, 1)
    settle(mesh[0])

    places = [(0, "*", ""), (1, "c", ""), (1, "c", ""), (2, ">", ""), (2, "c", "audit")]
    others = [(other := client(mesh[at]), other.subscribe(f"to.{name}.{last}", group)) for at, last, group in places]
    settle(*mesh)

    large = os.urandom(1 << 20)
    store(owner, f"{name}.a", 1, large)
    store(owner, f"{name}.a", 18)
    assert numbers(owner, service, 20) == list(range(1, 21))
    for other, messages in others:
        assert other.wait_for(messages, 19) == service[1:]

    owner.unsubscribe(service)
    store(owner, f"{name}.a", 10)
    for other, messages in others:
        assert numbers(other, messages, 29) == list(range(2, 31))


def test_a_further_subscriber_gets_heartbeats_and_a_wildcard_does_not(mesh: Mesh, client: Connect, name: str) -> None:
    clients = [client(node) for node in mesh[:2]]
    create(clients[0], name, deliver_subject=f"to.{name}.c", idle_heartbeat=10**8)
    wide = clients[0].subscribe(f"to.{name}.*")
    for one in clients:
        assert one.wait_for(one.subscribe(f"to.{name}.c"), 3)[2].status == "100 Idle Heartbeat"
    assert not wide


def test_a_subscriber_that_stops_reading_is_replaced_and_told_what_it_missed(mesh: Mesh, client: Connect, name: str) -> None:
    stalled, service = (client(mesh[0]) for _ in range(2))
    create(service, name, deliver_subject=f"to.{name}")
    late = stalled.subscribe(f"to.{name}")
    store(service, f"{name}.a", 1)
    stalled.wait_for(late, 1)

    got = service.subscribe(f"to.{name}")
    store(service, f"{name}.a", 89, bytes(1 << 20))
    assert numbers(service, got, 89) == list(range(2, 91))

    stalled.flush()
    store(service, f"{name}.a", 1)
    while late[-1].number("seq") < 91:
        stalled.read()
    assert len(late) + sum(int(message.headers.get("Sinew-Missed", 0)) for message in late) == 91


def test_each_subscription_of_a_connection_gets_what_it_pulls(mesh: Mesh, client: Connect, name: str) -> None:
    owner = client(mesh[0])
    create(owner, name)
    store(owner, f"{name}.a", 3)
    both = [owner.subscribe(f"{owner.inbox}.{last}") for last in ("*", "page")]
    owner.publish(f"$JS.API.CONSUMER.MSG.NEXT.{name}.c", b"3", f"{owner.inbox}.page")
    assert [numbers(owner, messages, 3) for messages in both] == [[1, 2, 3]] * 2


def test_workers_take_turns_wherever_they_are_connected(mesh: Mesh, client: Connect, name: str) -> None:
    shared, single = (client(node) for node in mesh[:2])
    create(shared, name, ack_policy="explicit", ack_wait=HOUR)
    shares = []
    for number, worker in enumerate([shared, shared, shared, single]):
        shares.append(worker.subscribe(f"{worker.inbox}.{number}"))
        worker.publish(f"$JS.API.CONSUMER.MSG.NEXT.{name}.c", b"1000", f"{worker.inbox}.{number}")

    def round_is_even() -> bool:
        for share in shares:
            share.clear()
        store(shared, f"{name}.a", 12)
        while sum(map(len, shares)) < 12:
            shared.flush()
            single.flush()
        return [len(share) for share in shares] == [3] * 4

    # A worker misses its turn while its request is on its way to the leader.
    wait_until(round_is_even, "all four wait in line")


def test_a_copy_needs_the_permission_for_its_stored_topic(nodes: Nodes, client: Connect) -> None:
    sinew(nodes.home, "realm", "new", "plant", "--at", "127.0.0.1:4468", "--dir", nodes.home / "realm")
    node = nodes.node(f"--set=join_file={nodes.home}/realm/join", listen=("quic://127.0.0.1:4468", "nats"))
    owner = client(node, token(node, "--everything"))
    blind = client(node, token(node, "--subscribe", "to.>"))
    limited = client(node, token(node, "--subscribe", ">", "--deny", "subscribe=s.secret"))
    reader = client(node, token(node, "--subscribe", ">"))

    create(owner, "s", deliver_subject="to.c")
    for subject in ("s.secret", "s.open"):
        store(owner, subject, 1)
    nothing = [blind.subscribe("to.c"), blind.subscribe("to.*"), limited.subscribe("_INBOX.>")]
    some = [limited.subscribe("to.c"), limited.subscribe("to.*")]
    assert numbers(owner, owner.subscribe("to.c"), 2) == [1, 2]

    # An inbox is private, and the reader may not publish on the other address.
    for number, address in enumerate([f"{reader.inbox}.pull", "to.pull"]):
        reader.api(f"CONSUMER.CREATE.s.p{number}", stream_name="s", config={"name": f"p{number}", "inactive_threshold": HOUR})
        pulled = reader.subscribe(address)
        reader.publish(f"$JS.API.CONSUMER.MSG.NEXT.s.p{number}", b"2", address)
        assert numbers(reader, pulled, 2) == [1, 2]

    store(owner, "s.open", 1)
    assert [numbers(limited, messages, 2) for messages in some] == [[2, 3]] * 2
    blind.flush()
    assert not any(nothing)


def test_a_request_to_a_requester_that_has_left_has_no_responders(mesh: Mesh, client: Connect, name: str) -> None:
    requester, responder = (client(node) for node in mesh[:2])
    requests = responder.subscribe(name)
    settle(mesh[1])
    chunks = requester.subscribe(f"_INBOX.{name}")
    requester.publish(name, b"", f"_INBOX.{name}")
    [request] = responder.wait_for(requests, 1)

    requester.unsubscribe(chunks)
    settle(mesh[0])
    assert responder.request(request.reply).status == "503"
