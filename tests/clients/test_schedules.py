"""The schedules of queues, through elections, outages and wrong clocks, and who may set them."""

import json
from datetime import datetime

import realm_support
from difference.jetstream_client import Client
from nodes import wait_until
from realm_support import Login
from store_support import status, wait_for_voters
from test_clocks import restart


def run(node, *arguments):
    return [json.loads(line) for line in node.sinew(*arguments, "--json", "--timeout=25s").stdout.splitlines()]


def ticks(node):
    rows = run(node, "sub", "$queue.q.>", "--from=first", "--no-follow")
    return [row["headers"]["Sinew-Tick"] for row in rows if "seq" in row]


def wait_for_more(node):
    count = len(ticks(node))
    wait_until(lambda: len(ticks(node)) > count, "the schedule fires")


def test_the_command_sets_lists_and_removes(nodes):
    node = nodes.node(listen=())
    [first] = run(node, "queue", "schedule", "q", "a", "old", "--every=5m")
    run(node, "queue", "schedule", "q", "a", "new", "--every=5m")
    node.sinew("stream", "purge", "q")

    for flags, cause in [
        (["--every=10ms"], "at least 1 s"),
        (["--cron=61 * * * *"], "minute, hour"),
        (["--cron=0 0 30 2 *"], "no day matches"),
        (["--cron=@daily", "--time-zone=Berlin"], "Europe/Berlin"),
        (["--cron=*/90 * * * *"], "larger than its field"),
        (["--cron=0 */36 * * *"], "larger than its field"),
        (["x" * 50_000, "--every=1h"], "49152 bytes"),
        ([], "--every"),
    ]:
        refused = node.sinew("queue", "schedule", "q", "a", *flags, check=False)
        assert refused.returncode != 0 and cause in refused.stderr.decode()

    node.sinew("queue", "schedule", "q", "b", "--cron", "*/60 */24 * * *")
    node.sinew("queue", "unschedule", "q", "b")

    assert [(row["payload"], row["next"]) for row in run(node, "queue", "schedules")] == [("new", first["next"])]
    assert [node.sinew("queue", "unschedule", "q", "a", check=False).returncode for _ in range(2)] == [0, 4]


def test_each_tick_fires_once_across_an_election(nodes):
    mesh = nodes.mesh(3, listen=())
    run(mesh[0], "queue", "create", "q", "--replicas=3")
    run(mesh[1], "queue", "schedule", "q", "beat", "--every=1s")
    wait_for_voters(*mesh)
    wait_until(lambda: ticks(mesh[0]), "the schedule fires")

    leaders = wait_until(lambda: [row["node"] for row in status(mesh[0])["replicas"] if row["role"] == "leader"], "one leads")
    mesh.sort(key=lambda node: node.ready["node"] in leaders)
    mesh[2].kill()
    wait_for_more(mesh[0])

    fired = ticks(mesh[0])
    assert fired == sorted(set(fired))
    assert len({datetime.fromisoformat(tick).microsecond for tick in fired}) == 1


def test_a_daily_job_runs_once_on_both_days_when_summer_time_changes_and_once_for_an_outage(nodes):
    node = nodes.node(listen=())
    restart(node, "@2025-03-29 12:00:00")
    run(node, "queue", "schedule", "q", "daily", "--cron=30 2 * * *", "--time-zone=Europe/Berlin")

    for clock, following in [("03-30 12:00", "03-31T00:30"), ("10-25 12:00", "10-26T00:30"), ("10-26 00:30", "10-27T01:30")]:
        restart(node, f"@2025-{clock}:00")
        wait_until(lambda following=following: following in run(node, "queue", "schedules")[0]["next"], f"{following} is next")
    assert [tick[5:16] for tick in ticks(node)] == ["03-30T01:00", "03-31T00:30", "10-26T00:30"]
    assert node.sinew("queue", "work", "q", "--count=3", "--exec=echo $SINEW_JOB_TICKS").stdout.split() == [b"1", b"209", b"1"]


def test_a_schedule_goes_on_after_a_clock_that_was_years_ahead(nodes):
    node = nodes.node(listen=())
    restart(node, "+10y")
    run(node, "queue", "schedule", "q", "beat", "--cron=* * * * * *")
    restart(node, "+0")
    wait_for_more(node)


def test_a_tick_waits_for_room(nodes):
    node = nodes.node(listen=())
    run(node, "queue", "create", "q", "--keep-count=1")
    run(node, "queue", "push", "q", "first")
    run(node, "queue", "schedule", "q", "beat", "second", "--every=1s")
    wait_until(lambda: node.metric("sinew_schedule_ticks_refused_total"), "the tick is refused")
    assert b"second" in node.sinew("queue", "work", "q", "--exec=cat", "--count=2").stdout


def test_a_schedule_does_only_what_its_login_may(nodes):
    node = realm_support.start(nodes, 4587)
    admin = Login(node, "boss", "--everything")
    keeper = Login(node, "keeper", "--manage q")
    app = Login(node, "app", "--publish $queue.q.> --publish s.own.> --subscribe s.own.>")

    assert [login.cli("queue schedule q a secret --every 1h").returncode == 0 for login in (admin, keeper, app)] == [True, False, False]
    assert [login.ok("GET /streams/q/schedules")["schedules"][0].get("payload") for login in (admin, keeper)] == ["secret", None]
    assert app.http("GET /streams/q/schedules")[0] == 403
    assert [login.http("DELETE /streams/q/schedules/a")[0] for login in (app, keeper, keeper)] == [403, 204, 404]

    hourly = {"Nats-Schedule": "@every 1h", "Nats-Schedule-Target": "s.own.t"}
    with Client(node.port("nats"), admin.token) as client:
        client.api("STREAM.CREATE.s", name="s", subjects=["s.>"], allow_msg_schedules=True)
        client.request("s.other", headers=hourly)

    with Client(node.port("nats"), app.token) as client:
        for headers in [
            hourly | {"Nats-Schedule-Target": "s.other"},
            hourly | {"Nats-Schedule-Source": "s.other"},
            {"Nats-Schedule-Next": "purge", "Nats-Scheduler": "s.other"},
        ]:
            assert json.loads(client.request("s.own.a", headers=headers).data)["error"]["code"] == 403
        assert "error" not in json.loads(client.request("s.own.a", headers=hourly | {"Nats-Schedule-Source": "s.own.b"}).data)

    admin.ok("DELETE /streams/s/schedules/s.own.a")
    assert [row["name"] for row in admin.ok("GET /streams/s/schedules")["schedules"]] == ["s.other"]
    assert admin.ok("GET /streams/s")["messages"] == 1

    # Without a name, the command lists what its login may see, in queues and streams.
    assert admin.cli("queue schedule q a secret --every 1h").returncode == 0
    assert {json.loads(line)["name"] for line in admin.cli("queue schedules --json").stdout.splitlines()} == {"a", "s.other"}
    assert [app.cli(command).returncode == 0 for command in ("queue schedules", "queue schedules q")] == [True, False]
