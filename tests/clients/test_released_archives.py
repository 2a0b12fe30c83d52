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
    start_unconfirmed,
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
ARCHIVES["0.2.0"] = ARCHIVES["0.1.7"] | {"format 9", "marks", "rotations", "confirmations", "realms"}

DELETED_KEY = "$kv.config.gone"
LOG_FORMAT = 9
NOT_FOUND, DENIED = 4, 6
NOT_AUTHORIZED = 0x87

# The payload and the headers of each value that the SDK has written.
MARKED = {
    "number": ("42", {}),
    "text": ("42", {"Sinew-Text": "1"}),
    "bytes": ("42", {"Sinew-Kind": "bytes"}),
    "nothing": ("null", {"Sinew-Kind": "json"}),
    "record": ('{"bytes":"NDI="}', {"Sinew-Kind": "base64"}),
}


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


def wait_for_format(node):
    wait_until(lambda: [status["format"] for status in rows(node, "store", check=False)] == [LOG_FORMAT], "the log has switched its format")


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
    if "marks" in has:
        check_marks(node)
    if "schedules" in has:
        [schedule] = rows(node, "queue schedules")
        assert (schedule["name"], schedule["owner"], schedule["paused"]) == ("often", "app" if "owners" in has else None, False)
        ticks = len(payloads(node, "ticks"))
        wait_until(lambda: len(payloads(node, "ticks")) > ticks, "the schedule adds a job")


def check_marks(node):
    for stream in ("marked-messages", "marked-keys", "marked-jobs"):
        assert [(row["payload"], row.get("headers", {})) for row in rows(node, f"stream export {stream}")] == list(MARKED.values()), stream

    # A node that was restored alone misses the members that it remembers.
    retained = rows(node, f"sub marked.* --last --stale --count={len(MARKED)}")
    for row in retained:
        row.get("headers", {}).pop("Sinew-Stale", None)
    assert {row["topic"].removeprefix("marked."): (row["payload"], row.get("headers", {})) for row in retained} == MARKED


def check_rotations(nodes, node, mqtt):
    """Each valid key and password still publishes under the id of its login's first one."""
    passwords = (nodes.home / "meter-passwords").read_text().split()
    for password in passwords:
        assert mqtt(node, login=("meter", password)).publish("logins/meter", "later") == 0
    for identity in ("rotating", "rotating.new", "rotated.new"):
        run(node, f"pub logins.{identity.removesuffix('.new')} later --level=durable", login=identity)
    assert run(node, "pub logins.rotated later", login="rotated", check=False).returncode == DENIED

    publishers = {}
    for row in rows(node, "stream export logins"):
        publishers.setdefault(row["topic"], []).append(row["publisher"])
    found = {topic: (len(ids), len(set(ids))) for topic, ids in publishers.items()}
    assert found == {"logins.meter": (3, 1), "logins.rotating": (3, 1), "logins.rotated": (2, 1)}


def finish_rotations(nodes, node, mqtt):
    for name in ("meter", "rotating"):
        operate(nodes, f"rotate {name} --finish --yes")

    passwords = (nodes.home / "meter-passwords").read_text().split()
    assert [mqtt(node, login=("meter", password)).reason for password in passwords] == [NOT_AUTHORIZED, 0]
    assert run(node, "pub logins.rotating x", login="rotating", check=False).returncode == DENIED
    run(node, "pub logins.rotating x", login="rotating.new")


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

    if "rotations" in has:
        check_rotations(nodes, third, mqtt)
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
    if "rotations" in has:
        finish_rotations(nodes, first, mqtt)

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
    wait_for_format(node)
    check_messages(node, expected(nodes, "backup"))
    check_store(node, has)
    check_retained(has, mqtt(node, login=login(nodes)))

    restart(node)
    check_new_writes(node, orders=9)


@archives_with("confirmations")
def test_an_access_list_stays_confirmed_or_unconfirmed(nodes, has):
    newcomer = start_unconfirmed(nodes)
    assert b"no confirmed access list" in newcomer.sinew("pub", "a", "x", f"--identity={nodes.home}/app.id", check=False).stderr
    newcomer.stop()

    # No other node runs that could confirm this member's list.
    member = start_member(nodes, 0)
    run(member, "sub lamp.hall --last --count=1 --stale")

    newcomer.start()
    wait_until(lambda: newcomer.sinew("sub", "a", "--for=1ms", f"--identity={nodes.home}/app.id", check=False).returncode == 0, "the list is confirmed")


@archives_with("realms")
def test_retained_values_stay_with_the_realm_that_wrote_them(nodes, has, mqtt):
    # The node was last in `south`, and has that realm's value only in a file `retained.recent-N`.
    for realm, wanted in (("north", {"site/north": b"cold"}), ("west", {}), ("south", {"site/south": b"warm"})):
        node = start(nodes, "mover", f"--realm={realm}", listen=("mqtt",))
        device = mqtt(node)
        device.subscribe("site/#")
        assert {message.topic: message.payload for message in device.received()} == wanted, realm
        device.disconnect()
        node.stop()


@archives_with("format 9")
def test_a_log_of_format_9_is_replayed_by_its_rules(nodes, has):
    hub = start(nodes, "hub")

    # The purge has left a deletion for each of the two keys, with the revisions 3 and 4.
    assert run(hub, "kv get purged/a", check=False).returncode == NOT_FOUND
    assert rows(hub, "kv put purged/c 3")[0]["revision"] == 5


@archives_with("format 9")
def test_a_log_of_format_9_stores_arrays_as_json_until_it_is_upgraded(nodes, has):
    hub = start(nodes, "hub")
    samples = HERE.parent.parent / "crates/base/wire/tests/wire/stored/arrays-1"
    array, mask = (f"pub arrays --file={samples / name} --header=Sinew-Kind=arrays" for name in ("alone", "mask"))
    run(hub, "stream create arrays --topics=arrays")

    run(hub, f"{array} --level=durable")
    run(hub, f"{array} --count=2")
    for level, error in (("durable", b"sinew store upgrade"), ("fire", b"not stored")):
        assert error in run(hub, f"{mask} --count=2 --level={level}", check=False).stderr
    wait_until(lambda: payloads(hub, "arrays") == ["[[1.0,-2.5],[0.10000000149011612,0.0]]"] * 3, "the lists are stored")

    run(hub, "store upgrade")
    run(hub, f"{mask} --level=durable")


@archives_with("copies")
def test_copies_between_a_leaf_and_its_hub_go_on_where_they_were(nodes, has):
    hub, leaf = start_sites(nodes)
    check_ids(nodes)
    for node in (hub, leaf):
        wait_for_format(node)
    assert (payloads(hub, "up"), payloads(leaf, "down"), payloads(leaf, "config")) == (numbers(5), numbers(5), ["10"])

    # Entries from before the switch keep the rules of their format. Only from format 9 on does a new stream always reply.
    run(hub, "stream create later")
    replies = [rows(hub, f"stream info {name}")[0]["replies"] for name in ("down", "later")]
    assert replies == ["always" if "format 9" in has else "if-unanswered", "always"]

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

    def copied(stream):
        return len(rows(hub, f"stream export {stream} --stale"))

    def is_current(stream):
        return run(hub, f"stream export {stream}", check=False).returncode == 0

    assert (copied("mirror"), copied("all")) == (3, 6)

    def check_copies(last):
        wait_until(lambda: copied("mirror") >= last and copied("all") >= 2 * last, "the copies have caught up")
        wait_until(lambda: is_current("mirror") and is_current("all"), "the copies count as current")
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
