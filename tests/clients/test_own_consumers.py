"""A login that may only listen uses its own consumers, and no others."""

import copy
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from jetstream_support import Connect
from nodes import PATIENCE, Nodes, sinew
from realm_support import Login, start


@pytest.fixture(scope="module")
def admin(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Login]:
    with Nodes(tmp_path_factory.mktemp("realm")) as nodes:
        yield Login(start(nodes, 4547), "admin", "--everything")


@pytest.fixture
def stream(admin: Login, name: str) -> str:
    """A stream with three messages."""
    admin.ok(f"PUT /streams/{name}?topics={name}.a")
    for number in range(3):
        assert admin.cli(f"pub {name}.a {number} --level durable").returncode == 0
    return name


def client(admin: Login, name: str, *flags: str) -> Login:
    """A login with a line of its own, for HTTP."""
    login = copy.copy(admin)
    login.token = json.loads(sinew(admin.node.home, "grant", name, "--secret", "--json", *flags).stdout)["token"]
    return login


def test_a_listener_keeps_its_consumer_to_itself(admin: Login, stream: str) -> None:
    anna, bob = (Login(admin.node, stream + who, f"--subscribe {stream}.>") for who in "ab")
    take = f"sub {stream}.a --consumer mine --count 1"
    assert anna.cli(take).returncode == 0
    receipt = anna.ok(f"POST /take/{stream}?consumer=mine")["receipt"]

    refused = bob.cli(take)
    assert refused.returncode == 6 and f"--consume {stream}.mine".encode() in refused.stderr
    assert [bob.http(line)[0] for line in (f"POST /take/{stream}?consumer=mine", f"POST /ack/{receipt}")] == [403, 403]
    assert f"consume {stream}.mine".encode() in sinew(admin.node.home, "acl", "denied").stdout

    anna.ok(f"POST /ack/{receipt}")
    assert bob.cli(take.replace("mine", "his")).returncode == 0


@pytest.mark.parametrize("quota", [[], ["--quota=consumers=5"]])
def test_the_logins_of_a_role_share_their_consumers(admin: Login, stream: str, quota: list[str]) -> None:
    sinew(admin.node.home, "role", stream, f"--subscribe={stream}.>", *quota)
    anna, bob = (client(admin, stream + who, f"--role={stream}") for who in "ab")
    stranger = client(admin, stream, f"--subscribe={stream}.>")

    take = f"POST /take/{stream}?consumer=ours"
    assert [login.http(take)[0] for login in (anna, bob, stranger)] == [200, 200, 403]
    assert [login.http(take + "2")[0] for login in (stranger, anna)] == [200, 403]


async def test_a_jetstream_client_has_durable_and_ephemeral_consumers(admin: Login, stream: str, jetstream: Connect) -> None:
    js = await jetstream(admin.node, token=Login(admin.node, stream, f"--subscribe {stream}.>").token)

    for durable in ("pull", None):
        pull = await js.pull_subscribe(f"{stream}.a", durable)
        [message] = await pull.fetch(1, PATIENCE)
        await message.ack_sync(PATIENCE)
        assert (await pull.consumer_info()).ack_floor.stream_seq == 1

    for durable in ("push", None):
        push = await js.subscribe(f"{stream}.a", durable=durable)
        await (await push.next_msg(PATIENCE)).ack_sync(PATIENCE)
        assert (await push.consumer_info()).ack_floor.stream_seq == 1


def test_an_own_consumer_shows_no_dead_letter_of_a_hidden_topic(admin: Login, stream: str) -> None:
    admin.ok(f"POST /ack/{admin.ok(f'POST /take/{stream}?consumer=work')['receipt']}?as=dead")
    blind, reader = (Login(admin.node, stream + who, f"--subscribe $dead.> {more}") for who, more in (("a", ""), ("b", f"--subscribe {stream}.>")))

    for login, count in ((blind, 0), (reader, 1)):
        done = login.cli(f"sub $dead.{stream}.work --consumer c{count} --for 2s --count 1")
        assert len(done.stdout.splitlines()) == count, done.stderr


def test_an_existing_line_keeps_its_consumers(admin: Login, stream: str, tmp_path: Path) -> None:
    home = admin.node.home
    admin.ok(f"POST /take/{stream}?consumer=work")
    (tmp_path / "list").write_text(f'{sinew(home, "acl").stdout.decode()}roles.{stream} = {{ subscribe = ["{stream}.a"] }}\n')
    sinew(home, "acl", "apply", tmp_path / "list")

    changes = json.loads(sinew(home, "role", stream, f"--subscribe={stream}.>", "--json").stdout)["changes"]
    assert "consume" not in changes[0]["after"]
    client(admin, stream, f"--role={stream}").ok(f"POST /take/{stream}?consumer=work")
