"""The nodes of a run. The clients write to `STREAM`, `STATUS`, `TRIMMED`, `BUCKET` and `LOCKS`, and the events to the stream `probe`."""

import argparse
import asyncio
import datetime
import itertools
import pathlib
import re
import shutil
import threading
import time
from typing import Any

import nats
from suite.process import Failed, Process, Run, wait_until

from ..history import History, Status, Stored, Violation, now
from ..setups import Setup
from .balancer import Balancer
from .host import PATIENCE_SECS, PORTS, Host
from .logins import Login, Realm
from .network import BRIDGE_IP, make_bridge

STREAM = "load"
TELLER_ACK_WAIT_SECS = 3
BUCKET = "keys"
LOCKS = "locks"
# The stream of the devices with wills.
STATUS = "status"
# A stream that keeps only so many messages per topic.
TRIMMED = "trimmed"
TRIMMED_TO = 2
# The default of ten minutes would leave no time for other events.
HEAL_SOON = "--set=store.heal_after=10s"
# A client may repeat an id for as long as a fault lasts.
DEDUP_SECS = 600
# The topic and payload of the messages in `STREAM` that are no client's.
FILLER = (f"{STREAM}.filler", "x")


def is_well(replica: dict[str, Any]) -> bool:
    can_write = replica["up"] and not replica["full"] and not replica.get("stalled")
    return bool(can_write and replica["behind"] < 64 and replica["role"] in ("leader", "follower", "spare"))


def are_on(replicas: list[dict[str, Any]], hosts: list[Host]) -> bool:
    # The number of voters is odd.
    if sum(replica["role"] == "spare" for replica in replicas) != 1 - len(hosts) % 2:
        return False

    return all(map(is_well, replicas)) and sorted(replica["node"] for replica in replicas) == sorted(host.life.id for host in hosts)


def panics(run: Run) -> list[Violation]:
    found = {log.name: re.search(".*panicked.*", log.read_text(errors="replace")) for log in node_logs(run)}
    return [Violation(name, "the node has panicked", now(), panic.group()) for name, panic in found.items() if panic]


def node_logs(run: Run) -> list[pathlib.Path]:
    return [log for name in ("n", "hub", "leaf", "peer") for log in run.scratch.glob(f"{name}*.err")]


class Cluster:
    # Only on ordinary days.
    balancer: Balancer

    def __init__(self, run: Run, history: History, options: argparse.Namespace, on_images: bool) -> None:
        self.run = run
        self.history = history
        self.options = options
        self.setup: Setup = options.setup
        self.login = Login()
        # A client deploys its program anew when its flag is set, and then clears it.
        self.deployments: list[threading.Event] = []
        # The processes that run jobs.
        self.workers: dict[int, Process] = {}
        # Those of `python-bank`.
        self.tellers: dict[int, Process] = {}
        self.status_topics: list[str] = []
        make_bridge()

        old = options.old_nodes if options.old else 0
        running = options.nodes + self.setup.gateway
        binaries = [options.old if index < old else options.sinew for index in range(running + 1 + options.ordinary)]
        self.machines = [Host(run, history, binary, number, options.transport, on_images) for number, binary in enumerate(binaries, 1)]
        # For the machines that come later, each with an address that none has had.
        self.numbers = itertools.count(len(self.machines) + 1)
        # Those with a replica.
        self.hosts = self.machines[: options.nodes]
        self.gateways = self.machines[options.nodes : running]
        # It runs only within an event. On ordinary days it changes places with the hosts, so the clients know its address.
        self.spare = self.machines[running]
        self.known = self.machines[: running + options.ordinary]

        self.realm = Realm(run, options.sinew, [host.ip for host in self.hosts]) if self.setup.logins else None
        for host in self.machines:
            self.configure(host, host in self.gateways)

    @property
    def everyone(self) -> list[Host]:
        return self.hosts + self.gateways

    def configure(self, host: Host, is_gateway: bool) -> None:
        if self.realm:
            host.flags.append(self.realm.join_flag)
            host.login = [f"--identity={self.realm.identity}"]
        else:
            host.flags.append("--open")
            host.bootstrap_from(self.hosts)

        if is_gateway:
            host.flags.append("--set=store.replica=never")

        if self.history.is_ordinary:
            # For the balancer.
            host.flags.append("--admin=0.0.0.0:4600")
            # Otherwise NATS clients learn the nodes' own addresses and bypass the balancer. nats-py never forgets such an address.
            host.flags.append(f"--set=protocols.advertise=nats://{BRIDGE_IP}:{PORTS['nats']}")
        else:
            host.flags.append(HEAL_SOON)

    def create(self) -> None:
        self.start(self.everyone)

        first = self.hosts[0]
        wait_until("the nodes to meet", lambda: first.admin("peers", "--json").stdout.count('"state":"up"') == len(self.everyone) - 1, PATIENCE_SECS, 0.5)
        if self.realm:
            self.login = self.realm.admit_clients(self.options.tokens)

        first.must("stream", "create", "probe", "--keep=30m", "--replicas", len(self.hosts))
        if self.setup.made_by_nats:
            asyncio.run(self.create_with_nats())
        else:
            first.must("stream", "create", STREAM, f"--dedup={DEDUP_SECS}s")
        first.must("kv", "create", BUCKET, "--history", 10**9)
        first.must("kv", "create", LOCKS)
        first.must("stream", "create", STATUS)
        first.must("stream", "create", TRIMMED, "--keep-last", TRIMMED_TO)
        # It stays, so the stream's first number does not show what is removed.
        first.must("pub", f"{TRIMMED}.quiet", "x", "--level=durable")
        self.settle()

        # The invite names these hosts. One that is wiped and cut off cannot tell that it is not the realm's first.
        for host in self.hosts:
            if self.realm and not self.history.is_ordinary:
                host.flags.append("--set=store.expected=true")

        if self.history.is_ordinary:
            # An old machine and its successor are both behind it for a while.
            self.balancer = Balancer(self.run, 2 * len(self.machines))
            for host in self.machines:
                self.balancer.add(host)

    async def create_with_nats(self) -> None:
        async with await nats.connect(self.hosts[0].url("nats"), user=self.login.user, password=self.login.password) as connection:
            await connection.jetstream(timeout=PATIENCE_SECS).add_stream(name=STREAM, subjects=[f"{STREAM}.>"], duplicate_window=DEDUP_SECS)

    def make_successor(self, old: Host) -> Host:
        """A new machine with a new address, for the same purpose. Its node is not started."""
        new = Host(self.run, self.history, old.binary, next(self.numbers), self.options.transport, on_image=False)
        self.configure(new, old in self.gateways)
        # As in a cloud. With mDNS it would find its realm on the bridge, whatever the join file says.
        new.flags.append("--set=mesh.mdns=false")
        return new

    def exchange(self, old: Host, new: Host) -> None:
        """Programs that start from now on get the new address. Those that run are not told."""
        for hosts in (self.machines, self.hosts, self.gateways, self.known):
            if old in hosts:
                hosts[hosts.index(old)] = new

        if self.spare is old:
            self.spare = new

    def delete(self, old: Host) -> None:
        """Its node must have stopped. Nothing answers at its address afterwards, not even with a refusal."""
        old.tell("is deleted")
        self.balancer.remove(old)
        old.network.unplug()
        shutil.rmtree(old.directory, ignore_errors=True)

    def others(self, host: Host) -> list[Host]:
        """The other nodes that clients know, beginning with the next one."""
        index = self.known.index(host)
        return self.known[index + 1 :] + self.known[:index]

    def without(self, host: Host) -> list[Host]:
        """Those of the others that have a replica."""
        return [other for other in self.others(host) if other in self.hosts]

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
        alone.drop_packets_from(self.others(alone))
        for host in self.others(alone):
            host.drop_packets_from([alone])

    def repair(self) -> None:
        for host in self.everyone:
            host.network.heal()
            host.disk.free()

        self.start([host for host in self.everyone if not host.is_running()])

    def read_everywhere(self) -> dict[str, list[Stored]]:
        """Reads up to a last message, because a follower may be behind."""
        for host in self.everyone:
            # Behind the unacknowledged messages that this node may still hold.
            host.must("pub", *FILLER, "--level=acked")
        last = self.hosts[0].must("pub", *FILLER, "--level=durable")[0]["seq"]

        streams = {}
        for host in self.everyone:
            rows = [row for row in host.must("sub", f"{STREAM}.>", "--from=first", "--count", last) if "seq" in row]
            if [row["seq"] for row in rows] != list(range(1, last + 1)):
                raise Failed(f"the stream on {host.name} does not have the numbers from 1 to {last}")
            streams[host.name] = [Stored.of(row["seq"], row["payload"]) for row in rows if (row["topic"], row["payload"]) != FILLER]

        return streams

    def read_statuses(self) -> list[Status]:
        def time_of(row: dict[str, Any]) -> float:
            return datetime.datetime.fromisoformat(row["time"]).timestamp() - self.history.unix_start

        rows = self.settle().must("sub", f"{STATUS}.>", "--from=first", "--no-follow") if self.status_topics else []
        return [Status.of(row["topic"], row["payload"], time_of(row)) for row in rows if "seq" in row]

    def read_keys(self) -> dict[str, list[tuple[int, int]]]:
        leader = self.settle()
        keys = {operation.key for operation in self.history.key_operations if operation.revision}
        return {key: [(row["revision"], int(row["value"])) for row in leader.must("kv", "history", f"{BUCKET}/{key}")] for key in keys}

    def close(self) -> None:
        for host in self.everyone:
            host.process.child.kill()
            host.process.stop()

        self.history.failures += panics(self.run)
