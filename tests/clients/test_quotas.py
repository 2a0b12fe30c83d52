"""While one login runs into each of its quotas, another with the same quotas loses nothing."""

import os
import time
from collections.abc import Iterator
from typing import Any

import nats
import pytest

from jetstream_support import HOUR, Connect, refused
from mqtt_client import V3
from nats_support import flush
from nodes import PATIENCE, Node, Nodes, sinew, wait_until
from realm_support import Login, start

QUOTA_EXCEEDED = 0x97


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with Nodes(tmp_path_factory.mktemp("realm")) as nodes:
        yield start(nodes, 4492)


def logins(node: Node, name: str, quotas: str) -> list[Login]:
    return [Login(node, f"{name}{number}", f"--everything --quota {quotas}") for number in range(2)]


def assert_over(login: Login, quota: str, line: str, body: str | None = None) -> None:
    """The request or command fails with the quota's name, and the operator sees that."""
    if line[0].isupper():
        status, text = login.http(line, body)
        assert status == 429, text
    else:
        done = login.cli(line)
        text = done.stderr.decode()
        assert done.returncode != 0, line

    assert f"quota {quota} of this login" in text
    rows = sinew(login.node.home, "acl", "denied").stdout.decode().splitlines()
    assert any(login.name in row and f"quota {quota}" in row for row in rows)


@pytest.mark.filterwarnings("ignore::ResourceWarning")
async def test_connections(node: Node, name: str, mqtt: Any, connect: Connect) -> None:
    greedy, other = logins(node, name, "connections=2")
    client = await connect(node, token=greedy.token)
    assert [mqtt(node, id=id, login=greedy.pair).reason.value for id in "aba"] == [0, QUOTA_EXCEEDED, 0]

    assert_over(greedy, "connections", "GET /whoami")
    with pytest.raises(nats.errors.Error, match="quota connections"):
        await connect(node, token=greedy.token)
    other.ok("GET /whoami")

    await client.close()
    wait_until(lambda: greedy.http("GET /whoami")[0] == 200, "the seat is free")

    greedy.change("--everything --quota connections=0")
    assert_over(greedy, "connections", "pub a x")


def test_a_refusal_is_listed_until_its_quota_is_raised(node: Node, name: str) -> None:
    login = Login(node, name, "--everything --quota connections=0")
    assert_over(login, "connections", "GET /whoami")

    def is_listed() -> bool:
        return name in sinew(node.home, "acl", "denied").stdout.decode()

    login.change("--everything --quota connections=0,sessions=1")
    assert is_listed()

    login.change("--everything --quota connections=1")
    wait_until(lambda: not is_listed(), "the row is gone")


def test_sessions_also_count_after_a_restart(node: Node, name: str, mqtt: Any) -> None:
    greedy, other = logins(node, name, "sessions=1")

    def resume(login: Login, id: str, clean: bool = False) -> Any:
        return mqtt(node, id=id, clean=clean, login=login.pair, SessionExpiryInterval=HOUR)

    for login in (other, greedy):
        client = resume(login, "a")
        client.subscribe(name)
        client.disconnect()
    assert resume(greedy, "b").reason == QUOTA_EXCEEDED

    node.stop()
    node.start()
    assert resume(greedy, "b").reason == QUOTA_EXCEEDED
    assert mqtt(node, login=greedy.pair).publish(name, "kept") == 0
    assert [resume(login, "a").payloads(1) for login in (other, greedy)] == [["kept"]] * 2
    assert resume(greedy, "a", clean=True).reason == 0


def test_retained_values(node: Node, name: str, mqtt: Any) -> None:
    greedy, other = logins(node, name, "retained=1")
    device = mqtt(node, login=greedy.pair)
    assert [device.publish(f"{name}/{topic}", "1", retain=True) for topic in "aba"] == [0, QUOTA_EXCEEDED, 0]
    assert_over(greedy, "retained", f"POST /pub/{name}.b?retain=true", "1")
    assert other.http(f"GET /last/{name}.b")[0] == 404
    other.ok(f"POST /pub/{name}.other?retain=true", "1")

    assert device.publish(f"{name}/a", "", retain=True) == 0
    assert device.publish(f"{name}/b", "1", retain=True) == 0

    assert greedy.cli(f"pub {name}.c 1 --retain").returncode == 0
    assert_over(greedy, "retained", f"pub {name}.d 1 --retain")


def test_the_login_with_most_local_values_loses_one_at_the_limit(nodes: Nodes, name: str) -> None:
    node = start(nodes, 4493, "--set=limits.retained_values=3", "--set=persist_retained=false", protocols=("http",))
    greedy, other = logins(node, name, "retained=100")

    for number, login in enumerate([other] + [greedy] * 3):
        assert login.cli(f"pub {name}.{number} 1 --retain").returncode == 0
    assert [other.http(f"GET /last/{name}.{number}")[0] for number in (0, 1, 3)] == [200, 404, 200]


def test_beyond_the_rate_requests_are_refused(node: Node, name: str, mqtt: Any) -> None:
    greedy, other = logins(node, name, "rate=100B/s")
    large = "x" * 50_000
    greedy.ok(f"PUT /streams/{name}")
    greedy.ok("POST /pub/a", large)
    assert_over(greedy, "rate", "POST /pub/a", "x")
    assert mqtt(node, login=greedy.pair).reason == QUOTA_EXCEEDED

    assert greedy.cli(f"pub a {large}").returncode == 0
    for line in ("pub a x", "pub a x --level acked", f"pub {name}.a x --level durable", "call a x"):
        assert_over(greedy, "rate", line)
    other.ok("POST /pub/a", "x")

    greedy.change("--everything --quota rate=1MiB")
    greedy.ok("POST /pub/a", "x")


@pytest.mark.parametrize(("rate", "size"), [(100_000, 500_000), (13_000, 140_000)])
def test_large_writes_are_paced(node: Node, name: str, tmp_path: Any, rate: int, size: int) -> None:
    camera = Login(node, name, f"--everything --quota rate={rate}")
    photo = os.urandom(size)
    (tmp_path / "photo").write_bytes(photo)

    began = time.monotonic()
    done = camera.cli(f"object put {name}/door --file {tmp_path}/photo")
    assert done.returncode == 0, done.stderr
    assert time.monotonic() - began > size / rate - 2, "a busy machine only takes longer"
    assert camera.cli(f"object get {name}/door").stdout == photo

    for _ in range(2):
        camera.ok(f"PUT /kv/{name}/a", "x" * 2 * rate)


@pytest.mark.parametrize(("rate", "size"), [(200_000, 600_000), (50_000, 125_000)])
def test_large_arguments_are_paced(node: Node, name: str, tmp_path: Any, rate: int, size: int) -> None:
    camera, worker = logins(node, name, f"rate={rate}")
    (tmp_path / "photo").write_bytes(os.urandom(size))

    with node.running("serve", name, "--exec", "wc -c", worker.identity) as provider:
        assert provider.stdout.readline()
        began = time.monotonic()
        for _ in range(2):
            done = camera.cli(f"call {name} --file {tmp_path}/photo")
            assert done.stdout.split() == [b"%d" % size], done.stderr

    unpaid = rate + min(size, 128 << 10)
    assert time.monotonic() - began > (2 * size - unpaid) / rate - 0.2, "a busy machine only takes longer"


async def test_nats_and_mqtt_clients_share_the_rate_and_lose_nothing(node: Node, name: str, mqtt: Any, connect: Connect) -> None:
    greedy, other = logins(node, name, "rate=10kB")
    subscriber = mqtt(node, login=other.pair)
    subscriber.subscribe(name)
    device = mqtt(node, V3, login=greedy.pair)
    client = await connect(node, token=greedy.token)

    began = time.monotonic()
    for _ in range(15):
        device.publish(name, "x" * 1000)
        await client.publish(name, b"x" * 1000)
        await flush(client)
    assert len(subscriber.payloads(30)) == 30
    assert time.monotonic() - began > 1.5, "a busy machine only takes longer"


async def test_streams_and_their_bytes(node: Node, name: str, jetstream: Connect) -> None:
    greedy, other = logins(node, name, "streams=2,stored=1000")
    assert_over(greedy, "stored", f"PUT /kv/{name}/key", "1")
    assert_over(greedy, "stored", f"stream create {name}")
    greedy.ok(f"PUT /streams/{name}a?keep-bytes=600")
    assert_over(greedy, "stored", f"PUT /streams/{name}b?keep-bytes=600")
    greedy.ok(f"PUT /streams/{name}b?keep-bytes=300")
    assert_over(greedy, "stored", f"PATCH /streams/{name}b?keep-bytes=500")

    node.stop()
    node.start()
    assert_over(greedy, "streams", f"PUT /streams/{name}c?keep-bytes=50")
    with refused(10027, "quota streams"):
        await (await jetstream(node, token=greedy.token)).add_stream(name=f"{name}c", max_bytes=50)
    other.ok(f"PUT /streams/{name}o?keep-bytes=1000")
    assert other.cli(f"stream create {name}p --keep-bytes 1000").returncode == 0

    greedy.ok(f"DELETE /streams/{name}a")
    greedy.ok(f"PUT /streams/{name}c?keep-bytes=700")


async def test_consumers(node: Node, name: str, connect: Connect) -> None:
    greedy, other = logins(node, name, "consumers=1")
    js = (await connect(node, token=greedy.token)).jetstream(timeout=PATIENCE)
    await js.add_stream(name=name)
    await js.publish(name)

    # The second kind lives on the node, and not in the log.
    for settings in ({}, {"ack_policy": "none", "mem_storage": True}):
        await js.add_consumer(name, inactive_threshold=HOUR, **settings)
        with refused(10026, "quota consumers"):
            await js.add_consumer(name, **settings)
    assert_over(greedy, "consumers", f"POST /take/{name}?consumer=web")
    other.ok(f"POST /take/{name}?consumer=web")

    assert greedy.cli(f"sub {name} --consumer a --count 1").returncode == 0
    assert_over(greedy, "consumers", f"sub {name} --consumer b --count 1")
