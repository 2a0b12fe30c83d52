"""Every operation, through every protocol that has it, for several roles. `sinew acl check` must agree."""

import itertools
import json
import re
import shlex
from collections.abc import Iterator
from typing import Any

import pytest

from jetstream_support import HOUR, Connect
from nats_support import flush
from nodes import HERE, PATIENCE, Node, Nodes, sinew, wait_until
from realm_support import Login, start

READS = "read get list-topics list-jobs"
WORKS = "consume ack add-consumer dismiss"
MANAGES = "create update remove purge manage remove-consumer change-consumer source"

# The flags of each role, and all that it may do.
ROLES = {
    "writer": ("--publish t.> --call t.>", "publish fill refuse clear call"),
    "listener": ("--subscribe t.>", f"subscribe {READS} add-consumer"),
    "subscriber": ("--subscribe t.> --serve t.> --consume >", f"subscribe serve {READS} {WORKS}"),
    "watcher": ("--subscribe t.> --no-consume", f"subscribe {READS}"),
    "reader": ("--read t.>", READS),
    "live": ("--subscribe t.> --no-read", "subscribe"),
    "worker": ("--consume *.work", "consume ack"),
    "mender": ("--read t.> --read $dead.> --publish t.>", f"publish fill refuse clear compare requeue {READS} add-consumer"),
    "team": ("--subscribe t.> --publish t.> --manage t-*", f"publish fill refuse subscribe clear compare {READS} {WORKS} {MANAGES}"),
    "core": ("--everything --deny publish=$JS.>", "publish fill refuse subscribe call serve compare manage import store admin"),
}


def consumer(name: str, **settings: Any) -> str:
    config = {"durable_name": name, "ack_policy": "explicit", **settings}
    return f"$JS.API.CONSUMER.CREATE.@S.{name} " + json.dumps({"stream_name": "@S", "config": config})


# The arguments of `acl check`, and the operation in each protocol. Each attempt gets a new stream @S on @T.>.
OPERATIONS = {
    "publish": ("@T.a", "cli pub @T.a x --level durable", "http POST /pub/@T.a", "nats @T.a x", "mqtt publish"),
    "subscribe": ("@T.>", "cli sub @T.> --for 1ms", "http GET /sub/@T.a", "nats SUB @T.>", "mqtt subscribe"),
    "call": ("t.echo", "cli call t.echo x", "http POST /req/t.echo", "nats t.echo x"),
    "serve": ("@T", "serve @T"),
    "read": ("@T.>", "cli sub @T.> --from first --count 1", "http GET /streams/@S/messages", 'nats $JS.API.STREAM.MSG.GET.@S {"last_by_subj":"@T.a"}'),
    "get": ("@T.a", "cli stream get @S 1", 'nats $JS.API.STREAM.MSG.GET.@S {"seq":1}'),
    "list-topics": ("@T.>", "cli stream topics @S", 'nats $JS.API.STREAM.INFO.@S {"subjects_filter":">"}'),
    # A worker may do it too, so it has a test of its own.
    "list-jobs": ("@T.>",),
    "compare": ("@T.b", "header Nats-Expected-Last-Subject-Sequence=0 Nats-Expected-Last-Subject-Sequence-Subject=@T.b"),
    "consume": ("@S.work --topic @T.>", "cli sub @T.> --consumer work --count 1", "http POST /take/@S?consumer=work", "nats $JS.API.CONSUMER.MSG.NEXT.@S.work 1"),
    "ack": ("@S.work --topic @T.>", "http POST /ack/@R", "ack @R"),
    "add-consumer": ("@S.new --topic @T.>", "cli sub @T.> --consumer new --count 1", "http POST /take/@S?consumer=new", "nats " + consumer("new")),
    "change-consumer": (
        "@S.work --topic @T.>",
        "cli sub @T.> --consumer work --max-deliveries 2 --count 1",
        "http POST /take/@S?consumer=work&max-deliveries=2",
        "nats " + consumer("work", max_deliver=2),
    ),
    "dismiss": ("@S.brief --topic @T.>", "nats $JS.API.CONSUMER.DELETE.@S.brief"),
    "remove-consumer": ("@S.work", "cli stream rm @S --consumer work", "http DELETE /streams/@S/consumers/work", "nats $JS.API.CONSUMER.DELETE.@S.work"),
    "create": (
        "@Sn --topic @Tn",
        "cli stream create @Sn --topics @Tn",
        "http PUT /streams/@Sn?topics=@Tn",
        'nats $JS.API.STREAM.CREATE.@Sn {"name":"@Sn","subjects":["@Tn"]}',
    ),
    "update": (
        "@S --topic @T.>",
        "cli stream set @S --keep-count 9",
        "http PATCH /streams/@S?keep-count=9",
        'nats $JS.API.STREAM.UPDATE.@S {"name":"@S","subjects":["@T.>"],"max_msgs":9}',
    ),
    # It comes with `create` or `update`. REFUSING has the ways.
    "refuse": ("@T.>",),
    "remove": ("@S", "cli stream rm @S", "http DELETE /streams/@S", "nats $JS.API.STREAM.DELETE.@S"),
    "purge": ("@S", "cli stream purge @S", "nats $JS.API.STREAM.PURGE.@S"),
    "clear": ("@T.a", 'nats $JS.API.STREAM.PURGE.@S {"filter":"@T.a"}'),
    "manage": ("@S", "header Nats-Rollup=all"),
    "requeue": ("@T.a --topic $dead.@S.work", "cli queue requeue @S", "cli queue requeue @S --republish", "http POST /dead/@D/requeue"),
    "source": ("@S --topic @T.>", 'nats $JS.API.STREAM.CREATE.@Sn {"name":"@Sn","mirror":{"name":"@S"}}'),
    # It never comes alone. test_jetstream_logins.py declares a source without it.
    "fill": ("@T.>",),
    "copy": ("@S", "cli stream set @S --to-hub"),
    # It takes a second store. The tests of the SDK send its operation.
    "import": ("@S",),
    "store": ("", "cli store"),
    # It needs a directory. test_backups.py tries it.
    "backup": ("",),
    "admin": ("", "http GET /denials"),
}
REFUSING = (
    "cli stream create @Sn --topics @Tn --keep-count 9 --full refuse",
    "cli stream set @S --keep-bytes 100",
    "http PUT /streams/@Sn?topics=@Tn&keep-bytes=9000000&full=refuse",
    "http PATCH /streams/@S?keep-count=9&full=refuse",
    'nats $JS.API.STREAM.CREATE.@Sn {"name":"@Sn","subjects":["@Tn"],"max_msg_size":9}',
    'nats $JS.API.STREAM.UPDATE.@S {"name":"@S","subjects":["@T.>"],"sealed":true}',
)
HARMLESS = (
    "cli stream create @Sn --topics @Tn --keep-count 9 --full refuse --no-ack",
    "cli stream set @S --keep-bytes 100 --no-ack",
    "cli queue create @Sn --keep-count 9",
    "http PUT /streams/@Sn?kind=bucket&keep-bytes=100",
    "http PATCH /streams/@S?keep-count=9&keep-bytes=1048576",
    'nats $JS.API.STREAM.CREATE.@Sn {"name":"@Sn","subjects":["@Tn"],"max_msgs":9,"discard":"new","no_ack":true}',
)
STREAMS = (f"t-{number}" for number in itertools.count())


@pytest.fixture(scope="module")
def shared_admin(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Login]:
    with Nodes(tmp_path_factory.mktemp("realm")) as nodes:
        login = Login(start(nodes, 4491), "admin", "--everything")
        with login.node.running("serve", "t.echo", login.identity):
            wait_until(lambda: is_served(login.node, "t.echo"), "the service runs")
            yield login


@pytest.fixture
def admin(shared_admin: Login) -> Iterator[Login]:
    """Removes the test's streams. With hundreds, a busy node needs longer to index a new one than its creation waits."""
    yield shared_admin
    for stream in shared_admin.ok("GET /streams")["streams"]:
        if stream["name"].startswith("t-"):
            shared_admin.ok(f"DELETE /streams/{stream['name']}")


def is_served(node: Node, name: str) -> bool:
    return any(row["name"] == name for row in node.api("services")["services"])


async def prepare(admin: Login, client: Any, text: str) -> tuple[str, str]:
    """Creates a stream with a message and what else `text` names. Returns the stream, and the text filled in."""
    stream = next(STREAMS)
    js = client.jetstream(timeout=PATIENCE)
    await js.add_stream(name=stream, subjects=[f"t.{stream}.>"], allow_rollup_hdrs=True)
    await js.publish(f"t.{stream}.a", b"x")
    await js.add_consumer(stream, durable_name="work", ack_wait=HOUR)

    if "brief" in text:
        await js.add_consumer(stream, name="brief", inactive_threshold=HOUR)
    if "@R" in text:
        text = text.replace("@R", admin.ok(f"POST /take/{stream}?consumer=work")["receipt"])
    if "requeue" in text:
        admin.ok(f"POST /ack/{admin.ok(f'POST /take/{stream}?consumer=own')['receipt']}?as=dead")
        text = text.replace("@D", str(admin.ok(f"GET /dead?stream={stream}")["messages"][0]["seq"]))
    return stream, fill(text, stream)


def fill(text: str, stream: str) -> str:
    return text.replace("@S", stream).replace("@T", f"t.{stream}")


async def has_violation(client: Any) -> bool:
    await flush(client)
    errors = [str(client.errors.get_nowait()) for _ in range(client.errors.qsize())]
    assert all("permissions violation" in error for error in errors), errors
    return bool(errors)


async def ask(client: Any, subject: str, body: str = "", headers: dict[str, str] | None = None) -> bool:
    """Whether a NATS request is allowed. Any other failure than a denial fails the test."""
    if subject == "SUB":
        await client.subscribe(body)
        return not await has_violation(client)

    replies = await client.subscribe(client.new_inbox())
    await client.publish(subject, body.encode(), replies.subject, headers)
    if await has_violation(client):
        return False

    reply = await replies.next_msg(PATIENCE)
    text = f"{reply.headers} {reply.data!r}"
    assert "may not" in text or not re.search("error|Status", text), f"{subject}: {text}"
    return "may not" not in text


async def attempt(way: str, stream: str, admin: Login, login: Login, client: Any, device: Any) -> bool:
    match way.split(" ", 1):
        case ["cli", line]:
            done = login.cli(line)
            assert done.returncode in (0, 6), f"{way}: {done.stderr!r}"
            return done.returncode == 0
        case ["http", line]:
            status, text = login.http(line)
            # A dead letter that a client may not read is hidden.
            assert status in (200, 201, 204, 403) or (status == 404 and "/dead/" in line), f"{way}: {text}"
            return status < 300
        case ["nats", line]:
            return await ask(client, *line.split(" ", 1))
        case ["header", pairs]:
            return await ask(client, f"t.{stream}.a", "x", dict(pair.split("=") for pair in pairs.split()))
        case ["mqtt", method]:
            return {0: True, 1: True, 0x87: False}[getattr(device, method)(f"t/{stream}/a")]
        case ["ack", _]:
            return await acknowledge(client, stream, admin)
        case ["serve", name]:
            with login.node.running("serve", name, login.identity) as process:
                wait_until(lambda: process.poll() == 6 or is_served(login.node, name), "it serves or is denied")
                return process.poll() is None
    raise AssertionError(way)


async def acknowledge(client: Any, stream: str, admin: Login) -> bool:
    """A refused acknowledgement gets no reason, so this looks at its effect."""
    replies = await client.subscribe(client.new_inbox())
    await client.publish(f"$JS.ACK.{stream}.work.1.1.1.1.0", b"+ACK", replies.subject)
    is_confirmed = not await has_violation(client) and not (await replies.next_msg(PATIENCE)).headers

    assert admin.ok(f"GET /streams/{stream}/consumers")["consumers"][0]["pending"] == (0 if is_confirmed else 1)
    return is_confirmed


def test_the_operations_are_those_of_the_manual() -> None:
    table = (HERE / "../../docs/reference/permissions.md").read_text().split("## Operations")[1].split("\n#")[0]
    assert re.findall(r"^\| `(.+?)` ", table, re.MULTILINE) == list(OPERATIONS)


@pytest.mark.parametrize("role", ROLES)
async def test_every_protocol_allows_the_same(role: str, admin: Login, connect: Connect, mqtt: Any) -> None:
    flags, allowed = ROLES[role]
    node = admin.node
    login = Login(node, role, flags)
    owner = await connect(node, token=admin.token)
    client = await connect(node, token=login.token)
    device = mqtt(node, login=login.pair)

    wrong = []
    for operation, (subject, *ways) in OPERATIONS.items():
        expected = operation in allowed.split()
        answer = sinew(node.home, "acl", "check", role, operation, *shlex.split(fill(subject, "t-x")), check=False)
        # A comparison comes with a publish, which `acl check` is asked about by itself.
        granted = expected or (operation == "compare" and "read" in allowed.split())
        if answer.returncode != (0 if granted else 6):
            wrong.append(f"acl check {operation}: {answer.stdout!r} {answer.stderr!r}")

        for way in ways:
            stream, filled = await prepare(admin, owner, way)
            if await attempt(filled, stream, admin, login, client, device) != expected:
                wrong.append(way)
    assert wrong == []


@pytest.mark.parametrize("more", ["", "--publish t.>", "--manage $store"])
async def test_a_reader_makes_no_stream_refuse_publishers(more: str, admin: Login, connect: Connect, name: str) -> None:
    login = Login(admin.node, name, f"--subscribe t.> --manage t-* {more}")
    owner = await connect(admin.node, token=admin.token)
    client = await connect(admin.node, token=login.token)

    assert sinew(admin.node.home, "acl", "check", name, "refuse", "t.>", check=False).returncode == (0 if more else 6)
    for way in REFUSING + HARMLESS:
        stream, filled = await prepare(admin, owner, way)
        assert await attempt(filled, stream, admin, login, client, None) == (bool(more) or way in HARMLESS), way


def test_a_reader_keeps_what_a_stream_and_the_store_have(admin: Login, name: str) -> None:
    login = Login(admin.node, name, "--subscribe t.> --manage t-*")
    stream = next(STREAMS)
    declaration = f"PUT /streams/{stream}?topics=t.{stream}&keep-count=9&full=refuse"
    admin.ok(declaration)

    login.ok(declaration)
    login.ok(f"PATCH /streams/{stream}?keep-count=10&replicas=1")
    for change, hint in (("keep-count=9", "--no-ack"), (f"topics=t.{stream}.more", "--no-ack"), ("replicas=3", "$store")):
        status, text = login.http(f"PATCH /streams/{stream}?{change}")
        assert status == 403 and hint in text, text
    assert [login.cli(f"stream set {stream} {flag}").returncode for flag in ("--no-ack", "--ack")] == [0, 6]


@pytest.mark.parametrize(
    ("flags", "allowed"),
    [("--read $queue.>", True), ("--consume *.workers", True), ("--publish $queue.>", False), ("--read $queue.> --deny read=$queue.*.5", False)],
)
def test_readers_and_workers_list_jobs(flags: str, allowed: bool, admin: Login) -> None:
    queue = next(STREAMS)
    admin.ok(f"PUT /streams/{queue}?kind=queue")
    admin.ok(f"POST /push/{queue}", "x")

    login = Login(admin.node, queue, flags)
    assert (b"waiting" in login.cli(f"queue jobs {queue}").stdout) == allowed
    assert login.http(f"GET /jobs/{queue}")[0] == (200 if allowed else 403)


def test_a_flag_grants_what_it_says(admin: Login, name: str) -> None:
    def grant(flags: str) -> list[str]:
        printed = sinew(admin.node.home, "grant", name, "--secret", "--yes", *flags.split()).stderr.decode()
        asked = {"read": "$queue.q.>", "consume": "q.workers"}
        allowed = [verb for verb in asked if sinew(admin.node.home, "acl", "check", name, verb, asked[verb], check=False).returncode == 0]
        assert allowed == re.findall(r"^ +(read|consume) ", printed, re.MULTILINE), printed
        return allowed

    assert grant("--read $queue.q.>") == grant("--read $queue.>") == ["read"]
    sinew(admin.node.home, "grant", name, "--subscribe", "weather", "--yes")
    assert grant("--read $queue.q.>") == ["read"]
    assert grant("--subscribe $queue.q.>") == grant("--read $queue.q.>") == ["read", "consume"]

    sinew(admin.node.home, "role", name, "--read", "$queue.q.>", "--consume", "q.workers")
    assert grant(f"--role {name} --no-consume") == ["read"]
    assert grant(f"--role {name} --no-read") == ["consume"]

    sinew(admin.node.home, "role", name, "--read", "$app.>", "--yes")
    assert sinew(admin.node.home, "grant", name, "--role", name, "--no-read", check=False).returncode == 2


async def test_a_named_consumer_gives_no_other_and_is_not_created(admin: Login, connect: Connect, name: str) -> None:
    owner = await connect(admin.node, token=admin.token)
    own, own_receipt = await prepare(admin, owner, "@R")
    other, receipt = await prepare(admin, owner, "@R")
    worker = Login(admin.node, name, f"--subscribe t.> --no-read --consume {own}.*")

    assert worker.http(f"POST /ack/{receipt}")[0] == 403
    # This receipt has the name of one stream and the id of the other.
    assert worker.http(f"POST /ack/{receipt.replace(other, own)}")[0] == 404
    assert worker.http(f"POST /take/{own}?consumer=new")[0] == 403
    assert worker.cli(f"sub t.{own}.> --consumer new --count 1").returncode == 6
    worker.ok(f"POST /ack/{own_receipt}")


async def test_a_login_gets_only_its_own_keys_by_revision(admin: Login, jetstream: Connect, name: str) -> None:
    for key in ("own", "other"):
        admin.ok(f"PUT /kv/{name}/{key}", key)
    login = Login(admin.node, name, f"--subscribe $KV.{name}.own")

    bucket = await (await jetstream(admin.node, token=login.token)).key_value(name)
    assert (await bucket.get("own", 1)).value == b"own"
    assert login.cli(f"stream get {name} 2").returncode == 4


@pytest.mark.parametrize(("subject", "group"), [("_INBOX.jobs", "workers"), ("t.jobs", "")])
async def test_a_watcher_takes_nothing_from_a_push_consumer(subject: str, group: str, admin: Login, connect: Connect, name: str) -> None:
    owner = await connect(admin.node, token=admin.token)
    stream, _ = await prepare(admin, owner, "")
    js = owner.jetstream(timeout=PATIENCE)

    subscriptions = []
    for number, flags in enumerate((f"--subscribe t.> --consume {stream}.push", "--subscribe t.> --no-consume", "--subscribe t.>")):
        client = await connect(admin.node, token=Login(admin.node, f"{name}{number}", flags).token)
        subscriptions.append(await client.subscribe(subject, group))
        assert not await has_violation(client)

    await js.add_consumer(stream, durable_name="push", deliver_subject=subject, deliver_group=group or None)
    assert (await subscriptions[0].next_msg(PATIENCE)).data == b"x"
    for watcher in subscriptions[1:]:
        if group:
            assert watcher.pending_msgs == 0
        else:
            assert (await watcher.next_msg(PATIENCE)).data == b"x"


async def test_a_watcher_uses_only_its_own_unacknowledged_consumers(admin: Login, connect: Connect, name: str) -> None:
    owner = await connect(admin.node, token=admin.token)
    stream, _ = await prepare(admin, owner, "")
    watcher = await connect(admin.node, token=Login(admin.node, name, "--subscribe t.> --no-consume").token)

    for client in (owner, watcher):
        made = await client.jetstream(timeout=PATIENCE).add_consumer(stream, ack_policy="none", inactive_threshold=HOUR)
        for operation in ("MSG.NEXT", "DELETE"):
            assert await ask(watcher, f"$JS.API.CONSUMER.{operation}.{stream}.{made.name}") == (client is watcher)
