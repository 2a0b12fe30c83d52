"""Live views of presence and of retained values."""

import asyncio
import contextlib
import json
import os
import pathlib
import signal
import socket
import threading
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from conftest import PATIENCE, command, program, until, wait_until

import sinew
from sinew.blocking import Client, View

QUICK: dict[str, Any] = {"min_reconnect_delay": 0.01, "max_reconnect_delay": 0.1, "close_timeout": 1}

ANNOUNCES = """
    server, name = sys.argv[1:]
    sinew.blocking.connect(server, identity=f"{name}.id").announce(f"rooms.{name}")
    input()
"""


class Cable:
    """Forwards connections to a node's Unix socket, and can break them while the node goes on."""

    def __init__(self, path: pathlib.Path, node: sinew.Node) -> None:
        self.url = f"unix://{path}"
        self._target = next(url for url in node.addresses if url.startswith("unix://")).removeprefix("unix://")
        self._is_plugged = True
        self._ends: list[socket.socket] = []
        self._lock = threading.Lock()

        self._listener = socket.create_server(str(path), family=socket.AF_UNIX)
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                near, _ = self._listener.accept()
                with self._lock:
                    if not self._is_plugged:
                        near.close()
                        continue

                    far = socket.socket(socket.AF_UNIX)
                    self._ends += [near, far]
                    far.connect(self._target)

                for pair in ((near, far), (far, near)):
                    threading.Thread(target=self._copy, args=pair, daemon=True).start()

    def _copy(self, source: socket.socket, target: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)

    def unplug(self) -> None:
        with self._lock:
            self._is_plugged = False
            for end in self._ends:
                with contextlib.suppress(OSError):
                    end.shutdown(socket.SHUT_RDWR)

    def plug(self) -> None:
        self._is_plugged = True

    def close(self) -> None:
        self.unplug()
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        for end in (self._listener, *self._ends):
            end.close()


Plugged = Callable[[], tuple[Client, Cable]]


@pytest.fixture
def plugged(sinew_node: sinew.Node) -> Iterator[Plugged]:
    """Connects a client to the node of `sinew_client` through a cable of its own."""
    directory = pathlib.Path(os.environ["SINEW_SERVER"].removeprefix("unix://")).parent

    with contextlib.ExitStack() as stack:

        def connect() -> tuple[Client, Cable]:
            cable = stack.enter_context(contextlib.closing(Cable(directory / os.urandom(4).hex(), sinew_node)))
            return stack.enter_context(sinew.blocking.connect(cable.url, **QUICK)), cable

        yield connect


@pytest.fixture
def secured(start: Any, meeting_point: str) -> str:
    """Runs the node of a secured realm, and gives its address for TLS. `grant NAME` writes the identity NAME.id."""
    command("realm", "new", "demo", "--at", meeting_point, "--dir", "secrets")
    command("realm", "join", "secrets/join", "--data-dir", "node")

    flags = ["--data-dir", "node", "--listen", f"quic://{meeting_point}", "--mesh", "off", "--admin", "off"]
    node = start("-m", "sinew", "up", "--json", "--listen", "tls://127.0.0.1:0", *flags)
    return next(url for url in json.loads(node.stdout.readline())["client"] if url.startswith("tls://"))


def next_change(view: View[Any]) -> tuple[str, Any]:
    """The kind and the entry of the next change of an entry."""
    while (change := view.next(PATIENCE)).entry is None:
        pass
    return change.kind, change.entry


def next_name(view: View[sinew.Presence]) -> tuple[str, str]:
    kind, entry = next_change(view)
    return kind, entry.name


def next_value(view: View[sinew.Message]) -> tuple[str, str, bytes]:
    kind, message = next_change(view)
    return kind, message.topic, message.payload


def retain(client: Client, topic: str, payload: object, ttl: float | None = None) -> None:
    client.publish(topic, payload, retain=True, ttl=ttl)
    client.flush()


async def test_presence_lists_who_is_there_and_reports_joins_updates_and_leaves(client: sinew.Client) -> None:
    await client.announce("rooms.sales.ann")
    await client.announce("rooms.legal.cho")

    async with client.presence("rooms.sales.") as room:
        assert room.complete and len(room) == 1
        assert [(one.name, one.provider, one.login) for one in room.instances] == [("rooms.sales.ann", client.id, None)]

        bob = await client.announce("rooms.sales.bob", about="Sells pens", metadata={"typing": "no", "mood": "fine"})
        joined = await room.next(PATIENCE)
        assert joined == sinew.ViewChange("added", room.get("rooms.sales.bob"))
        assert joined.entry.metadata == {"about": "Sells pens", "typing": "no", "mood": "fine"}
        assert [one.name for one in room.instances] == ["rooms.sales.ann", "rooms.sales.bob"]

        await bob.update({"typing": "yes"})
        updated = await anext(aiter(room))
        assert (updated.kind, updated.entry.metadata) == ("updated", {"about": "Sells pens", "typing": "yes"})
        assert [one.metadata for one in await client.lookup("rooms.sales.bob")] == [updated.entry.metadata]

        await bob.close()
        assert await anext(room.changes()) == sinew.ViewChange("removed", updated.entry)
        assert "rooms.sales.ann" in room and "rooms.sales.bob" not in room
        assert room.get("rooms.sales.bob") is None


async def test_a_cancelled_wait_loses_no_change_and_closing_ends_the_loop(client: sinew.Client) -> None:
    room = await client.presence("rooms.")
    await room.wait_complete()
    with pytest.raises(sinew.TimedOut):
        await room.next(timeout=0.01)

    await client.announce("rooms.ann")
    kinds = []
    async for change in room:
        kinds.append(change.kind)
        asyncio.get_running_loop().call_soon(asyncio.ensure_future, room.close())

    assert kinds == ["added"]
    assert not room.complete and [one.name for one in room.instances] == ["rooms.ann"]
    with pytest.raises(sinew.Ended):
        await room.next()


def test_closing_the_client_ends_its_views(sinew_client: Client) -> None:
    retain(sinew_client, "config.limit", 5)
    with sinew.blocking.connect() as client:
        room = client.presence("rooms.")
        config = client.retained("config.>")

    assert [change for change in [*room, *config.changes()] if change.entry] == []
    assert not config.complete and config["config.limit"].json() == 5
    with pytest.raises(sinew.Error):
        config.wait_complete()


def test_unread_changes_are_merged(sinew_client: Client) -> None:
    room = sinew_client.presence("rooms.")
    sinew_client.announce("rooms.brief").close()
    ann = sinew_client.announce("rooms.ann")
    for count in range(20):
        ann.update({"count": str(count)})

    wait_until(lambda: [one.metadata for one in room.instances] == [{"count": "19"}])
    assert room.next(PATIENCE) == sinew.ViewChange("added", room.instances[0])

    ann.close()
    assert next_name(room) == ("removed", "rooms.ann")


def test_by_name_joins_with_the_first_tab_and_leaves_with_the_last(sinew_client: Client) -> None:
    tabs = sinew_client.presence("rooms.")
    users = sinew_client.presence("rooms.", by_name=True)

    with sinew.blocking.connect() as other:
        first = sinew_client.announce("rooms.ann")
        assert next_name(users) == ("added", "rooms.ann")

        second = other.announce("rooms.ann")
        wait_until(lambda: {one.provider for one in tabs.instances} == {sinew_client.id, other.id})
        assert len(users) == 1

        first.close()
        wait_until(lambda: users.get("rooms.ann").provider == other.id)
        second.close()

    kinds = list(iter(lambda: next_change(users)[0], "removed"))
    assert set(kinds) <= {"updated"} and users.instances == []


def test_a_procedure_is_present_but_only_an_open_announcement_can_be_updated(sinew_client: Client) -> None:
    serving = sinew_client.serve("robots.ada", lambda: b"")
    assert [one.name for one in sinew_client.presence("robots.").instances] == ["robots.ada"]
    with pytest.raises(ValueError, match="procedure"):
        serving.update({"a": "b"})

    with sinew_client.announce("robots.bob") as bob, pytest.raises(TypeError):
        bob.update({"count": 1})
    with pytest.raises(sinew.Error, match="closed"):
        bob.update({"a": "b"})


def test_a_wrong_prefix_or_pattern_is_refused(sinew_client: Client) -> None:
    with pytest.raises(sinew.InvalidArgument):
        sinew_client.presence("a" * 10_000)
    with pytest.raises(sinew.InvalidArgument):
        sinew_client.retained("a.>.b")


def test_the_node_adds_the_login_and_a_revoked_client_leaves(secured: str) -> None:
    for name in ("ann", "bob"):
        command("grant", name, "--serve", "rooms.>")
    command("grant", "wall", "--call", "rooms.sales.>")

    ann, bob, wall = (sinew.blocking.connect(identity=f"{name}.id") for name in ("ann", "bob", "wall"))
    with bob, wall:
        ann.announce("rooms.sales.ann", show_login=True).update({"typing": "yes"})
        bob.announce("rooms.sales.bob", metadata={"login": "ann"})
        bob.announce("rooms.legal.bob", show_login=True)

        room = wall.presence("rooms.")
        assert {one.name: one.login for one in room.instances} == {"rooms.sales.ann": "ann", "rooms.sales.bob": None}
        with pytest.raises(sinew.Denied):
            wall.retained("config.>")

        command("revoke", "ann", "--yes")
        assert next_name(room) == ("removed", "rooms.sales.ann")
        room.wait_complete(PATIENCE)
        assert [one.name for one in room.instances] == ["rooms.sales.bob"]

    with contextlib.suppress(sinew.Denied):
        ann.close()


def test_a_view_shows_nothing_that_its_client_may_no_longer_see(secured: str) -> None:
    rights = ["--subscribe", "config.>", "--call", "rooms.>"]
    command("grant", "admin", "--everything", "--yes")
    names = ("narrowed", "revoked")
    for name in names:
        command("grant", name, *rights)

    with sinew.blocking.connect(identity="admin.id") as admin, contextlib.ExitStack() as stack:
        admin.announce("rooms.ann")
        for topic in ("config.public", "config.secret"):
            admin.publish_reported(topic, 1, retain=True)

        stack.enter_context(contextlib.suppress(sinew.Error))
        clients = [stack.enter_context(sinew.blocking.connect(identity=f"{name}.id")) for name in names]
        values = [client.retained("config.>") for client in clients]
        rooms = [client.presence("rooms.") for client in clients]

        def sizes() -> list[int]:
            return [len(view) for view in (*values, *rooms)]

        assert sizes() == [2, 2, 1, 1]
        command("grant", "narrowed", *rights, "--deny", "subscribe=config.secret", "--yes")
        wait_until(lambda: sizes() == [1, 2, 1, 1])
        command("grant", "narrowed", "--publish", "elsewhere", "--yes")
        command("revoke", "revoked", "--yes")
        wait_until(lambda: sizes() == [0, 0, 0, 0])

        assert next_name(rooms[0]) == ("removed", "rooms.ann")
        with pytest.raises(sinew.Denied):
            rooms[0].next(PATIENCE)


def test_a_runner_waits_for_a_lost_permission(secured: str, caplog: pytest.LogCaptureFixture) -> None:
    rights = ["--consume", "mail.workers", "--read", "$queue.mail.>"]
    command("grant", "admin", "--everything", "--yes")
    command("grant", "worker", *rights)
    done: list[str] = []

    def send(address: str) -> None:
        done.append(address)

    with sinew.blocking.connect(identity="admin.id") as admin, sinew.blocking.connect(identity="worker.id") as worker:
        mail = admin.queue("mail")
        mail.push("ann")
        with worker.queue("mail").runner(send):
            wait_until(lambda: done == ["ann"] and not mail.jobs())
            command("grant", "worker", "--publish", "elsewhere", "--yes")
            wait_until(lambda: "waits for its permission" in caplog.text)

            mail.push("bob")
            command("grant", "worker", *rights, "--yes")
            wait_until(lambda: done == ["ann", "bob"])


def test_a_revoked_client_leaves_before_one_that_has_crashed_earlier(secured: str, start: Any) -> None:
    for name in ("ann", "bob"):
        command("grant", name, "--serve", "rooms.>")
    command("grant", "wall", "--call", "rooms.>")

    with sinew.blocking.connect(identity="wall.id") as wall:
        room = wall.presence("rooms.")
        processes = {name: start(*program(ANNOUNCES), secured, name) for name in ("ann", "bob")}
        assert {next_name(room) for _ in processes} == {("added", "rooms.ann"), ("added", "rooms.bob")}

        # Over TCP the node notices the crash at once, and Bob's time to return begins.
        processes["bob"].kill()
        command("revoke", "ann", "--yes")
        assert next_name(room) == ("removed", "rooms.ann")
        assert "rooms.bob" in room


def test_a_reconnect_shows_no_leave(sinew_client: Client, plugged: Plugged) -> None:
    ann, anns_cable = plugged()
    bob, bobs_cable = plugged()
    here = ann.announce("rooms.ann", metadata={"typing": "no"})
    bob.announce("rooms.bob")
    room = sinew_client.presence("rooms.")

    with ThreadPoolExecutor(1) as pool:
        # A leave and a join would be merged if nobody read them.
        changes = pool.submit(lambda: [next_name(room) for _ in range(2)])

        anns_cable.unplug()
        wait_until(lambda: not here.announced)
        here.update({"typing": "yes"})

        # Bob stays away, so his leave shows that Ann's time to return is over too.
        bobs_cable.unplug()
        anns_cable.plug()
        assert changes.result() == [("updated", "rooms.ann"), ("removed", "rooms.bob")]

    assert [one.metadata for one in room.instances] == [{"typing": "yes"}]


def test_a_drain_that_moves_the_clients_shows_no_leave(start: Any, meeting_point: str) -> None:
    listen = "quic://127.0.0.1:0"
    with sinew.blocking.embedded(mesh=meeting_point, listen=listen) as stays:
        seed = ["--bootstrap", stays.node.mesh_addresses[0], "--mesh", "/ip4/127.0.0.1/udp/0/quic-v1"]
        drains = start("-m", "sinew", "up", "--json", "--data-dir", "node", "--listen", listen, "--admin", "off", *seed)
        servers = [json.loads(drains.stdout.readline())["client"][0], stays.node.addresses[0]]
        wait_until(lambda: stays.node.peers)

        def on_the_first_node() -> Client:
            while (client := sinew.blocking.connect(servers, **QUICK)).connection.node == stays.node.id:
                client.close()
            return client

        with on_the_first_node() as moves, sinew.blocking.connect(servers[0], **QUICK) as stranded:
            moves.announce("rooms.ann")
            stranded.announce("rooms.bob")

            with stays.presence("rooms.") as room:
                wait_until(lambda: len(room) == 2)
            rooms = [client.presence("rooms.") for client in (stays, moves)]
            assert [len(room) for room in rooms] == [2, 2]

            with ThreadPoolExecutor(2) as pool:
                changes = pool.map(next_name, rooms)
                drains.send_signal(signal.SIGTERM)
                # Bob has no other node, so his leave shows that Ann's time to return is over too.
                assert list(changes) == [("removed", "rooms.bob")] * 2

            assert moves.connection.node == stays.node.id
            for room in rooms:
                room.wait_complete(PATIENCE)
                assert [one.name for one in room.instances] == ["rooms.ann"]


def test_a_watcher_keeps_its_list_while_it_is_away_and_then_hears_the_difference(
    sinew_client: Client, plugged: Plugged
) -> None:
    watcher, cable = plugged()
    present = {name: sinew_client.announce(f"rooms.{name}") for name in ("same", "changed", "gone")}
    room = watcher.presence("rooms.")

    cable.unplug()
    assert room.next(PATIENCE) == sinew.ViewChange("incomplete")
    present["changed"].update({"typing": "yes"})
    present["gone"].close()
    sinew_client.announce("rooms.new")
    assert not room.complete and len(room) == 3
    with pytest.raises(sinew.TimedOut):
        room.wait_complete(timeout=0.01)

    cable.plug()
    changes = {next_name(room) for _ in range(3)}
    assert changes == {("updated", "rooms.changed"), ("removed", "rooms.gone"), ("added", "rooms.new")}
    assert room.complete and [one.name for one in room.instances] == ["rooms.changed", "rooms.new", "rooms.same"]


async def test_retained_values_are_a_mapping_that_follows_updates_and_deletions(client: sinew.Client) -> None:
    await client.publish("config.limit", 5, retain=True, headers={"unit": "kg"})
    await client.publish("config.colour", "red", retain=True)
    await client.publish("other.limit", 6, retain=True)
    await client.flush()

    async with client.retained("config.>") as config:
        assert isinstance(config, Mapping) and config.complete
        assert list(config) == list(config.keys()) == ["config.colour", "config.limit"]
        assert [message.text for message in config.values()] == ["red", "5"]

        limit = config["config.limit"]
        assert (limit.json(), limit.headers, limit.publisher, limit.retained) == (5, {"unit": "kg"}, client.id, True)

        await client.publish("config.colour", "not retained")
        await client.publish("config.limit", 7, retain=True)
        change = await config.next(PATIENCE)
        assert (change.kind, change.entry.json(), config["config.colour"].text) == ("updated", 7, "red")

        before = config.items()
        await client.publish("config.limit", b"", retain=True)
        change = await config.next(PATIENCE)
        assert (change.kind, change.entry.topic, change.entry.json()) == ("removed", "config.limit", 7)

        assert (len(before), len(config)) == (2, 1)
        assert config.get("config.limit") is None and "config.limit" not in config
        for missing in ("config.limit", "not a topic..", 5):
            with pytest.raises(KeyError):
                config[missing]


def test_an_expired_value_is_removed(sinew_client: Client) -> None:
    config = sinew_client.retained("config.>")
    retain(sinew_client, "config.lease", "held")
    assert next_value(config) == ("added", "config.lease", b"held")

    retain(sinew_client, "config.lease", "held", ttl=0.2)
    kinds = list(iter(lambda: next_change(config)[0], "removed"))
    assert kinds in ([], ["updated"]) and dict(config) == {}


def test_a_large_value_arrives_whole_in_the_first_list_and_as_a_change() -> None:
    first = os.urandom(3 << 20)
    second = os.urandom(3 << 20)

    with sinew.blocking.embedded(settings={"limits.max_message_bytes": "4MiB"}) as client:
        retain(client, "maps.hall", first)
        maps = client.retained("maps.*")
        assert maps["maps.hall"].payload == first

        retain(client, "maps.hall", second)
        assert next_value(maps) == ("updated", "maps.hall", second)


def test_a_reload_reports_only_the_values_that_have_changed(sinew_client: Client, plugged: Plugged) -> None:
    watcher, cable = plugged()
    for name in ("same", "changed", "gone"):
        retain(sinew_client, f"config.{name}", "old")
    config = watcher.retained("config.>")

    cable.unplug()
    assert config.next(PATIENCE) == sinew.ViewChange("incomplete")
    for name, value in {"changed": "new", "gone": b"", "new": "new"}.items():
        retain(sinew_client, f"config.{name}", value)
    assert [message.text for message in config.values()] == ["old"] * 3

    cable.plug()
    config.wait_complete(PATIENCE)
    assert {topic: message.text for topic, message in config.items()} == {
        "config.changed": "new",
        "config.new": "new",
        "config.same": "old",
    }
    assert {next_value(config) for _ in range(3)} == {
        ("updated", "config.changed", b"new"),
        ("removed", "config.gone", b"old"),
        ("added", "config.new", b"new"),
    }

    retain(sinew_client, "config.last", "end")
    assert next_value(config) == ("added", "config.last", b"end")


def test_both_views_follow_another_node(meeting_point: str) -> None:
    with sinew.blocking.embedded(mesh=meeting_point) as far:
        ann = far.announce("rooms.ann")
        retain(far, "config.limit", 5)

        with sinew.blocking.embedded(mesh=meeting_point, wait_for_peers=1) as near:
            room = near.presence("rooms.")
            config = near.retained("config.>")
            for view in (room, config):
                view.wait_complete(PATIENCE)
            assert "rooms.ann" in room and config["config.limit"].json() == 5

            ann.update({"typing": "yes"})
            wait_until(lambda: room.get("rooms.ann").metadata == {"typing": "yes"})

            ann.close()
            retain(far, "config.limit", b"")
            wait_until(lambda: len(room) == len(config) == 0)


def test_updates_that_wait_for_the_rate_are_merged_and_the_last_one_wins(secured: str) -> None:
    command("grant", "ann", "--serve", "rooms.>", "--call", "rooms.>", "--quota", "rate=4000")

    async def main() -> None:
        async with sinew.connect(identity="ann.id") as ann, ann.presence("rooms.") as room:
            me = await ann.announce("rooms.ann")

            # One by one, these would take more than eight minutes.
            updates = [me.update({"n": str(n), "draft": "x" * 4000}) for n in range(500)]
            await asyncio.wait_for(asyncio.gather(*updates), PATIENCE)
            await until(lambda: [one.metadata.get("n") for one in room.instances] == ["499"])

    asyncio.run(main())
