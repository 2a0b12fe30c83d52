"""One peer of `benches/mesh/own-traffic`. The arguments are SYSTEM ROLE NAME, and for Sinew its join file and data directory.

Every peer serves a procedure, and prints the number of its peers when that changes. Before that, a peer with the role
`caller` calls the first host until it answers, `writer` sets retained values, and `reader` waits until it has them all.

In a fleet, each `robot` changes its state now and then. The `dispatcher` follows these states, and keeps calling the first
host. It prints the outcome of each call.
"""

import importlib
import itertools
import os
import sys
import threading
import time
from collections.abc import Callable

SYSTEM, ROLE, NAME = sys.argv[1:4]
FIRST_PROCEDURE = "host1"
VALUES = 500
VALUE_BYTES = 4_000
UPDATE_SECS = 7


def keep_updating(update: Callable[[str], object]) -> None:
    def work() -> None:
        for number in itertools.count():
            time.sleep(UPDATE_SECS)
            update(f"pallet {number}")
            print("update", flush=True)

    threading.Thread(target=work, daemon=True).start()


def keep_calling(is_answered: Callable[[], bool]) -> None:
    def work() -> None:
        while True:
            print("answer" if is_answered() else "silence", flush=True)
            time.sleep(1)

    threading.Thread(target=work, daemon=True).start()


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

    def is_answered() -> bool:
        try:
            return bool(client.call(FIRST_PROCEDURE, result=str, timeout=5))
        except sinew.Error:
            return False

    if ROLE == "robot":
        announcement = client.announce(f"online.{NAME}")
        keep_updating(lambda task: announcement.update({"task": task}))
    elif ROLE == "dispatcher":
        _view = client.presence("online.")
        keep_calling(is_answered)
    elif ROLE == "caller":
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
    config.insert_json5("listen/endpoints", '["tcp/0.0.0.0:0"]')
    session = zenoh.open(config)
    _serving = session.declare_queryable(NAME, lambda query: query.reply(NAME, "here"))

    def is_answered() -> bool:
        return any(reply.ok for reply in session.get(FIRST_PROCEDURE, timeout=5))

    if ROLE == "robot":
        keep_updating(lambda task: session.put(f"online/{NAME}", task))
    elif ROLE == "dispatcher":
        _view = session.declare_subscriber("online/*", lambda _sample: None)
        keep_calling(is_answered)

    while ROLE == "caller" and not is_answered():
        time.sleep(0.1)

    print("done", flush=True)
    report_peers(lambda: len(session.info.peers_zid()))


if __name__ == "__main__":
    {"sinew": with_sinew, "zenoh": with_zenoh}[SYSTEM]()
