"""A client that has nothing of this repository but the page on the protocol."""

import json
import os
import subprocess
import sys

from nodes import HERE, PATIENCE, SINEW, environment, sinew, wait_until

MANUAL = os.environ.get("MANUAL_DIR") or HERE.parents[1]


def test_a_python_client_publishes_and_subscribes_over_tls(nodes, request):
    node = nodes.node(listen=("quic", f"unix://{nodes.home}/sinew.sock"))

    def python(*arguments):
        return [sys.executable, f"{MANUAL}/examples/clients/sinew.py", *arguments, "127.0.0.1", str(node.port("tls"))]

    def subscribe(command):
        before = node.metric("sinew_subscriptions")
        process = subprocess.Popen(command, env=environment(nodes.home), stdout=subprocess.PIPE, encoding="utf-8")
        request.addfinalizer(process.communicate)
        request.addfinalizer(process.kill)
        wait_until(lambda: node.metric("sinew_subscriptions") == before + 1, "it has subscribed")
        return process.stdout

    heard = subscribe(python("sub", "sensors.>"))
    other = subscribe([SINEW, "sub", "--server", node.url("quic"), "--format=topic", "sensors.>"])
    assert subprocess.check_output(python("pub", "sensors.kitchen", "21.5 °C"), timeout=PATIENCE) == b"2 subscribers\n"

    # What is confirmed has been taken by the application, and headers and ids don't get in its way.
    confirmed = ("--level=acked", "--json", "--header=unit=C", "--id=7")
    result = sinew(nodes.home, "pub", "--server", node.url("unix"), "sensors.attic", "30", *confirmed)
    assert json.loads(result.stdout)["delivered"] == 2

    for expected in "sensors.kitchen 21.5 °C\n", "sensors.attic 30\n":
        assert heard.readline() == expected
        assert other.readline().split() == expected.split()
