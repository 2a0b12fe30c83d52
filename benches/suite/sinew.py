"""Nodes of Sinew: one, or several that know each other."""

import json
import re

from .launcher import READY, Node
from .process import Failed, Servers, wait_until

MAX_SEEDS = 16  # the limit of mesh.bootstrap
TRANSPORTS = {"quic": "QUIC", "tls": "TLS", "unix": "Unix sockets"}


class Sinew:
    """A build of Sinew, how clients reach its nodes, and how many nodes there are."""

    topic = "bench.t"

    def __init__(self, binary, transport, nodes=1, clients=None, realm=None):
        self.binary, self.transport, self.nodes, self.realm = binary, transport, nodes, realm
        self.program = [clients or binary, "--json", *(["--identity", realm.identity] if realm else []), "bench"]
        self.name = f"Sinew, {'two nodes, ' if nodes == 2 else ''}{TRANSPORTS[transport]}"

    def start(self, run):
        return Mesh(run, self.binary, self.transport, self.nodes, realm=self.realm)


class Mesh(Servers):
    """`count` nodes in separate processes, linked by QUIC. A single node listens for other nodes only if `meshed` is set."""

    def __init__(self, run, binary, transport, count=1, meshed=False, settings=("log.level=warn",), realm=None):
        self.processes, self.servers, self.listeners, self.admins, self.seeds = [], [], [], [], []
        self.members = []
        settings = [*settings, f"join_file={realm.join_file}"] if realm else settings
        meshed |= count > 1
        for number in range(count):
            directory = run.scratch / f"node-{number}"
            directory.mkdir(mode=0o700)
            listeners = ["quic://127.0.0.1:0", "tls://127.0.0.1:0", f"unix://{directory}/sinew.sock"]
            mesh = ["--mesh", "/ip4/127.0.0.1/udp/0/quic-v1", "--set", "mesh.mdns=false"] if meshed else ["--mesh", "off"]
            node = Node(run, binary, directory, [
                "--admin", "127.0.0.1:0", *mesh,
                *(word for url in listeners for word in ("--listen", url)),
                *(word for setting in settings for word in ("--set", setting)),
                *(word for seed in self.seeds[:MAX_SEEDS] for word in ("--bootstrap", seed)),
            ]).start()
            ready = node.ready
            self.seeds += ready["mesh"]
            self.processes.append(node.process)
            self.listeners.append(ready["client"])
            self.members.append(node)
            self.admins.append(ready["admin"].rstrip("/"))
            self.servers.append(next(url for url in ready["client"] if url.startswith(transport)))
        if count > 1:
            wait_until("the nodes to find each other", self.joined)

    def page(self, path, node=0):
        return self.members[node].page(path)

    def peers(self, node=0):
        return json.loads(self.page("/api/v1/peers", node))

    def joined(self):
        up = ["up"] * (len(self.processes) - 1)
        return all([peer["state"] for peer in self.peers(node)] == up for node in range(len(self.processes)))

    def knows(self, name, count, node=0):
        """Waits until a node's directory has so many instances of a service."""

        def there():
            listed = json.loads(self.page("/api/v1/services", node))["services"]
            return sum(row["instances"] for row in listed if row["name"] == name) == count

        wait_until(f"{count} instances of {name}", there)

    def check(self):
        for peer in self.peers() if len(self.processes) > 1 else []:
            if peer["path"] != "quic":
                raise Failed(f"the nodes are linked by {peer['path']}, not by QUIC")

    def metric(self, sample, node=0):
        found = re.search(rf"^{re.escape(sample)} (\S+)", self.page("/metrics", node), re.MULTILINE)
        return float(found.group(1)) if found else 0.0


def protocol_mesh(run, binary, scheme, count):
    """A mesh whose `servers` are the HOST:PORT of each node's listener for NATS or MQTT."""
    mesh = Mesh(run, binary, "quic", count, settings=("log.level=warn", f"protocols.listen={scheme}://127.0.0.1:0"))
    lines = (json.loads(process.wait_for(READY).group(0)) for process in mesh.processes)
    mesh.servers = [ready["protocols"][0].removeprefix(f"{scheme}://") for ready in lines]
    return mesh
