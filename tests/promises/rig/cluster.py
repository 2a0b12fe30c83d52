"""Nodes that all have a replica. The clients write to `STREAM`, `BUCKET` and `LOCKS`, and the events to the stream `probe`."""

import argparse
import pathlib
import re
import time
from typing import Any

from suite.process import Failed, Process, Run, wait_until

from ..history import History, Stored, Violation, now
from .host import PATIENCE_SECS, Host
from .network import make_bridge

STREAM = "load"
BUCKET = "keys"
LOCKS = "locks"
# The default of ten minutes would leave no time for other events.
HEAL_SOON = "--set=store.heal_after=10s"
# The topic and payload of the messages in `STREAM` that are no client's.
FILLER = (f"{STREAM}.filler", "x")


def is_well(replica: dict[str, Any]) -> bool:
    can_write = replica["up"] and not replica["full"] and not replica.get("stalled")
    return bool(can_write and replica["behind"] < 64 and replica["role"] in ("leader", "follower"))


def are_on(replicas: list[dict[str, Any]], hosts: list[Host]) -> bool:
    return all(map(is_well, replicas)) and sorted(replica["node"] for replica in replicas) == sorted(host.life.id for host in hosts)


def panics(run: Run) -> list[Violation]:
    found = {log.name: re.search(".*panicked.*", log.read_text(errors="replace")) for log in node_logs(run)}
    return [Violation(name, "the node has panicked", now(), panic.group()) for name, panic in found.items() if panic]


def node_logs(run: Run) -> list[pathlib.Path]:
    return [log for name in ("n", "hub", "leaf") for log in run.scratch.glob(f"{name}*.err")]


class Cluster:
    def __init__(self, run: Run, history: History, options: argparse.Namespace, on_images: bool) -> None:
        self.run = run
        self.history = history
        # The processes that run jobs.
        self.workers: dict[int, Process] = {}
        make_bridge()

        old = options.old_nodes if options.old else 0
        binaries = [options.old if index < old else options.sinew for index in range(options.nodes)]
        self.hosts = [Host(run, history, binary, number, options.transport, on_images) for number, binary in enumerate(binaries, 1)]
        history.old_nodes = [host.name for host in self.hosts[:old]]

        # It has no clients, and runs only within an event.
        self.spare = Host(run, history, options.sinew, options.nodes + 1, options.transport, on_images)

        for host in [*self.hosts, self.spare]:
            host.flags += [f"--bootstrap={other.mesh}" for other in self.hosts if other is not host]
            if host.name not in history.old_nodes:
                host.flags.append(HEAL_SOON)

    def create(self) -> None:
        self.start(self.hosts)

        first = self.hosts[0]
        wait_until("the nodes to meet", lambda: first.admin("peers", "--json").stdout.count('"state":"up"') == len(self.hosts) - 1, PATIENCE_SECS, 0.5)

        first.must("stream", "create", "probe", "--keep=30m", "--replicas", len(self.hosts))
        # A client may repeat an id for as long as a fault lasts.
        first.must("stream", "create", STREAM, "--dedup=10m")
        first.must("kv", "create", BUCKET, "--history", 10**9)
        first.must("kv", "create", LOCKS)
        self.settle()

    def without(self, host: Host) -> list[Host]:
        """The others, beginning with the next one."""
        index = self.hosts.index(host)
        return self.hosts[index + 1 :] + self.hosts[:index]

    def start(self, hosts: list[Host]) -> None:
        for host in hosts:
            host.launch()

        for host in hosts:
            host.wait_until_ready()

    def settle(self, hosts: list[Host] | None = None) -> Host:
        """Waits until just these have replicas, which follow one leader, have caught up and name no problem. Returns that leader."""
        hosts = hosts or self.hosts
        end = now() + PATIENCE_SECS
        while True:
            leaders = set()
            for host in hosts:
                if not host.is_running():
                    raise Failed(f"{host.name} has ended by itself: {host.process.complaint()}")

                status = host.status()
                leaders.add(status.get("leader"))
                if None in leaders or len(leaders) > 1 or status["problem"] or not are_on(status["replicas"], hosts):
                    break
            else:
                if found := [host for host in hosts if host.name in leaders]:
                    return found[0]

            if now() > end:
                raise Failed(f"the replicas have not settled within {PATIENCE_SECS} s; {host.name} says {status}")
            time.sleep(0.5)

    def cut_off(self, alone: Host) -> None:
        alone.drop_packets_from(self.without(alone))
        for host in self.without(alone):
            host.drop_packets_from([alone])

    def repair(self) -> None:
        for host in self.hosts:
            host.network.heal()
            host.disk.free()

        self.start([host for host in self.hosts if not host.is_running()])

    def read_everywhere(self) -> dict[str, list[Stored]]:
        """Reads up to a last message, because a follower may be behind."""
        for host in self.hosts:
            # Behind the unacknowledged messages that this node may still hold.
            host.must("pub", *FILLER, "--level=acked")
        last = self.hosts[0].must("pub", *FILLER, "--level=durable")[0]["seq"]

        streams = {}
        for host in self.hosts:
            rows = [row for row in host.must("sub", f"{STREAM}.>", "--from=first", "--count", last) if "seq" in row]
            if [row["seq"] for row in rows] != list(range(1, last + 1)):
                raise Failed(f"the stream on {host.name} does not have the numbers from 1 to {last}")
            streams[host.name] = [Stored.of(row["seq"], row["payload"]) for row in rows if (row["topic"], row["payload"]) != FILLER]

        return streams

    def read_keys(self) -> dict[str, list[tuple[int, int]]]:
        leader = self.settle()
        keys = {operation.key for operation in self.history.key_operations if operation.revision}
        return {key: [(row["revision"], int(row["value"])) for row in leader.must("kv", "history", f"{BUCKET}/{key}")] for key in keys}

    def close(self) -> None:
        for host in self.hosts:
            host.process.child.kill()
            host.process.stop()

        self.history.failures += panics(self.run)
