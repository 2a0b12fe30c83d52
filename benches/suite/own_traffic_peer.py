"""One peer of `benches/own-traffic`. The arguments are SYSTEM ROLE NAME, and for Sinew its join file and data directory.

Every peer serves a procedure, and prints the number of its peers when that changes. Before that, a peer with the role
`caller` calls the first host until it answers, `writer` sets retained values, and `reader` waits until it has them all.
"""

import importlib
import os
import sys
import time
from collections.abc import Callable

SYSTEM, ROLE, NAME = sys.argv[1:4]
FIRST_PROCEDURE = "host1"
VALUES = 500
VALUE_BYTES = 4_000


def report_peers(count: Callable[[], int]) -> None:
    last = None
    while True:
        if (now := count()) != last:
            print(f"peers {now}", flush=True)
        last = now
        time.sleep(0.5)


def with_sinew() -> None:
    sinew = importlib.import_module("sinew")
    settings = {"mesh.relay_server": True} if ROLE == "relay" else {}
    client = sinew.blocking.embedded(mesh=True, node_name=NAME, invite=sys.argv[4], data_dir=sys.argv[5], settings=settings)
    client.serve(NAME, lambda: "here")

    if ROLE == "caller":
        client.call(FIRST_PROCEDURE, result=str, patient=True, timeout=120)
    elif ROLE == "writer":
        for number in range(VALUES):
            client.publish(f"values.{number}", os.urandom(VALUE_BYTES), retain=True)
        client.flush()
    elif ROLE == "reader":
        view = client.retained("values.>")
        while len(view) < VALUES:
            time.sleep(0.1)

    print("done", flush=True)
    report_peers(lambda: len(client.node.peers))


def with_zenoh() -> None:
    zenoh = importlib.import_module("zenoh")
    config = zenoh.Config()
    # All peers are on one machine, and must not bypass their links.
    config.insert_json5("transport/shared_memory/enabled", "false")
    config.insert_json5("listen/endpoints", '["tcp/0.0.0.0:0"]')
    session = zenoh.open(config)
    _serving = session.declare_queryable(NAME, lambda query: query.reply(NAME, "here"))

    while ROLE == "caller" and not any(reply.ok for reply in session.get(FIRST_PROCEDURE, timeout=5)):
        time.sleep(0.1)

    print("done", flush=True)
    report_peers(lambda: len(session.info.peers_zid()))


if __name__ == "__main__":
    {"sinew": with_sinew, "zenoh": with_zenoh}[SYSTEM]()
