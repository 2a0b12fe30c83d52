"""A firewall closes the direct path between two followers, and opens it again. Calls between them are open all the while."""

import json
import random
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from ..events import expect, until
from ..rig.cluster import Cluster
from ..rig.host import PATIENCE_SECS, PORTS, Host

CALLS = ["a", "b", "c", "d"]

# A link could also take the UDP path of the overlay, which is left with TCP.
DIRECT = f"meta l4proto . th dport {{ udp . 0-65535, tcp . {PORTS['tls']} }}"


def path(near: Host, far: Host) -> str:
    rows = map(json.loads, near.admin("peers", "--json").stdout.splitlines())
    return next((str(row["path"]) for row in rows if row["node"] == far.life.id), "")


def change(near: Host, far: Host) -> None:
    near.tell(f"loses its direct path to {far.name}")
    near.network.drop_packets_from([far.ip], DIRECT)
    far.network.drop_packets_from([near.ip], DIRECT)
    until("a link over the overlay", lambda: path(near, far) in ("overlay direct", "relayed"))

    near.tell("has it again")
    near.network.heal()
    far.network.heal()
    until("a direct link", lambda: path(near, far) in ("quic", "tls"))


def happen(cluster: Cluster, chance: random.Random) -> None:
    leader = cluster.settle()
    near, far = chance.sample([host for host in cluster.hosts if host is not leader], 2)
    service = f"across.{len(cluster.history.events)}"

    with tempfile.TemporaryDirectory() as directory, ThreadPoolExecutor(len(CALLS)) as pool:
        runs = Path(directory, "runs")
        hold = Path(directory, "hold")
        runs.touch()
        hold.touch()

        script = f"echo $(cat) >>{runs}; while [ -e {hold} ]; do sleep 0.5; done"
        provider = cluster.run.start([far.binary, "serve", service, "--exec", script, *far.login, "--server", far.server])
        until("the provider", lambda: service in near.sinew("svc", "ls").stdout)

        calls = [pool.submit(near.sinew, "call", service, name, f"--deadline={PATIENCE_SECS}s") for name in CALLS]
        try:
            until("the calls to run", lambda: len(runs.read_text().split()) >= len(CALLS))
            change(near, far)
        finally:
            hold.unlink()

        for call in calls:
            expect(call.result().returncode == 0, f"a call has failed: {call.result().stderr.strip()}")
        expect(sorted(runs.read_text().split()) == CALLS, "a call ran again")

        provider.signal("SIGTERM")
        provider.end(PATIENCE_SECS)
