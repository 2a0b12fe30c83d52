"""The systems that Sinew is compared with, and the drivers of benches/peers that load them."""

import json
import shutil
import urllib.request

from .certificate import pem_file
from .process import Servers, free_port, wait_until

NATS = "nats-server"


class Nats:
    """One server, or a cluster of two; clients speak the protocol by hand, or through the Rust client."""

    topic = "bench.t"

    def __init__(self, drivers, client="raw", servers=1, tls=False):
        self.count, self.tls = servers, tls
        self.program = [drivers / f"nats-{client}", *(["--tls", pem_file()] if tls else [])]
        how = "raw protocol" if client == "raw" else "Rust client"
        self.name = f"NATS, {'two servers, ' if servers == 2 else ''}{how}{', TLS' if tls else ''}"

    def start(self, run):
        return NatsServers(run, self.count, self.tls)


class NatsServers(Servers):
    def __init__(self, run, count, tls=False):
        # The server does not slow a publisher down enough for its subscriber, and by default drops one that is 64 MB behind.
        config = run.scratch / "nats.conf"
        config.write_text("max_pending: 8GB\n")
        options = ["-c", config, *(["--tls", "--tlscert", pem_file(), "--tlskey", pem_file()] if tls else [])]
        clients, routes, self.monitors = ([free_port() for _ in range(count)] for _ in range(3))
        self.servers = [f"127.0.0.1:{port}" for port in clients]
        self.processes = []
        for client, route, monitor in zip(clients, routes, self.monitors):
            cluster = ["--cluster_name", "bench", "--cluster", f"nats://127.0.0.1:{route}", "--routes",
                       ",".join(f"nats://127.0.0.1:{other}" for other in routes)]
            process = run.start([shutil.which(NATS), "-a", "127.0.0.1", "-p", client, "-m", monitor, *options, *(cluster if count > 1 else [])])
            process.wait_for("Server is ready")
            self.processes.append(process)
        if count > 1:
            wait_until("the route", lambda: all(self.routes(monitor) for monitor in self.monitors))

    @staticmethod
    def routes(monitor):
        with urllib.request.urlopen(f"http://127.0.0.1:{monitor}/routez?subs=1", timeout=5) as answer:
            return json.load(answer)["routes"]

    def settled(self, topic):
        if len(self.servers) > 1:
            wait_until("the subscription to be known", lambda: any(
                topic in route.get("subscriptions_list", []) for route in self.routes(self.monitors[0])))


class Zenoh:
    """A router: `zenohd` if installed, otherwise the driver's own, which is the same library."""

    name, topic = "Zenoh, router", "bench/t"

    def __init__(self, drivers):
        self.program = [drivers / "zenoh"]

    def start(self, run):
        servers, address, zenohd = Servers(), f"127.0.0.1:{free_port()}", shutil.which("zenohd")
        if zenohd:
            router = run.start([zenohd, "--no-multicast-scouting", "--listen", f"tcp/{address}"])
            router.wait_for("Zenoh can be reached at: tcp/")
        else:
            router = run.start([*self.program, "router", "--listen", address])
            router.wait_for("^ready")
        servers.processes, servers.servers = [router], [address]
        return servers
