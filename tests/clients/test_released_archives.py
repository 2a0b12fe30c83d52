"""What each release has stored opens, whole, and can be written to. write_archive.py describes the archives.

The secured realms of 0.1.5 and 0.1.6 have their tests in test_released_data.py and test_released_realm.py.
"""

import itertools
import json
import shutil
import subprocess

import pytest

from nodes import HERE, wait_until
from write_archive import (
    OBJECT,
    SESSIONS,
    limit_mirrors,
    numbers,
    operate,
    payloads,
    publish,
    request,
    rows,
    run,
    start,
    start_member,
    start_sites,
    wait_for,
    wait_for_replicas,
)

# What each archive has.
ARCHIVES = {"0.1.0": {"identity"}}
ARCHIVES["0.1.1"] = ARCHIVES["0.1.0"] | {"store"}
ARCHIVES["0.1.2"] = ARCHIVES["0.1.1"] | {"objects", "sessions", "copies"}
ARCHIVES["0.1.3"] = ARCHIVES["0.1.2"] | {"mirrors"}
ARCHIVES["0.1.4"] = ARCHIVES["0.1.3"] | {"schedules"}
ARCHIVES["0.1.6"] = {"copies", "mirrors"}
ARCHIVES["0.1.7"] = ARCHIVES["0.1.4"] | {"owners", "long times to live", "retained values in the backup"}

DELETED_KEY = "$kv.config.gone"
LOG_FORMAT = 8
NEWEST_FORMAT = 9
NOT_FOUND, DENIED = 4, 6


def archives_with(content):
    return pytest.mark.parametrize("has", [name for name, has in ARCHIVES.items() if content in has], indirect=True)


@pytest.fixture
def has(nodes, request):
    """Unpacks an archive, and returns what it has."""
    subprocess.run(["tar", "--no-same-owner", "-xf", HERE / f"data/release-{request.param}.tar.xz", "-C", nodes.home], check=True)
    return ARCHIVES[request.param]


def expected(nodes, name):
    return json.loads((nodes.home / f"expected/{name}.json").read_text())


def words(node, line, **options):
    return run(node, f"{line} --quiet", **options).stdout.decode().split()


def wait_for_format(node, expected=LOG_FORMAT):
    wait_until(lambda: [status["format"] for status in rows(node, "store", check=False)] == [expected], "the log has switched its format")


def restart(*nodes):
    """Afterwards only the files remember."""
    for node in nodes:
        node.stop()
    for node in nodes:
        node.start()


def check_ids(nodes):
    ids = expected(nodes, "ids")
    assert all(node.ready["node"] == ids[node.directory.name] for node in nodes.started)


def check_messages(node, exports):
    """Each message has every field that the release has read from it, such as its number, time, publisher and headers."""
    for stream, messages in exports.items():
        # A deleted key leaves its bucket an hour after the archive was written.
        found = [row for row in rows(node, f"stream export {stream}") if row["topic"] != DELETED_KEY]
        messages = [message for message in messages if message["topic"] != DELETED_KEY]
        assert len(found) == len(messages), stream
        for now, then in zip(found, messages, strict=True):
            assert {field: now.get(field) for field in then} == then, stream


def check_store(node, has):
    """Reads what `check_messages` cannot see, and writes to each kind of stream."""
    assert words(node, "sub orders.> --consumer=billing --count=2") == ["4", "5"]
    assert rows(node, "pub orders.new again --level=durable --id=first")[0]["duplicates"] == 1
    publish(node, "orders.new", ["new"])

    assert words(node, "kv get config/mode") == ["auto"]
    assert run(node, "kv get config/gone", check=False).returncode == NOT_FOUND
    run(node, "kv put config/mode off --if-revision=2")

    assert words(node, "queue work jobs --exec='cat; echo' --count=2") == ["third", "fourth"]
    run(node, "queue requeue jobs")
    assert words(node, "queue work jobs --exec=cat --count=1") == ["failed"]
    run(node, "queue push jobs fifth")

    if "objects" in has:
        assert run(node, "object get files/model").stdout == OBJECT
    if "schedules" in has:
        [schedule] = rows(node, "queue schedules")
        assert (schedule["name"], schedule["owner"], schedule["paused"]) == ("often", "app" if "owners" in has else None, False)
        ticks = len(payloads(node, "ticks"))
        wait_until(lambda: len(payloads(node, "ticks")) > ticks, "the schedule adds a job")


def check_new_writes(node, orders):
    assert payloads(node, "orders") == [*numbers(orders), "new"]
    assert words(node, "sub orders.> --consumer=billing --count=1") == ["6"]
    assert [row["value"] for row in rows(node, "kv history config/mode")] == ["manual", "auto", "off"]
    assert payloads(node, "jobs") == ["fifth"]


def check_retained(has, device):
    device.subscribe("lamp/#")
    device.subscribe("licence")
    values = {message.topic: message for message in device.received()}
    if "long times to live" in has:
        assert values.pop("licence").properties.MessageExpiryInterval > 365 * 86_400
    assert {topic: message.payload for topic, message in values.items()} == {"lamp/hall": b"on"}


def login(nodes):
    return "device", (nodes.home / "password").read_text()


@pytest.mark.parametrize("has", ["0.1.0"], indirect=True)
def test_a_node_and_a_client_keep_their_identities(nodes, has):
    node = start(nodes, "node0")
    check_ids(nodes)
    assert operate(nodes, "key show --identity=app.id").stdout.decode().strip() == expected(nodes, "ids")["app"]

    run(node, "kv put config/mode auto")
    restart(node)
    check_ids(nodes)
    assert words(node, "kv get config/mode") == ["auto"]


@archives_with("store")
def test_a_realm_starts_with_two_of_its_three_replicas(nodes, has, mqtt):
    # The invite names only node0, so these two must find each other by what they remember.
    second, third = start_member(nodes, 1), start_member(nodes, 2)
    wait_for_format(second)
    check_messages(third, expected(nodes, "realm"))
    check_store(second, has)
    check_retained(has, mqtt(second, login=login(nodes)))

    assert operate(nodes, "kv get config/mode --context=plant --identity=app.id").stdout.strip() == b"off"
    assert words(third, "sub orders.> --consumer=audit --count=1", login="narrow") == ["1"]
    assert run(third, "kv put config/mode on", login="narrow", check=False).returncode == DENIED
    assert run(third, "pub orders.new x", login="former", check=False).returncode == DENIED

    if "sessions" in has:
        devices = [mqtt(third, version, name, clean=False, login=login(nodes), **more) for name, (version, more) in SESSIONS.items()]
        run(third, "pub cmd.a 4")
        assert [(device.session_present, device.payloads(4)) for device in devices] == [(True, numbers(4))] * len(devices)
        for device in devices:
            device.disconnect()

    first = start_member(nodes, 0)
    wait_for_replicas(first)
    check_ids(nodes)
    # The command fails if it misses a node, so the node that 0.1.7 has forgotten must still be forgotten.
    operate(nodes, "revoke narrow --yes")

    # The replica that was absent is now needed for a majority.
    third.stop()
    restart(second, first)
    wait_for_format(first)
    check_new_writes(first, orders=10)
    assert run(first, "pub orders.new x", login="narrow", check=False).returncode == DENIED


@archives_with("store")
def test_a_backup_is_restored(nodes, has, mqtt):
    shutil.rmtree(nodes.home / "node0/store")
    shutil.move(nodes.home / "backup/store", nodes.home / "node0")
    if "retained values in the backup" in has:
        (nodes.home / "node0/retained").unlink()

    node = start_member(nodes, 0)
    run(node, "store recover --force")
    wait_for_format(node, NEWEST_FORMAT)
    check_messages(node, expected(nodes, "backup"))
    check_store(node, has)
    check_retained(has, mqtt(node, login=login(nodes)))

    restart(node)
    check_new_writes(node, orders=9)


@archives_with("copies")
def test_copies_between_a_leaf_and_its_hub_go_on_where_they_were(nodes, has):
    hub, leaf = start_sites(nodes)
    check_ids(nodes)
    for node in (hub, leaf):
        wait_for_format(node)
    assert (payloads(hub, "up"), payloads(leaf, "down"), payloads(leaf, "config")) == (numbers(5), numbers(5), ["10"])

    run(hub, "stream set up --keep-count=unlimited")
    run(leaf, "stream set down --keep-count=15")
    publish(leaf, "up.a", numbers(20, 11))
    publish(hub, "down.a", numbers(20, 11))
    run(hub, "kv put config/last 20")
    wait_for(hub, "up", numbers(20))
    wait_for(leaf, "down", numbers(15))
    wait_for(leaf, "config", ["20"])
    assert words(leaf, "sub set.last --last --count=1") == ["10"]

    restart(leaf)
    publish(leaf, "up.a", ["21"])
    wait_for(hub, "up", numbers(21))

    # If the copy is made anew, what the leaf had before comes back as history, which has a publisher of its own.
    run(leaf, "stream rm down")
    run(leaf, "stream create down --from-hub")
    wait_for(leaf, "down", numbers(20))
    publishers = [row["publisher"] for row in rows(leaf, "stream export down")]
    assert [len(list(group)) for _, group in itertools.groupby(publishers)] == [15, 5]


@archives_with("mirrors")
def test_a_mirror_and_sources_go_on_where_they_were(nodes, has):
    hub = start(nodes, "hub", listen=("nats",))
    wait_for_format(hub)
    assert (len(payloads(hub, "mirror")), len(payloads(hub, "all"))) == (3, 6)

    def check_copies(last):
        wait_until(lambda: len(payloads(hub, "mirror")) >= last and len(payloads(hub, "all")) >= 2 * last, "the copies have caught up")
        assert rows(hub, "stream export mirror") == rows(hub, "stream export east")
        sourced = rows(hub, "stream export all")
        for origin in ("east", "west"):
            assert [row["payload"] for row in sourced if row["topic"] == origin] == numbers(last)

    # In the archive of 0.1.3 both origins use the same ids. Its window for duplicates did not apply to sources, and
    # must not begin to.
    limit_mirrors(hub, "UPDATE", 100)
    check_copies(8)

    restart(hub)
    for origin in ("east", "west"):
        request(hub, origin, 9)
    check_copies(9)
