"""A drain and the publishes that wait for their results."""

import subprocess

from nodes import PATIENCE, SINEW, Nodes, environment


def test_a_drain_costs_no_acked_publish_its_result(nodes: Nodes) -> None:
    staying, leaving = nodes.mesh(2)
    staying.sinew("stream", "create", "orders", "--replicas=1")
    servers = [f"--server={node.url('tls')}" for node in (leaving, staying)]
    command = [SINEW, "pub", "orders.new", "x", "--level=acked", "--count=5000", "--rate=1000", "--timeout=25s", *servers]

    with subprocess.Popen(command, env=environment(nodes.home), stderr=subprocess.PIPE) as publisher:
        staying.sinew("sub", "orders.>", "--from=first", "--count=100")
        leaving.stop()
        _, complaint = publisher.communicate(timeout=PATIENCE)

    assert publisher.returncode == 0, complaint
    assert len(staying.sinew("sub", "orders.>", "--from=first", "--no-follow", "--quiet").stdout.splitlines()) == 5000
