"""Leaves on small devices, and what the operators of a fleet see of them."""

import json
import shlex
import shutil
from typing import Any

import pytest

import realm_support
from jetstream_support import Connect, refused
from nats_support import flush
from nodes import HERE, PATIENCE, Node, Nodes, sinew, wait_until
from store_support import wait_for_finding, wait_for_voters


def leaf_of(nodes: Nodes, hub: Node, copies: str, *arguments: str) -> Node:
    identity = nodes.home / "anna.id"
    if not identity.exists():
        sinew(nodes.home, "key", "new", "--identity", identity)
    leaf = nodes.node("--uplink", identity, "--hub", hub.url("tls"), f"--set=uplink.copies={copies}", *arguments, listen=("nats",))
    wait_until(lambda: leaf.api("uplinks")[0]["state"] == "up", "the uplink is up")
    return leaf


def run(node: Node, line: str, text: str = "") -> str:
    return node.sinew(*shlex.split(line), input=text.encode()).stdout.decode()


def info(node: Node, stream: str) -> Any:
    return json.loads(run(node, f"stream info {stream} --json"))


def roster(node: Node) -> list[Any]:
    return [json.loads(line) for line in sinew(node.home, "uplinks", "--json", "--admin", node.ready["admin"]).stdout.splitlines()]


def check(node: Node) -> str:
    return sinew(node.home, "check", "--window=100ms", "--admin", node.ready["admin"], check=False).stdout.decode()


def test_a_wiped_device_declares_an_outbox_that_refuses_only_without_its_hub(nodes: Nodes) -> None:
    hub = nodes.node(listen=())
    run(hub, "stream create log")
    leaf = leaf_of(nodes, hub, "stream create log --topics 'log.a,log.b' --keep-count=2 --full refuse --to-hub")
    leaf.stop()
    shutil.rmtree(leaf.directory)
    leaf.start()

    for last in (2, 4):
        run(leaf, "pub log.a --lines --level=durable", "a\nb\n")
        wait_until(lambda last=last: info(leaf, "log")["copy"]["seq"] == last, "the hub has confirmed them")
    assert info(hub, "log")["messages"] == 4
    assert not info(leaf, "log")["is_full"]
    assert leaf.metric("sinew_stream_full") == 0

    hub.stop()
    run(leaf, "pub log.a --lines --level=durable", "a\nb\n")
    assert b"no room" in leaf.sinew("pub", "log.a", "c", "--level=durable", check=False).stderr
    assert info(leaf, "log")["is_full"]
    assert info(leaf, "log")["copy"]["backlog"] == 2
    wait_until(lambda: "stalled   the uplink is down" in run(leaf, "stream info log"), "the stream shows the outage")


def test_a_declared_copy_that_is_removed_counts_as_stalled(nodes: Nodes) -> None:
    hub = nodes.node(listen=())
    run(hub, "stream create log")
    leaf = leaf_of(nodes, hub, "stream log --to-hub")

    run(leaf, "stream rm log")
    wait_until(lambda: "it was removed" in str(roster(leaf)), "the copy is missed")
    assert "is stalled" in check(leaf)
    run(leaf, "stream create log --to-hub")
    wait_until(lambda: "is stalled" not in check(leaf), "the warning ends")


def test_a_declared_copy_gets_its_replicas_on_nodes_that_start_later(nodes: Nodes) -> None:
    first = leaf_of(nodes, nodes.node(listen=()), "stream log --replicas 3 --to-hub")
    wait_for_finding(first, "warning", "1 of 3 wanted copies")

    others = [nodes.node("--bootstrap", first.ready["mesh"][0], listen=()) for _ in range(2)]
    wait_for_voters(first, *others)


@pytest.mark.parametrize(
    ("entry", "cause"),
    [
        ("stream log", "either --to-hub or --from-hub"),
        ("stream log --keep --to-hub", "--keep needs a value"),
        ("kv config --topics a --from-hub", "is unknown here"),
        ("queue jobs --from-hub", "every leaf would get every job"),
        ("kv a --to-hub; stream a --to-hub", "declared twice"),
    ],
)
def test_a_wrong_declaration_names_its_cause(nodes: Nodes, entry: str, cause: str) -> None:
    done = sinew(nodes.home, "up", "--uplink=anna.id", f"--set=uplink.copies={entry}", check=False)
    assert cause in done.stderr.decode()


def test_a_leaf_has_the_keys_that_it_may_read_until_it_is_revoked(nodes: Nodes) -> None:
    hub = realm_support.start(nodes, 4487)
    sinew(nodes.home, "role", "ship", "--subscribe=$kv.config.{name}.>")
    sinew(nodes.home, "grant", "anna", "--role=ship", cwd=nodes.home)
    sinew(nodes.home, "grant", "office", "--everything", cwd=nodes.home)
    office = f"--identity={nodes.home}/office.id"
    for key in ("all.a", "anna.a", "bert.a"):
        run(hub, f"kv put config/{key} 1 {office}")
    leaf = leaf_of(nodes, hub, "kv config --from-hub")

    def has_only(*keys: str) -> None:
        def topics() -> list[str]:
            lines = leaf.sinew("stream", "topics", "config", "--json", check=False).stdout.splitlines()
            return [json.loads(line)["topic"] for line in lines]

        wait_until(lambda: topics() == [f"$kv.config.{key}" for key in keys], f"the leaf has {keys}")

    has_only("anna.a")
    sinew(nodes.home, "role", "ship", "--subscribe=$kv.config.{name}.>", "--subscribe=$kv.config.all.>", "--yes")
    run(hub, f"kv put config/anna.b 1 {office}")
    has_only("all.a", "anna.a", "anna.b")
    sinew(nodes.home, "role", "ship", "--subscribe=$kv.config.all.>", "--yes")
    has_only("all.a")
    assert run(hub, f"sub $node.leaves.anna --last --count=1 {office}").strip() in ("up", "down")

    leaf.stop()
    wait_until(lambda: [row["state"] for row in roster(hub)] == ["offline"], "the leaf is offline")
    sinew(nodes.home, "revoke", "anna", "--yes")
    wait_until(lambda: not roster(hub), "the leaf is forgotten")
    wait_until(lambda: not run(hub, f"sub $node.leaves.* --last --for=200ms {office}"), "its state is cleared")


def test_a_leaf_is_forgotten_when_the_name_of_its_certificate_is_revoked(nodes: Nodes) -> None:
    hub = realm_support.start(nodes, 4487)
    sinew(nodes.home, "role", "ship", "--subscribe=news.>")
    sinew(nodes.home, "invite", "ships", "--role=ship", cwd=nodes.home)
    sinew(nodes.home, "grant", "office", "--everything", cwd=nodes.home)
    for name in ("ships-a", "ships-b"):
        sinew(nodes.home, "grant", name, "--invite=ships.invite", cwd=nodes.home)
        nodes.node("--uplink", nodes.home / f"{name}.id", "--hub", hub.url("tls"), listen=())
    wait_until(lambda: [row["state"] for row in roster(hub)] == ["up", "up"], "both leaves are up")

    sinew(nodes.home, "revoke", "ships-a", "--yes")
    wait_until(lambda: [row["name"] for row in roster(hub)] == ["ships-b"], "the leaf is forgotten")
    state = f"sub $node.leaves.ships-a --last --for=200ms --identity={nodes.home}/office.id"
    wait_until(lambda: not run(hub, state), "its state is cleared")


def test_a_leaf_with_room_for_one_object_gets_the_next(nodes: Nodes) -> None:
    hub = nodes.node(listen=())
    run(hub, "object put firmware/notes", "stay")
    leaf = leaf_of(nodes, hub, "object firmware --keep-bytes 400KiB --from-hub")

    for version in "123":
        image = version * 300_000
        run(hub, "object put firmware/latest", image)
        wait_until(lambda image=image: leaf.sinew("object", "get", "firmware/latest", check=False).stdout.decode() == image, "it arrives")
    assert run(leaf, "object get firmware/notes") == "stay"
    assert info(leaf, "OBJ_firmware")["copy"]["missed"] == 0


def test_a_watch_on_any_node_of_a_leaf_is_stale_while_its_copy_is_stalled(nodes: Nodes) -> None:
    hub = nodes.node(listen=())
    holder = leaf_of(nodes, hub, "kv config --from-hub")
    other = nodes.node("--bootstrap", holder.ready["mesh"][0], listen=())
    wait_until(lambda: b"the hub says" in other.sinew("stream", "info", "config", check=False).stdout, "the copy is stalled")

    with other.running("kv", "watch", "config") as watch:
        assert any(b"stale" in line for line in watch.stderr)
        run(hub, "kv create config")
        assert any(b"resumed" in line for line in watch.stderr)


def test_all_nodes_of_a_hub_remember_a_leaf_and_its_loss(nodes: Nodes) -> None:
    hub, other = nodes.mesh(2, listen=())
    leaf = leaf_of(nodes, hub, "stream log --keep-count 1 --to-hub")
    run(leaf, "pub log.a --lines --level=durable", "a\nb\nc\n")
    run(hub, "stream create log")

    def seen(node: Node) -> list[tuple[str, list[int]]]:
        return [(row["state"], [copy["missed"] for copy in row["copies"]]) for row in roster(node)]

    wait_until(lambda: seen(other) == seen(leaf) == [("up", [2])], "both realms know the loss")
    assert other.api("uplinks") == []
    assert "has missed messages" in check(leaf)

    leaf.stop()
    wait_until(lambda: seen(other) == [("offline", [2])], "the leaf is offline")
    hub.kill()
    other.stop()
    other.start()
    assert seen(other) == [("offline", [2])]
    assert "has missed messages" in check(other)


def test_the_backlog_in_a_hub_includes_what_it_has_refused(nodes: Nodes) -> None:
    hub = nodes.node(listen=())
    run(hub, "stream create other")
    leaf = leaf_of(nodes, hub, "stream log --to-hub")
    run(leaf, "pub log.a --lines --level=durable", "a\nb\nc\n")

    def backlogs() -> list[int]:
        return [copy["backlog"] for row in roster(hub) for copy in row["copies"] if copy["problem"] or copy["backlog"]]

    wait_until(lambda: backlogs() == [3], "the hub shows what waits")
    run(hub, "stream create log")
    wait_until(lambda: not backlogs(), "nothing waits")


def test_a_queue_shows_its_order_and_its_epochs(nodes: Nodes) -> None:
    node = nodes.node(listen=())
    run(node, "queue push jobs a")
    run(node, "queue order jobs topic")

    assert [consumer["order_by"] for consumer in info(node, "jobs")["consumers"]] == ["topic"]
    assert " by topic\n" in run(node, "stream info jobs")
    assert node.metric('sinew_stream_table_entries{table="epochs"}') == 1


def test_a_roster_of_version_1_is_read_and_its_old_loss_raises_no_alarm(nodes: Nodes) -> None:
    hub = nodes.node(listen=())
    hub.stop()
    shutil.copy(HERE / "data/roster-v1", hub.directory / "roster")
    hub.start()

    [row] = roster(hub)
    assert (row["name"], row["state"], row["last_seen_ms"]) == ("anna", "offline", 1_700_000_000_000)
    assert [(copy["missed"], copy["is_lossy"]) for copy in row["copies"]] == [(2, False)]


async def test_the_hub_answers_jetstream_publishes_and_no_other_requests(nodes: Nodes, connect: Connect) -> None:
    hub = nodes.node(listen=())
    run(hub, "stream create log --replies=if-unanswered")
    leaf = leaf_of(nodes, hub, "", "--send=log.>", "--receive=log.>")
    client = await connect(leaf)
    js = client.jetstream(timeout=PATIENCE)
    heard = await client.subscribe("log.heard")
    await flush(client)
    hub.settle()
    leaf.settle()

    assert (await js.publish("log.a", b"plain")).seq == 1
    acks = [await js.publish("log.heard", b"order", headers={"Nats-Msg-Id": "1"}) for _ in range(2)]
    assert [(ack.stream, ack.seq, bool(ack.duplicate)) for ack in acks] == [("log", 2, False), ("log", 2, True)]
    with refused(10071):
        await js.publish("log.a", headers={"Nats-Expected-Last-Sequence": "1"})

    # Neither is acknowledged: the leaf has a responder for the first, and the second is the SDK's.
    replies = await client.subscribe(client.new_inbox())
    await client.publish("log.heard", b"question", reply=replies.subject)
    await flush(client)
    assert leaf.sinew("req", "log.a", "?", "--timeout=500ms", check=False).returncode != 0
    await js.publish("log.a")
    assert replies.pending_msgs == 0

    run(hub, "pub log.heard end")
    assert [(await heard.next_msg(PATIENCE)).data for _ in range(4)] == [b"order", b"order", b"question", b"end"]
