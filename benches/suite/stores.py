"""Sinew and JetStream behind one interface, for benches/store/streams and benches/protocols/devices. The stream NAME stores the topics NAME.>."""

import json
import socket
import subprocess

from .launcher import Node
from .peers import NATS
from .process import Failed, Servers, free_port, wait_until
from .sinew import READY, Mesh

WAIT_SECS = 120


class Store(Servers):
    """One server for each replica. Clients use the server at the index `used`."""

    used = 0

    def kill(self, index):
        self.processes[index].signal("SIGKILL")
        self.processes[index].child.wait()

    def start_publisher(self, stream, count, in_flight, size=128, publishers=1):
        return self.run.start([*self.publisher, f"{stream}.t", "--count", count, "--in-flight", in_flight, "--size", size,
                               "--publishers", publishers, "--server", self.servers[self.used]])

    def publish(self, *arguments, **options):
        result = self.start_publisher(*arguments, **options).result(5 * WAIT_SECS)
        if result.get("errors"):
            raise Failed(f"{result['errors']} messages were not acknowledged")
        return {"msg/s": result.get("msgs_per_s") or result["calls_per_s"], "p99, ms": result["p99_us"] / 1000}

    def read(self, expected, *command):
        result = self.run.start([*self.driver, *command, "--server", self.servers[self.used]]).result(WAIT_SECS)
        if result["received"] != expected:
            raise Failed(f"read {result['received']} of {expected} messages")
        return result

    def replay(self, stream, expected):
        return {"msg/s": self.read(expected, "replay", stream)["msgs_per_s"]}


class SinewStore(Store):
    def __init__(self, binary, transport, run, replicas):
        mesh = Mesh(run, binary, transport, replicas)
        self.run, self.binary, self.transport, self.processes, self.servers = run, binary, transport, mesh.processes, mesh.servers
        self.driver = [binary, "--json", "--timeout", "60s", "bench"]
        self.publisher = [*self.driver, "pub", "--level", "durable"]

    def command(self, *words):
        command = [self.binary, "--json", "--timeout", "60s", "--server", self.servers[self.used], *words]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode:
            raise Failed(done.stderr.strip())
        return json.loads(done.stdout or "{}")

    def create(self, stream):
        self.command("stream", "create", stream, "--replicas", str(len(self.servers)))

    def add_consumer(self, stream):
        self.command("sub", f"{stream}.>", "--consumer", "idle", "--for", "1ms")

    def store_one(self, stream):
        return self.command("pub", f"{stream}.t", "x", "--level", "durable")

    def leader(self, stream):
        wait_until("all replicas to vote", lambda: self.store_one(stream)["replicas"] == len(self.servers), WAIT_SECS)
        leader = next(one["node"] for one in self.command("store")["replicas"] if one["role"] == "leader")
        return [self.ready(process)["node"] for process in self.processes].index(leader)

    @staticmethod
    def ready(process):
        return json.loads(process.wait_for(READY, WAIT_SECS).group(0))

    def restart(self, index):
        self.processes[index] = self.run.start(self.processes[index].command)
        self.servers[index] = next(url for url in self.ready(self.processes[index])["client"] if url.startswith(self.transport))


class JetStream(Store):
    def __init__(self, driver, always_sync, run, replicas, mqtt=()):
        self.run, self.driver, self.publisher, self.processes = run, [driver], [driver, "pub"], []
        self.servers, routes = ([f"127.0.0.1:{free_port()}" for _ in range(replicas)] for _ in range(2))
        for number, (server, route) in enumerate(zip(self.servers, routes)):
            config = {"server_name": f"n{number}", "listen": server, "jetstream": {"store_dir": str(run.scratch / f"n{number}")}}
            if always_sync:
                config["jetstream"]["sync_interval"] = "always"
            if mqtt:
                config["mqtt"] = {"listen": mqtt[number]}
            if replicas > 1:
                config["cluster"] = {"name": "bench", "listen": route, "routes": [f"nats://{other}" for other in routes]}
            path = run.scratch / f"n{number}.conf"
            path.write_text("".join(f"{key}: {json.dumps(value)}\n" for key, value in config.items()))
            self.processes.append(run.start([NATS, "-c", path]))
            self.processes[-1].wait_for("Server is ready")

    def request(self, subject, body, timeout=2):
        """Repeats a request until it succeeds."""
        text, replies = json.dumps(body), []

        def attempt():
            try:
                with socket.create_connection(tuple(self.servers[self.used].split(":")), timeout) as link, link.makefile() as lines:
                    link.sendall(f'CONNECT {{"verbose":false}}\r\nSUB _INBOX.b 1\r\nPUB {subject} _INBOX.b {len(text)}\r\n{text}\r\n'.encode())
                    replies.append(json.loads(next(line for line in lines if line.startswith("{"))))
            except (OSError, StopIteration):
                return False
            return "error" not in replies[-1]

        wait_until(f"an answer on {subject}", attempt, WAIT_SECS)
        return replies[-1]

    def create(self, stream, **settings):
        config = {"name": stream, "subjects": [f"{stream}.>"], "storage": "file", "num_replicas": len(self.servers), **settings}
        self.request(f"$JS.API.STREAM.CREATE.{stream}", config)

    def add_consumer(self, stream):
        config = {"durable_name": "idle", "ack_policy": "explicit"}
        self.request(f"$JS.API.CONSUMER.DURABLE.CREATE.{stream}.idle", {"stream_name": stream, "config": config})

    def store_one(self, stream):
        self.request(f"{stream}.t", "x", timeout=0.1)

    def leader(self, stream):
        self.store_one(stream)
        return int(self.request(f"$JS.API.STREAM.INFO.{stream}", {})["cluster"]["leader"][1:]) if len(self.servers) > 1 else 0

    def restart(self, index):
        self.processes[index] = self.run.start(self.processes[index].command)


class SinewJetStream(JetStream):
    """Sinew, used only through JetStream's API. A node keeps its ports when it restarts."""

    def __init__(self, binary, driver, run, replicas, mqtt=()):
        self.run, self.binary, self.driver, self.publisher = run, binary, [driver], [driver, "pub"]
        self.servers, self.native = ([f"127.0.0.1:{free_port()}" for _ in range(replicas)] for _ in range(2))
        meshes = [f"/ip4/127.0.0.1/udp/{free_port()}/quic-v1" for _ in range(replicas)]
        self.nodes = [Node(run, binary, run.scratch / f"n{number}", [
            "--name", f"n{number}", "--admin", "127.0.0.1:0", *(f"--listen=mqtt://{address}" for address in mqtt[number:number + 1]),
            "--listen", "quic://127.0.0.1:0", "--listen", f"tls://{self.native[number]}", "--listen", f"nats://{self.servers[number]}",
            "--mesh", mesh, "--set", "mesh.mdns=false", *(f"--bootstrap={other}" for other in meshes if other != mesh),
        ]) for number, mesh in enumerate(meshes)]
        for node in self.nodes:
            node.launch()
        for node in self.nodes:
            node.wait_until_ready()
        self.processes = [node.process for node in self.nodes]

    def leader(self, stream):
        """Waits until all replicas vote and have caught up."""
        roles = {}

        def settled():
            command = [self.binary, "store", "--json", "--server", f"tls://{self.native[self.used]}"]
            status = json.loads(subprocess.run(command, capture_output=True, text=True, check=False).stdout or "{}")
            roles.clear()
            roles.update((one["name"], one["role"]) for one in status.get("replicas", ()) if one["up"] and one["behind"] < 64)
            return sorted(roles.values()) == ["follower"] * (len(self.servers) - 1) + ["leader"]

        wait_until("all replicas to vote", settled, WAIT_SECS, every=0.2)
        return next(int(name[1:]) for name, role in roles.items() if role == "leader")

    def restart(self, index):
        self.processes[index] = self.nodes[index].start(WAIT_SECS).process
