"""What was removed is in no later backup, and the text of a failure stays with those who run the work."""

import json
import shutil
from pathlib import Path
from typing import Any

import pytest

from difference.jetstream_client import Client
from nodes import HERE, Node, Nodes, sinew, wait_until
from realm_support import Login, start


def rows(node: Node, *arguments: object) -> list[Any]:
    return [json.loads(line) for line in node.sinew(*arguments, "--json").stdout.splitlines()]


def payloads(node: Node, stream: str) -> list[str]:
    return [json.loads(line).get("payload") for line in node.sinew("stream", "export", stream).stdout.splitlines()]


def bury(node: Node, queue: str, payload: str) -> None:
    """Makes a dead letter whose error quotes the job."""
    node.sinew("queue", "push", queue, payload)
    node.sinew("queue", "work", queue, "--exec=cat >&2; false", "--max-deliveries=1", "--count=1", check=False)
    assert payload in [letter["payload"] for letter in rows(node, "queue", "dead", queue)]


def contents(directory: Path) -> bytes:
    return b"".join(file.read_bytes() for file in directory.rglob("*") if file.is_file())


def restore(nodes: Nodes, backup: Path) -> Node:
    shutil.copytree(backup, nodes.home / f"node{len(nodes.started)}")
    node: Node = nodes.node(listen=())
    assert rows(node, "store", "recover", "--force")[0]["lost"] == []
    return node


def checkpoint(node: Node, stream: str) -> None:
    """Erasing a message closes the log file, and writes a state file and tables."""
    node.sinew("stream", "create", stream)
    node.sinew("pub", f"{stream}.a", "x", "--level=durable")
    before = node.metric('sinew_store_total{count="checkpoints"}')
    node.sinew("stream", "purge", stream, "--from-seq=1", "--to-seq=1")
    wait_until(lambda: node.metric('sinew_store_total{count="checkpoints"}') > before, "the state is saved")


@pytest.mark.parametrize("is_local", [False, True])
def test_a_backup_lacks_what_was_removed_and_restores_the_rest(nodes: Nodes, is_local: bool) -> None:
    node = nodes.node(listen=(f"unix://{nodes.home}/node0/sinew.sock",))
    node.sinew("stream", "create", "orders")
    # The tables are compressed, and this text has no repetition.
    node.sinew("queue", "schedule", "mail", "daily", "Zq7!xW3#kJ9$vB5%", "--every=24h")
    node.sinew("kv", "put", "users/ann", "GONE-old-value")
    checkpoint(node, "first")

    node.sinew("kv", "put", "users/ann", "GONE-value")
    node.sinew("kv", "put", "users/bob", "kept-value")
    node.sinew("pub", "orders.new", "--lines", "--level=durable", input=b"one\nGONE-two\nGONE-three\nfour\n")
    node.sinew("pub", "orders.ann", "x", "--header=card=GONE-header", "--level=durable")
    bury(node, "mail", "GONE-job")
    bury(node, "mails", "kept-job")

    node.sinew("kv", "purge", "users/ann")
    node.sinew("stream", "purge", "orders", "--from-seq=2", "--to-seq=3")
    node.sinew("stream", "purge", "orders", "--match=orders.ann")
    node.sinew("stream", "rm", "mail")
    assert b"GONE-header" in contents(node.directory / "store")

    backup = nodes.home / "backup"
    if is_local:
        sinew(nodes.home, "store", "backup", backup, "--data-dir", node.directory)
    else:
        node.sinew("store", "backup", backup)
    assert [secret for secret in (b"GONE", b"xW3#kJ9") if secret in contents(backup)] == []

    restored = restore(nodes, backup)
    assert payloads(restored, "orders") == payloads(node, "orders") == ["one", "four"]
    assert restored.sinew("kv", "get", "users/bob").stdout.strip() == b"kept-value"
    [letter] = rows(restored, "queue", "dead", "mails")
    assert letter["payload"] == "kept-job" and "kept-job" in letter["error"]


def test_a_local_backup_links_a_file_that_has_nothing_to_leave_out(nodes: Nodes) -> None:
    node = nodes.node(listen=(f"unix://{nodes.home}/node0/sinew.sock",))
    (nodes.home / "large").write_bytes(b"x" * (70 << 20))
    node.sinew("object", "put", "files/large", "--file", nodes.home / "large", "--timeout=25s")
    wait_until(lambda: node.metric('sinew_store_total{count="checkpoints"}'), "the state includes the first file")

    def linked(name: str) -> tuple[int, int]:
        made = sinew(nodes.home, "store", "backup", nodes.home / name, "--data-dir", node.directory, "--json")
        return json.loads(made.stdout)["linked"], sum(file.stat().st_nlink > 1 for file in (nodes.home / name).rglob("*.log"))

    said, found = linked("before")
    assert said == found > 0
    node.sinew("stream", "rm", "OBJ_files")
    assert linked("after") == (0, 0) and len(contents(nodes.home / "after")) < 1 << 20


def test_the_files_of_the_first_format_are_backed_up_without_a_node(nodes: Nodes) -> None:
    shutil.copytree(HERE.parent / "store-format-1.1", nodes.home / "old/store/0")
    assert sinew(nodes.home, "store", "backup", nodes.home / "backup", "--data-dir", nodes.home / "old", check=False).returncode == 3

    def everything(node: Node) -> dict[str, list[str]]:
        return {stream["name"]: payloads(node, stream["name"]) for stream in rows(node, "stream", "ls")}

    assert everything(restore(nodes, nodes.home / "backup")) == everything(restore(nodes, nodes.home / "old")) != {}


def test_a_removal_takes_the_dead_letters_along_and_names_the_copies(nodes: Nodes) -> None:
    node = nodes.node(listen=("nats",))
    for queue in ("mail", "mails"):
        bury(node, queue, "old")

    assert b"removing the queue mail with its messages and dead letters" in node.sinew("stream", "rm", "mail").stderr
    node.sinew("queue", "create", "mail")
    node.sinew("queue", "requeue", "mail", check=False)
    assert payloads(node, "mail") == [] and payloads(node, "dead-letters") == ["old"]

    with Client(node.port("nats")) as client:
        client.api("STREAM.CREATE.orders", name="orders", subjects=["orders.>"])
        client.api("STREAM.CREATE.twin", name="twin", mirror={"name": "orders"})
        client.api("STREAM.CREATE.all", name="all", sources=[{"name": "other"}, {"name": "orders"}])
        client.api("STREAM.CREATE.unrelated", name="unrelated", sources=[{"name": "other"}])
    said = node.sinew("stream", "rm", "orders").stderr.decode().splitlines()
    assert [line.split()[0] for line in said if "keeps" in line] == ["all", "twin"]


def test_a_repeated_removal_takes_the_dead_letters_that_are_left(nodes: Nodes) -> None:
    node = nodes.node(listen=())
    bury(node, "mail", "old")
    node.sinew("store", "backup", nodes.home / "backup")
    for stream in ("mail", "dead-letters"):
        node.sinew("stream", "rm", stream)
    node.sinew("stream", "import", nodes.home / "backup", "dead-letters")
    assert payloads(node, "dead-letters") == ["old"]

    assert [node.sinew("stream", "rm", "mail", check=False).returncode for _ in range(2)] == [0, 4]
    assert payloads(node, "dead-letters") == []


def test_only_workers_and_managers_see_why_a_job_has_failed(nodes: Nodes) -> None:
    node = start(nodes, 4623)
    reads = "--read $queue.pay.> --read $dead.pay.>"
    boss = Login(node, "boss", "--everything")
    worker = Login(node, "worker", f"{reads} --consume pay.workers")
    keeper = Login(node, "keeper", f"{reads} --no-consume --manage pay")
    shop = Login(node, "shop", f"{reads} --no-consume --publish $queue.pay.>")

    for verdict in ("dead", "retry&delay=1h"):
        assert boss.cli("queue push pay order").returncode == 0
        boss.ok(f"POST /ack/{boss.ok('POST /take/pay')['receipt']}?as={verdict}&error=HUNTER2")

    for login in (worker, keeper, shop):
        seen = [login.cli(line).stdout.decode() for line in ("queue jobs pay --json", "queue dead pay --json")]
        seen += [json.dumps(login.ok(f"GET {path}")) for path in ("/jobs/pay", "/dead")]
        with Client(node.port("nats"), login.token) as client:
            seen.append(str(client.request("$JS.API.DIRECT.GET.dead-letters", b'{"last_by_subj":"$dead.pay.workers"}').headers))

        assert [("HUNTER2" in text, "under the job number" in text) for text in seen] == [(login is not shop, login is shop)] * 5
