"""Two programs without a server: each has an embedded node of Sinew, or is a peer of Zenoh."""

# mypy: disable-error-code="import-not-found, import-untyped"
import json
import time
from collections.abc import Callable
from typing import Any

ADDRESS = "127.0.0.1:17000"


class SinewPeer:
    def __init__(self, _serves: bool, is_far: bool) -> None:
        import sinew

        self.client: Any = sinew.blocking.embedded(mesh=ADDRESS, settings={"mesh.unix_links": False} if is_far else {})

    def serve(self, echo: Callable[[bytes], bytes]) -> None:
        self.client.serve("echo", echo)

    def call(self, body: bytes) -> bytes:
        return self.client.call("echo", body, patient=True)


class ZenohPeer:
    """Its small messages take TCP wherever the other peer is."""

    def __init__(self, serves: bool, _is_far: bool) -> None:
        import zenoh

        config = zenoh.Config()
        config.insert_json5("scouting/multicast/enabled", "false")
        config.insert_json5("listen/endpoints", json.dumps([f"tcp/{ADDRESS}"] if serves else []))
        config.insert_json5("connect/endpoints", json.dumps([] if serves else [f"tcp/{ADDRESS}"]))
        self.session: Any = zenoh.open(config)
        self.querier = self.session.declare_querier("echo", consolidation=zenoh.ConsolidationMode.NONE)

    def serve(self, echo: Callable[[bytes], bytes]) -> None:
        self.queryable = self.session.declare_queryable("echo", lambda query: query.reply("echo", echo(query.payload.to_bytes())))

    def call(self, body: bytes) -> bytes:
        """A query has no reply until the session has learned of the other end."""
        while True:
            for reply in self.querier.get(payload=body):
                return reply.ok.payload.to_bytes()

            time.sleep(0.001)


def embedded_peer(system: str, serves: bool, is_far: bool) -> SinewPeer | ZenohPeer:
    """Far peers link as those of two hosts do."""
    return (SinewPeer if system == "sinew" else ZenohPeer)(serves, is_far)
