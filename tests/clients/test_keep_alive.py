"""An MQTT client times out only if it is silent, not if the node leaves its pings unread."""

import contextlib
import socket
import time

from nodes import PATIENCE

PINGREQ, PINGRESP = b"\xc0\0", b"\xd0\0"
# Longer than the timeout of 1.5 s.
PAUSE = 2.5


def connect(stack, node, keep_alive=1):
    client = stack.enter_context(socket.create_connection(("127.0.0.1", node.port("mqtt")), PATIENCE))
    client.sendall(b"\x10\x0c\0\x04MQTT\x04\x02\0%c\0\0" % keep_alive)
    assert client.recv(4) == b"\x20\x02\0\0"
    return client


def test_a_stalled_node_closes_only_the_silent_clients(nodes):
    node = nodes.node()
    with contextlib.ExitStack() as stack:
        silent, *pinging = (connect(stack, node) for _ in range(20))
        node.pause()
        time.sleep(PAUSE)
        for client in pinging:
            client.sendall(PINGREQ)
        node.resume()
        assert [client.recv(2) for client in pinging] == [PINGRESP] * len(pinging)
        assert silent.recv(2) == b""


def test_a_publisher_that_is_held_back_stays_connected(nodes):
    node = nodes.node()
    # A megabyte at QoS 1. A hundred of them overfill the queue of a subscriber that does not read, which blocks the publisher for 5 s.
    message, count = b"\x32\x80\x80\x40\0\x01t\0\x01".ljust(4 + (1 << 20)), 100
    with contextlib.ExitStack() as stack:
        subscriber = connect(stack, node, keep_alive=0)
        subscriber.sendall(b"\x82\x06\0\x01\0\x01t\x01")
        assert subscriber.recv(5) == b"\x90\x03\0\x01\x01"
        publisher = connect(stack, node)
        for _ in range(count):
            publisher.sendall(message)
        assert stack.enter_context(publisher.makefile("rb")).read(4 * count) == b"\x40\x02\0\x01" * count
