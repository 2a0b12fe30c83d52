"""Lets events happen to a leaf and its hub, and compares the two after every few."""

import argparse
import concurrent.futures
import os
import random
import time

from suite.process import Failed, Run, say

from ..checks.copies import faults
from ..exercise import noting_failure, schedule
from ..history import Comparison, Event, History, now
from ..rig.cluster import panics
from ..rig.disk import SIZE, mount_memory
from ..rig.host import PATIENCE_SECS
from ..rig.network import make_bridge
from .events import EVENTS
from .hub import Hub
from .leaf import Leaf
from .outages import OUTAGES
from .site import TOPICS, sinew

# These leave the disk as it is.
HARMLESS = ("killed", "clock-steps", "clock-at-boot")


class Fleet:
    def __init__(self, run: Run, binary: object, history: History, hub_nodes: int) -> None:
        make_bridge()
        mount_memory(run, run.scratch / "disks/fleet", SIZE * hub_nodes)
        self.history = history
        self.hub = Hub(run, binary, hub_nodes)
        self.leaf = Leaf(run, binary)
        # What the leaf may have deleted, and the hub has had no reason to lose.
        self.entrusted: set[str] = set()
        # The part of it that was written since the leaf went offline.
        self.unsent: set[str] = set()

    def create(self, chance: random.Random) -> None:
        binary = self.hub.binary
        sinew(binary, "realm", "new", "fleet", "--at", ",".join(node.network.ip for node in self.hub.nodes), "--dir=secrets")
        for node in self.hub.nodes:
            sinew(binary, "realm", "join", "secrets/join", "--data-dir", node.directory)
        self.hub.start().create_streams()

        sinew(binary, "grant", "leaf", "--publish=up.>", "--publish=$queue.jobs.>", "--subscribe=down.>", "--subscribe=$kv.config.>")
        self.leaf.start().create_streams()
        self.write(chance)

        for site in (self.leaf, self.hub):
            site.back_up()
            site.drain()
            site.copy_disk(site.images)
            site.copy_disk(site.spares)
            site.start()

    def write(self, chance: random.Random) -> None:
        self.hub.write(chance)
        written = set(self.leaf.write(chance))
        self.entrusted |= written
        self.unsent = set() if self.leaf.is_online() else self.unsent | written

    def happen(self, name: str, chance: random.Random) -> None:
        if name in OUTAGES:
            # The leaf must have a link to lose.
            self.settle(chance)

        self.history.events.append(Event(name, now()))
        say(f"{now():6.1f} s  {name}")

        if name in OUTAGES:
            self.lose_hub_node(name, chance)
        else:
            self.change_site(name, chance)

    def lose_hub_node(self, name: str, chance: random.Random) -> None:
        victim = self.hub.pick_victim(chance)
        delay = chance.uniform(0, 0.5)

        # Both ends write meanwhile, so that the fault meets messages on their way.
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            writes = pool.map(self.write, [chance] * 3)
            time.sleep(delay)
            with OUTAGES[name](self.hub, victim):
                list(writes)
                self.settle(chance)

        self.hub.settle()

    def change_site(self, name: str, chance: random.Random) -> None:
        side, _, kind = name.partition("-")
        site = self.hub if side == "hub" else self.leaf

        if chance.random() < 0.4:
            self.leaf.set_online(False)
        if chance.random() < 0.3:
            site.back_up()
            site.drain()
            site.copy_disk(site.images)
            site.start()

        if chance.random() < 0.7:
            self.write(chance)
        EVENTS[name](site, chance)
        if site is self.hub and kind not in HARMLESS:
            self.entrusted &= self.unsent
        if chance.random() < 0.7:
            self.write(chance)

    def compare(self) -> list[Comparison]:
        ours = self.leaf.contents.messages
        theirs = self.hub.contents.messages
        missed = self.leaf.copies().get("brief", {}).get("missed", 0)
        values = [row["payload"] for row in self.leaf.rows("$kv.config.>")]

        def upwards(stream: str, owed: set[str], missed: int = 0) -> Comparison:
            return Comparison(stream, now(), sorted(owed | theirs[stream]), self.hub.read(stream), missed)

        return [
            upwards("log", ours["log"]),
            upwards("jobs", ours["jobs"] & self.entrusted),
            upwards("brief", ours["brief"] & self.entrusted, missed),
            Comparison("the leaf's log", now(), sorted(ours["log"]), self.leaf.read("log"), is_exact=True),
            Comparison("orders", now(), sorted(theirs["orders"]), self.leaf.read("orders")),
            Comparison("config", now(), sorted(self.hub.contents.keys.values()), values, is_exact=True),
        ]

    def settle(self, chance: random.Random) -> None:
        """Each copy gets a last message, so that a repeat cannot still be on its way."""
        self.leaf.set_online(True)
        if self.hub.contents.was_created_again:
            self.leaf.tell("is told to refill the hub")
            self.leaf.must("stream", "set", "log", "--no-copy")
            self.leaf.must("stream", "set", "log", "--to-hub")
        self.write(chance)

        end = now() + PATIENCE_SECS
        while any(map(faults, comparisons := self.compare())) and now() < end:
            time.sleep(0.5)

        self.history.comparisons = comparisons
        if any(map(faults, comparisons)):
            raise Failed(f"the ends still differ after {PATIENCE_SECS} s; the leaf says {self.leaf.copies()}")

        say(f"{now():6.1f} s  the ends agree")
        for comparison in comparisons:
            if comparison.copy in TOPICS and comparison.copy != "orders":
                self.hub.contents.messages[comparison.copy].update(comparison.found)
        for event in self.history.events:
            event.ended = event.recovered = min(event.recovered, now())


def exercise(run: Run, options: argparse.Namespace) -> History:
    history = History()
    fleet = Fleet(run, os.path.abspath(options.sinew), history, options.nodes)
    # Keys are written to the working directory.
    os.chdir(run.scratch)

    with noting_failure(history):
        fleet.create(random.Random(options.seed))
        for number, name in enumerate(schedule(options)):
            chance = random.Random(f"{options.seed}/{number}")
            if name != "rest":
                fleet.happen(name, chance)
            if name == "rest" or chance.random() < 0.4:
                fleet.settle(chance)

    history.failures += panics(run)
    return history
