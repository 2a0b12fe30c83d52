"""The `nats-server` of the JetStream suites.

The process becomes the node, so that the tests' signals reach it, and its ports and files are free once it has ended.
A child process announces the node in the ways that the suites wait for.
"""

import json
import os
import subprocess
import sys
import time
from pathlib import Path

from server_settings import Settings, port_of

SINEW, SCRATCH = os.environ["SINEW_BINARY"], Path(os.environ["HOME"])
THREE_NODES = os.environ["SUITE_NODES"] == "3"
# Of the two nodes that join the client's. test_js runs one server at a time, in a network of its own.
OTHER_PORTS = (5001, 5002)


def up(directory: Path, name: str, port: int, mesh_port: int | None, routes: list[int]) -> list[str]:
    command = [SINEW, "up", "--json", f"--data-dir={directory}", f"--name={name}", f"--listen=quic://127.0.0.1:{port}"]
    command.append("--mesh=off" if mesh_port is None else f"--mesh=/ip4/127.0.0.1/tcp/{mesh_port}")
    # Without multicast, the servers of one test find each other only if the test says so.
    return [*command, "--set=mesh.mdns=false", *(f"--bootstrap=/ip4/127.0.0.1/tcp/{route}" for route in routes)]


def ask(server: str, *arguments: str) -> list[dict]:
    done = subprocess.run([SINEW, *arguments, "--json", "--server", server], stdout=subprocess.PIPE)
    return [json.loads(line) for line in done.stdout.splitlines()]


def wait_for_replicas(count: int) -> None:
    """Waits until `count` voters are up, and one of the other nodes leads them."""
    while True:
        for status in ask(f"quic://127.0.0.1:{OTHER_PORTS[0]}", "store"):
            roles = {replica["name"]: replica["role"] for replica in status.get("replicas", []) if replica["up"]}
            if sum(role in ("leader", "follower") for role in roles.values()) >= count and status["leader"] in map(str, OTHER_PORTS):
                return
        time.sleep(0.05)


def start_others(directory: Path) -> None:
    """They end with this process. Their files are apart from the test's, which it deletes at that very moment."""
    for port in OTHER_PORTS:
        command = up(SCRATCH / f"{directory.name}-{port}", str(port), port, port + 100, [other + 100 for other in OTHER_PORTS])
        node = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command, "--admin=off"], stdout=subprocess.PIPE)
        assert node.stdout and node.stdout.readline(), "a node did not start"


def create_log() -> None:
    """The log starts with its leader on the node that gets the first stream, and keeps its replicas afterwards."""
    for arguments in (["create", "first", "--topics=first", "--replicas=3"], ["rm", "first"]):
        subprocess.run([SINEW, "stream", *arguments, f"--server=quic://127.0.0.1:{OTHER_PORTS[0]}"], check=True, stdout=sys.stderr)
    wait_for_replicas(3)


def announce(settings: Settings, ready: dict, monitor_port: int, stderr: int) -> None:
    port = port_of(next(url for url in ready["protocols"] if url.startswith("nats://")))
    if settings.ports_file_dir:
        ports = {"nats": [port], "monitoring": [monitor_port], "cluster": [address.split("/")[4] for address in ready["mesh"]]}
        urls = {kind: [f"tcp://127.0.0.1:{number}" for number in numbers] for kind, numbers in ports.items()}
        Path(settings.ports_file_dir, f"nats-server_{os.getppid()}.ports").write_text(json.dumps(urls))
    os.write(stderr, f"[INF] Listening for client connections on 127.0.0.1:{port}\n[INF] Server is ready\n".encode())
    os.close(stderr)


def attend(settings: Settings, output: int, stderr: int, own_monitor: bool, new: bool) -> None:
    """Runs in the child, until the node closes its output."""
    with open(output) as node:
        ready = json.loads(node.readline() or sys.exit("the node did not start"))
        port = port_of(ready["admin"])
        if own_monitor:
            # Imported late, so that a single node starts sooner.
            from server_monitor import serve

            def peers() -> list[str]:
                return [peer["name"] for peer in ask(ready["client"][0], "peers")]

            port = serve(settings.monitor_port, ready, len(settings.routes), peers, create_log if THREE_NODES and new else lambda: None)
        announce(settings, ready, port, stderr)
        node.read()


def main() -> None:
    # Some suites stop reading a server's stderr, which would block the node.
    stderr = os.dup(2)
    os.dup2(os.open(os.environ["SUITE_LOG"], os.O_WRONLY | os.O_APPEND), 2)
    settings = Settings(sys.argv[1:])
    if settings.unmatched:
        print(f"Sinew has no setting for {', '.join(settings.unmatched)}", file=sys.stderr, flush=True)
    store = Path(settings.store_dir or SCRATCH / f"node-{os.getpid()}")
    new = not (store / "sinew").exists()
    mesh_port, routes = settings.cluster_port, settings.routes
    if THREE_NODES:
        mesh_port, routes = 5100, [port + 100 for port in OTHER_PORTS]
        start_others(store)
        if not new:
            wait_for_replicas(2)

    own_monitor = mesh_port is not None
    command = up(store / "sinew", settings.name, 0, mesh_port, routes)
    command += [f"--listen=nats://127.0.0.1:{settings.port}", f"--admin=127.0.0.1:{0 if own_monitor else settings.monitor_port}"]
    if settings.max_payload:
        command.append(f"--set=limits.max_message_bytes={settings.max_payload}B")
    reading, writing = os.pipe()
    if os.fork() == 0:
        os.close(writing)
        attend(settings, reading, stderr, own_monitor, new)
        sys.exit()
    os.dup2(writing, 1)
    os.execv(SINEW, command)
