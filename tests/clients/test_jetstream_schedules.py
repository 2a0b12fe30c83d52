"""Schedules have the same effects and errors as in nats-server."""

import base64
import json
import re

import pytest

from difference.jetstream_client import Client
from nodes import wait_until
from test_jetstream_difference import original as original  # A fixture.

PAST = "@at 2020-01-01T00:00:00+01:00"
FAR = "@at 2200-01-01T00:00:00Z"


def define(client, name, operation="CREATE", **settings):
    reply = client.api(f"STREAM.{operation}.{name}", **{"name": name, "subjects": [f"{name}.>"], "allow_msg_schedules": True, **settings})
    return reply.get("error") or {key for key, value in reply["config"].items() if value is True}


def publish(client, subject, when=None, other=None, **options):
    headers = {f"Nats-Schedule-{key.replace('_', '-')}": value for key, value in options.items()}
    headers |= ({"Nats-Schedule": when} if when else {}) | (other or {})
    return json.loads(client.request(subject, subject.encode(), headers).data)


def last(client, subject):
    """The headers without their dates, and the payload."""
    message = client.api(f"STREAM.MSG.GET.{subject.split('.')[0]}", last_by_subj=subject).get("message")
    if not message:
        return None
    headers = re.sub(r"Next: \d\S+", "Next: DATE", base64.b64decode(message.get("hdrs", "")).decode())
    return sorted(headers.splitlines()), message["data"]


def settings(client):
    yield define(client, "a", deny_purge=True)
    yield define(client, "a", "UPDATE", allow_msg_schedules=False)
    yield define(client, "b", discard="new")
    yield define(client, "b", subjects=[], mirror={"name": "a"})
    yield define(client, "b", sources=[{"name": "a"}])
    yield define(client, "b", allow_msg_schedules=False, allow_rollup_hdrs=True)
    yield publish(client, "b.s", FAR, Target="b.t")
    yield define(client, "b", "UPDATE")
    yield publish(client, "b.s", FAR, Target="b.t")


def headers(client):
    define(client, "h")
    for when in ["x", "* * * * *", "0 0 0 30 2 *", "@every 500ms", "@every 1.5h", "@every 1h30m", "@at 2040-01-01", "@yearly", "0 0/5 1 29 feb ?"]:
        yield publish(client, "h.s", when, Target="h.t")
    for subject in ["", "h.s", "h.t", "h.*", "elsewhere"]:
        yield publish(client, "h.s", FAR, Target=subject)
        yield publish(client, "h.s", FAR, Target="h.t", Source=subject)
    for option in [{"TTL": "x"}, {"TTL": "5s"}, {"Rollup": "all"}, {"Rollup": "sub"}, {"Time_Zone": "UTC"}]:
        yield publish(client, "h.s", FAR, Target="h.t", **option)
    for zone in ["x", "+02:00", "UTC"]:
        yield publish(client, "h.s", "@yearly", Target="h.t", Time_Zone=zone)
    for other in [{"Nats-Rollup": "all"}, {"Nats-Expected-Last-Subject-Sequence": "0"}, {"Nats-Msg-Id": "1"}, {"Nats-Msg-Id": "1"}]:
        yield publish(client, "h.s", FAR, other, Target="h.t")

    yield last(client, "h.s")
    yield publish(client, "h.plain")
    for scheduler in ["", "h.x", "h.*", "h.plain", "h.none", "h.s"]:
        yield publish(client, "h.x", other={"Nats-Scheduler": scheduler}, Next="purge")
    yield last(client, "h.s")


def ticks(client):
    define(client, "t", allow_msg_ttl=True)
    publish(client, "t.sensor", other={"Unit": "C"})
    publish(client, "t.once", PAST, {"Own": "1", "Nats-Msg-Id": "1", "Nats-TTL": "1h"}, Target="t.once.out", TTL="5m")
    publish(client, "t.sample", PAST, {"Own": "1"}, Target="t.sample.out", Source="t.sensor")
    publish(client, "t.empty", PAST, Target="t.empty.out", Source="t.none")
    publish(client, "t.every", "@every 1s", Target="t.every.out")
    publish(client, "t.cron", "* * * * * *", Target="t.cron.out", Rollup="sub", Time_Zone="UTC")

    for name in ["every", "cron", "once", "sample", "empty"]:
        yield wait_until(lambda name=name: last(client, f"t.{name}.out"), f"{name} fires")
    wait_until(lambda: not last(client, "t.once"), "a single tick removes its schedule")
    yield last(client, "t.every")


@pytest.mark.parametrize("scenario", [settings, headers, ticks])
def test_as_in_nats_server(scenario, original, mesh):
    with Client(original) as theirs, Client(mesh[1].port("nats")) as ours:
        for step, (expected, found) in enumerate(zip(scenario(theirs), scenario(ours), strict=True)):
            assert found == expected, f"step {step}"


def test_a_schedule_goes_with_its_message_and_stays_out_of_mirrors(mesh):
    def names(stream):
        return [json.loads(line)["name"] for line in mesh[0].sinew("queue", "schedules", stream, "--json").stdout.splitlines()]

    with Client(mesh[2].port("nats")) as client:
        define(client, "g")
        client.api("STREAM.CREATE.copy", name="copy", mirror={"name": "g"})
        for name in ["deleted", "purged", "covered", "kept", "kept"]:
            publish(client, f"g.{name}", FAR, Target="g.out")
        assert len(names("g")) == 4

        client.api("STREAM.MSG.DELETE.g", seq=1)
        client.api("STREAM.PURGE.g", filter="g.purged")
        publish(client, "g.covered")
        wait_until(lambda: client.api("STREAM.INFO.copy")["state"]["last_seq"] == 6, "the mirror has all")
        assert (names("g"), names("copy")) == (["g.kept"], [])
