"""A node tells the others when a node on its host has crashed."""

import subprocess
from collections.abc import Callable

from conftest import PATIENCE, pause, program, wait_until

import sinew

ROBOT = """
    with sinew.blocking.embedded(mesh=sys.argv[1]) as client, client.subscribe(sys.argv[2]):
        client.serve(sys.argv[2], lambda _: "here")
        sys.stdin.read()
"""


def test_a_crashed_node_stops_counting_as_missing_and_a_frozen_one_does_not(
    start: Callable[..., subprocess.Popen[str]], meeting_point: str
) -> None:
    # Without a Unix socket, this node stands for one on another host.
    with sinew.blocking.embedded(mesh=meeting_point, settings={"mesh.unix_links": "false"}) as client:
        robots = {name: start(*program(ROBOT), meeting_point, name) for name in ("witness", "frozen", "killed")}
        for name in robots:
            assert client.call(name, result=str, patient=True, timeout=PATIENCE) == "here"
        wait_until(lambda: all(client.publish_reported(name, 1).matched == 1 for name in robots))

        pause(robots["frozen"])
        robots["killed"].kill()
        wait_until(lambda: len(client.node.peers) == 1)

        wait_until(lambda: client.publish_reported("killed", 1).unreachable == 0)
        assert client.lookup_report("killed").complete
        assert client.publish_reported("frozen", 1).unreachable == 1
        assert not client.lookup_report("frozen").complete
