"""A W3C trace context passes through every protocol, and through the commands of a script."""

import http.client
import json
from collections.abc import Callable

import nats

from mqtt_client import Client
from nodes import PATIENCE, SINEW, Nodes

PARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
TRACE = {"Traceparent": PARENT, "TraceState": "a=1,b=2"}
SEEN = f"{PARENT} a=1,b=2\n".encode()


async def test_a_nested_call_has_the_trace_of_any_protocol(nodes: Nodes, mqtt: Callable[..., Client]) -> None:
    node = nodes.node()
    with (
        node.running("serve", "inner", "--exec", "echo $TRACEPARENT $TRACESTATE") as inner,
        node.running("serve", "outer", "--exec", f"{SINEW} call inner x --server {node.url('tls')}") as outer,
    ):
        assert inner.stdout.readline() and outer.stdout.readline()

        connection = http.client.HTTPConnection("127.0.0.1", node.port("http"), timeout=PATIENCE)
        connection.putrequest("POST", "/req/outer")
        for header in ("Traceparent", PARENT), ("TraceState", "a=1"), ("tracestate", "b=2"):
            connection.putheader(*header)
        connection.endheaders()
        assert connection.getresponse().read() == SEEN
        connection.close()

        device = mqtt(node)
        device.subscribe("answer")
        device.publish("outer", ResponseTopic="answer", UserProperty=list(TRACE.items()))
        assert device.next().payload == SEEN

        async with await nats.connect(node.url("nats")) as client:
            watcher = await client.subscribe("outer")
            assert (await client.request("outer", timeout=PATIENCE, headers=TRACE)).data == SEEN
            assert (await watcher.next_msg(PATIENCE)).headers == TRACE, "a subscriber gets the publisher's spelling"


def test_the_jobs_and_messages_of_a_script_have_its_trace(nodes: Nodes) -> None:
    node = nodes.node(listen=())
    server = f"--server {node.url('tls')}"
    with node.running("serve", "outer", "--exec", f"{SINEW} queue push jobs x {server}") as outer:
        assert outer.stdout.readline()
        node.sinew("call", "outer", "x", f"--header=traceparent={PARENT}")

    node.sinew("queue", "work", "jobs", "--count=1", "--exec", f"{SINEW} pub done x --retain {server}")
    message = json.loads(node.sinew("sub", "done", "--last", "--count=1", "--json").stdout)
    assert message["headers"]["traceparent"] == PARENT
