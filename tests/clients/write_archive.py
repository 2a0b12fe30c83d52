"""Writes the archive of a release for test_released_archives.py. Run it once, with the binary of that release:

    SINEW_BINARY=/path/to/sinew unshare --net --map-root-user .venv/bin/python write_archive.py data/release-VERSION.tar.xz SDK

SDK is the directory `typescript` of the same release, after its `./build`. The archive is an operator's home directory:

    node0, node1, node2   a secured realm with three replicas. node0 was stopped first, and lacks the last message
    backup                a backup of that realm, from before its first checkpoint
    unconfirmed           a node of that realm that has never met another, so its access list is not confirmed
    hub, leaf             two open realms with half-done copies. The hub also has a half-filled mirror, sources and a purged bucket
    mover                 a node that has retained a value in each of two open realms, and was killed before it saved the second
    expected              the ids of the nodes, and what the release itself has read from the secured realm's streams

Nothing in it may expire, so every period is unlimited or 100 years.
"""

import asyncio
import json
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import nats

from hosts import isolate
from mqtt_client import V3, V5, Client
from nodes import PATIENCE, Node, Nodes, sinew, wait_until

CENTURY = "36500d"
OBJECT = bytes(range(256)) * 1200
SESSIONS = {"v3": (V3, {}), "v5": (V5, {"SessionExpiryInterval": 0xFFFFFFFF})}

# Only an SDK gives a value its mark.
WRITE_MARKS = """
import { connect } from 'sinew';
import { bucket, publishDurable, queue } from 'sinew/store';
import { WebSocket } from 'ws';

const [servers, user, password] = process.argv.slice(1);
const client = connect({ WebSocket, servers, user, password });
const bytes = new TextEncoder().encode('42');

for (const [name, value] of Object.entries({ number: 42, text: '42', bytes, nothing: null, record: { bytes } })) {
  await publishDurable(client, `marked-messages.${name}`, value);
  await bucket(client, 'marked-keys').put(name, value);
  await queue(client, 'marked-jobs').push(value);
  await client.publishAcked(`marked.${name}`, value, { retain: true });
}
await client.close();
"""


def start(nodes: Nodes, name: str, *arguments: str, listen: Iterable[str] = ()) -> Node:
    node = Node(nodes.home / name, listen, (f"--name={name}", *arguments))
    nodes.started.append(node)
    return node


def start_member(nodes: Nodes, number: int, *arguments: str) -> Node:
    """The members remember these ports. Nobody else can take them, because each process of the tests has its own network."""
    mesh = f"--mesh=/ip4/127.0.0.1/tcp/{4500 + number}"
    return start(nodes, f"node{number}", mesh, *arguments, listen=(f"quic://127.0.0.1:{4400 + number}", "mqtt"))


def start_unconfirmed(nodes: Nodes, *arguments: str) -> Node:
    return start(nodes, "unconfirmed", *arguments, listen=("quic://127.0.0.1:4404",))


def start_sites(nodes: Nodes) -> tuple[Node, Node]:
    hub = start(nodes, "hub", listen=("nats",))
    return hub, start(nodes, "leaf", f"--uplink={nodes.home}/leaf.id", f"--hub={hub.url('tls')}", "--receive=set.>")


def run(node: Node, line: str, login: str = "app", **options: Any) -> subprocess.CompletedProcess[bytes]:
    return node.sinew(*shlex.split(line), *([f"--identity={login}.id"] if node.directory.name.startswith("node") else []), cwd=node.home, **options)


def operate(nodes: Nodes, line: str, **options: Any) -> subprocess.CompletedProcess[bytes]:
    """Runs a command that names no node, such as one that signs with the realm key."""
    return sinew(nodes.home, *shlex.split(line), cwd=nodes.home, **options)


def rows(node: Node, line: str, **options: Any) -> list[Any]:
    return [json.loads(row) for row in run(node, f"{line} --json", **options).stdout.splitlines()]


def payloads(node: Node, stream: str) -> list[str]:
    return [row["payload"] for row in rows(node, f"stream export {stream}") if "payload" in row]


def numbers(last: int, first: int = 1) -> list[str]:
    return [str(number) for number in range(first, last + 1)]


def publish(node: Node, topic: str, texts: list[str]) -> None:
    run(node, f"pub {topic} --lines --level=durable", input="\n".join(texts).encode())


def wait_for(node: Node, stream: str, wanted: list[str]) -> None:
    wait_until(lambda: payloads(node, stream) == wanted, f"{stream} of {node.directory.name} has {wanted}")


def wait_for_replicas(node: Node) -> None:
    def is_whole() -> bool:
        replicas = [replica for status in rows(node, "store", check=False) for replica in status["replicas"]]
        return sum(row["up"] and row["role"] in ("leader", "follower") and not row["behind"] for row in replicas) == 3

    wait_until(is_whole, "three replicas have caught up")


def request(node: Node, subject: str, body: Any, **headers: str) -> Any:
    async def ask() -> Any:
        async with await nats.connect(node.url("nats"), connect_timeout=PATIENCE) as client:
            return json.loads((await client.request(subject, json.dumps(body).encode(), PATIENCE, headers=headers or None)).data)

    answer = asyncio.run(ask())
    assert "config" in answer or "error" not in answer, answer
    return answer


def limit_mirrors(hub: Node, verb: str, limit: int) -> None:
    """The streams `mirror` and `all` stop when they have `limit` messages for each of their origins."""
    mirror = {"name": "mirror", "mirror": {"name": "east"}, "max_msgs": limit}
    sourced = {"name": "all", "sources": [{"name": "east"}, {"name": "west"}], "duplicate_window": 600 * 10**9, "max_msgs": 2 * limit}
    for settings in (mirror, sourced):
        request(hub, f"$JS.API.STREAM.{verb}.{settings['name']}", settings | {"discard": "new"})


def write_access(nodes: Nodes, node: Node) -> tuple[str, str]:
    """Returns the login of the MQTT clients."""
    operate(nodes, "grant app --everything")
    operate(nodes, "grant narrow --publish=orders.> --subscribe=orders.> --manage=orders")
    operate(nodes, "grant former --everything")
    operate(nodes, "revoke former --yes")
    operate(nodes, f"context add plant --server={node.url('quic')} --realm=plant")

    password = json.loads(operate(nodes, "grant device --everything --secret --plain --json").stdout)["secret"]
    (nodes.home / "password").write_text(password)
    return "device", password


def write_rotations(nodes: Nodes, node: Node) -> None:
    """Each login publishes with its first key or password. Then `rotated` has only its new key, and the others have both."""
    run(node, "stream create logins")
    for name in ("rotating", "rotated"):
        operate(nodes, f"grant {name} --everything")
        run(node, f"pub logins.{name} first --level=durable", login=name)
        operate(nodes, f"rotate {name}")
    operate(nodes, "rotate rotated --finish --yes")

    old = json.loads(operate(nodes, "grant meter --everything --secret --plain --json").stdout)["secret"]
    meter = Client(node, login=("meter", old))
    meter.publish("logins/meter", "first")
    meter.disconnect()
    new = json.loads(operate(nodes, "rotate meter --json").stdout)["secret"]
    (nodes.home / "meter-passwords").write_text(f"{old}\n{new}\n")


def write_marks(node: Node, login: tuple[str, str], sdk: str) -> None:
    run(node, "stream create marked-messages")
    program = ["node", "--input-type=module", "--eval", WRITE_MARKS, node.url("http").replace("http", "ws"), *login]
    subprocess.run(program, cwd=sdk, check=True, timeout=PATIENCE)


def write_streams(node: Node) -> None:
    run(node, f"stream create orders --replicas=3 --dedup={CENTURY}")
    wait_for_replicas(node)
    run(node, "pub orders.new 1 --level=durable --id=first --header=unit=kg")
    publish(node, "orders.new", numbers(9, 2))
    run(node, "sub orders.> --consumer=billing --count=3")

    run(node, "stream create scans")
    run(node, "pub scans.large - --level=durable", input=b"x" * 2_000_000)
    run(node, f"pub scans.lasting kept --level=durable --ttl={CENTURY}")
    run(node, "object put files/model", input=OBJECT)

    run(node, "kv create config --history=5")
    for line in ("put config/mode manual", "put config/mode auto", "put config/gone 1", "delete config/gone"):
        run(node, f"kv {line}")

    run(node, "queue push jobs --lines", input=b"done\nfailed\nthird\nfourth")
    run(node, "queue work jobs --exec=cat --count=1")
    run(node, "queue work jobs --exec=false --count=1 --max-deliveries=1", check=False)
    wait_until(lambda: rows(node, "stream export dead-letters", check=False), "the job is a dead letter")
    run(node, "stream set dead-letters --keep=unlimited")
    run(node, "queue schedule ticks often tick --every=1s")


def write_retained(node: Node) -> None:
    run(node, "pub lamp.hall on --retain")
    run(node, "pub lamp.gone on --retain")
    run(node, "pub lamp.gone --clear")
    run(node, f"pub licence valid --retain --ttl={CENTURY}")


def write_sessions(node: Node, login: tuple[str, str]) -> None:
    for name, (version, properties) in SESSIONS.items():
        client = Client(node, version, name, clean=False, login=login, **properties)
        client.subscribe("cmd/#")
        client.disconnect()

    publisher = Client(node, login=login)
    for text in numbers(3):
        publisher.publish("cmd/a", text)
    publisher.disconnect()


def forget_a_node(nodes: Nodes, node: Node, *arguments: str) -> None:
    visitor = start_member(nodes, 3, *arguments)
    wait_until(lambda: node.metric("sinew_peers") == 3, "the node has joined")
    visitor.stop()
    wait_until(lambda: operate(nodes, f"forget node3 --admin={node.ready['admin']}", check=False).returncode == 0, "the node is forgotten")


def force_checkpoint(members: list[Node]) -> None:
    """Erasing a message moves the state from the log into a state file and tables."""
    run(members[0], "stream create erased")
    publish(members[0], "erased.a", numbers(3))
    run(members[0], "stream purge erased --from-seq=2 --to-seq=2")
    wait_until(lambda: all(any(node.directory.glob("store/0/*.table-b")) for node in members), "each replica has a table")


def record(node: Node, name: str) -> None:
    streams = {row["name"] for row in rows(node, "stream ls")} - {"ticks"}
    exports = {stream: rows(node, f"stream export {stream}") for stream in sorted(streams)}
    (node.home / f"expected/{name}.json").write_text(json.dumps(exports))


def write_realm(nodes: Nodes, sdk: str) -> None:
    operate(nodes, "realm new plant --at=127.0.0.1:4400 --dir=secrets")
    settings = (f"--set=join_file={nodes.home}/secrets/join", "--set=limits.max_message_bytes=2MiB", "--listen=http://127.0.0.1:0")
    first, second, third = members = [start_member(nodes, number, *settings) for number in range(3)]
    wait_until(lambda: all(node.metric("sinew_peers") == 2 for node in members), "the mesh is complete")

    login = write_access(nodes, second)
    write_retained(first)
    write_streams(first)
    write_marks(first, login, sdk)
    write_rotations(nodes, first)
    operate(nodes, "invite --dir=later")
    write_sessions(third, login)
    forget_a_node(nodes, second, *settings)

    wait_for_replicas(first)
    run(first, "store backup backup --data-dir=node0")
    record(first, "backup")
    force_checkpoint(members)

    first.stop()
    publish(second, "orders.new", ["10"])
    record(second, "realm")
    second.stop()
    third.stop()
    start_unconfirmed(nodes, f"--set=join_file={nodes.home}/later/join").stop()


def write_mirrors(hub: Node) -> None:
    for origin in ("east", "west"):
        request(hub, f"$JS.API.STREAM.CREATE.{origin}", {"name": origin, "subjects": [origin]})
        for number in range(1, 9):
            request(hub, origin, number, **{"Nats-Msg-Id": f"{origin}-{number}"})

    limit_mirrors(hub, "CREATE", 3)
    wait_until(lambda: (len(payloads(hub, "mirror")), len(payloads(hub, "all"))) == (3, 6), "the streams are full")


def write_purge(hub: Node) -> None:
    """The hub makes no checkpoint, so a later release must replay this by the rules of format 9."""
    for line in ("kv put purged/a 1", "kv put purged/b 2", "stream purge purged"):
        run(hub, line)


def write_sites(nodes: Nodes) -> None:
    operate(nodes, "key new --identity=leaf.id")
    hub, leaf = start_sites(nodes)

    # The receivers have room for only five of ten messages, which stops both copies inside a page.
    for line in ("stream create up --keep-count=5 --full=refuse", "stream create down", "kv put config/last 10", "pub set.last 10 --retain"):
        run(hub, line)
    for line in ("stream create up --to-hub", "stream create down --keep-count=5 --full=refuse --from-hub", "kv create config --from-hub"):
        run(leaf, line)
    publish(leaf, "up.a", numbers(10))
    publish(hub, "down.a", numbers(10))
    wait_for(hub, "up", numbers(5))
    wait_for(leaf, "down", numbers(5))
    wait_for(leaf, "config", ["10"])
    write_mirrors(hub)
    write_purge(hub)

    hub.stop()
    leaf.kill()


def write_mover(nodes: Nodes) -> None:
    node = start(nodes, "mover", "--realm=north")
    run(node, "pub site.north cold --retain --realm=north")
    node.stop()

    node = start(nodes, "mover", "--realm=south")
    run(node, "pub site.south warm --retain --level=acked --realm=south")
    node.kill()
    files = [path.name for path in node.directory.glob("retained*") if b"warm" in path.read_bytes()]
    assert files and "retained" not in files, "the node has already saved the value: try again"


def pack(nodes: Nodes, archive: str) -> None:
    ids = {node.directory.name: node.ready["node"] for node in nodes.started}
    (nodes.home / "expected/ids.json").write_text(json.dumps(ids))

    # Most of a replica is preallocated zeros, which unpack faster as holes.
    names = sorted(path.name for path in nodes.home.iterdir() if path.suffix != ".log" and path.name != "node3")
    with tempfile.TemporaryDirectory() as copy:
        subprocess.run(["cp", "--archive", "--sparse=always", *names, copy], cwd=nodes.home, check=True)
        subprocess.run(["tar", "--create", "--xz", "--sparse", "--numeric-owner", "--file", archive, "-C", copy, *names], check=True)


def main(archive: str, sdk: str) -> None:
    isolate()
    with tempfile.TemporaryDirectory() as home, Nodes(Path(home)) as nodes:
        (nodes.home / "expected").mkdir()
        write_realm(nodes, sdk)
        write_sites(nodes)
        write_mover(nodes)
        pack(nodes, archive)


if __name__ == "__main__":
    main(*sys.argv[1:])
