"""A command without a server reaches the node on its host."""

import contextlib
import socket
import subprocess
import threading

from nodes import PATIENCE, SINEW, Nodes, environment, wait_until

DEFAULT = ("127.0.0.1", 4400)


def copy(source, sink):
    with contextlib.suppress(OSError), source:
        while data := source.recv(65536):
            sink.sendall(data)


def test_it_uses_the_local_socket(nodes: Nodes) -> None:
    node = nodes.node(listen=["tls://{}:{}".format(*DEFAULT)])
    with subprocess.Popen([SINEW, "sub", "t"], env=environment(node.home)) as subscriber:
        try:
            wait_until(lambda: node.metric("sinew_subscriptions") == 1, "it has subscribed")
            assert [client["transport"] for client in node.api("clients") if client["subscriptions"]] == ["local"]
        finally:
            subscriber.kill()


def test_it_uses_tls_even_if_a_starting_node_answers_over_quic_first(nodes):
    node = nodes.node(listen=["quic://{}:{}".format(*DEFAULT)])
    with socket.create_server(DEFAULT) as tls, subprocess.Popen([SINEW, "sub", "t"], env=environment(node.home)) as subscriber:
        try:
            tls.settimeout(PATIENCE)
            tls.accept()[0].close()
            ends = tls.accept()[0], socket.create_connection(("127.0.0.1", node.port("tls")))
            for source, sink in ends, ends[::-1]:
                threading.Thread(target=copy, args=(source, sink), daemon=True).start()
            wait_until(lambda: node.metric("sinew_subscriptions") == 1, "it has subscribed")
            assert [client["transport"] for client in node.api("clients") if client["subscriptions"]] == ["tls"]
        finally:
            subscriber.kill()
