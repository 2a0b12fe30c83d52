"""Reports and errors say which nodes are missing."""

import urllib.error
import urllib.request

import pytest
from conftest import PATIENCE, pause, program, wait_until

import sinew

ROBOT = """
    with sinew.blocking.embedded(mesh=sys.argv[1]) as client, client.subscribe("news"):
        client.serve("robot.name", lambda _: "here")
        print(client.node.id)
        sys.stdin.read()
"""


def test_a_report_and_a_failed_call_name_the_missing_node(start, meeting_point):
    with sinew.blocking.embedded(mesh=meeting_point, listen="http://127.0.0.1:0") as client:
        robot = start(*program(ROBOT), meeting_point)
        node = robot.stdout.readline().strip()
        assert client.call("robot.name", result=str, patient=True, timeout=PATIENCE) == "here"
        wait_until(lambda: client.publish_reported("news", 1).matched == 1)

        pause(robot)
        wait_until(lambda: client.node.peers == [])
        assert client.publish_reported("news", 1).unreachable == 1
        assert client.publish_reported("other", 1).unreachable == 0

        advice = rf"robot\.name.*a missing node may have it: {node[-8:]}.*sinew forget"
        with pytest.raises(sinew.Error, match=advice):
            client.call("robot.name")
        with pytest.raises(sinew.Error, match="a missing node may have it"):
            list(client.gather("robot.name"))
        with pytest.raises(sinew.Error, match="a missing node may have it"):
            client.lookup("robot.name")

        http = next(address for address in client.node.addresses if address.startswith("http"))
        with pytest.raises(urllib.error.HTTPError) as failed:
            urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"{http}/req/robot.name", b"")
        assert "a missing node may have it" in failed.value.read().decode()
