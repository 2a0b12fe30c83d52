"""The hub, whose nodes each have a replica."""

import random
import shutil

from suite.process import Failed, Run, wait_until

from ..rig.cluster import HEAL_SOON, is_well
from ..rig.host import PATIENCE_SECS
from .site import NUMBERS, Contents, Machine, Site


class Hub(Site):
    realm = "fleet"
    wrong_clocks = (-4, 2, 20)

    def __init__(self, run: Run, binary: object, nodes: int) -> None:
        super().__init__(run, binary, "hub", {f"hub{number}": number for number in range(1, nodes + 1)})
        for node in self.nodes:
            node.flags += [f"--listen=quic://{node.network.ip}:4400", HEAL_SOON]

        self.streams = {
            "log": "stream create log --topics=up.log --keep=1d",
            "brief": "stream create brief --topics=up.brief",
            "jobs": "queue create jobs",
            "orders": "stream create orders --topics=down.orders --keep=1d",
            "config": "kv create config",
        }

    def wipe(self) -> None:
        """It keeps its identities and the access list."""
        for node in self.nodes:
            shutil.rmtree(node.directory / "store")
        self.contents = Contents()

    def settle(self) -> None:
        def is_whole() -> bool:
            statuses = [node.status() for node in self.nodes]
            leaders = [node for node in self.nodes if all(status.get("leader") == node.name for status in statuses)]
            if not leaders:
                return False

            self.node = leaders[0]
            voters = [[one for one in status["replicas"] if is_well(one) and one["role"] != "spare"] for status in statuses]
            return all(len(seen) == len(self.nodes) for seen in voters)

        try:
            wait_until("the hub's replicas", is_whole, PATIENCE_SECS, 0.5)
        except Failed as failure:
            raise Failed(f"{failure}; they say {[node.status() for node in self.nodes]}") from None

    def pick_victim(self, chance: random.Random) -> Machine:
        """The leader, or more often the node with the leaf's link. Commands then go to another one."""
        self.settle()
        linked = next((node for node in self.nodes if node.has_link()), self.node)
        victim = chance.choice([self.node, linked, linked])

        self.tell(f"loses {victim.name}; {self.node.name} leads")
        self.node = chance.choice([node for node in self.nodes if node is not victim])
        return victim

    def write(self, chance: random.Random) -> None:
        self.store("orders", chance)

        key = chance.choice("abcd")
        self.contents.keys[key] = f"{key}-{next(NUMBERS)}"
        self.must("kv", "put", f"config/{key}", self.contents.keys[key])
