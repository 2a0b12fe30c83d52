"""Streams, keys, jobs, tickets and the views of the realm, with curl."""

import json
import subprocess

import pytest

from nats_support import curl, curl_subscribe, json_lines
from nodes import Nodes, sinew, wait_until

PUT, POST, DELETE = (("-X", method) for method in ("PUT", "POST", "DELETE"))


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """A node that enforces an access list. The realm's key names its address, so its port is fixed."""
    with Nodes(tmp_path_factory.mktemp("realm")) as nodes:
        sinew(nodes.home, "realm", "new", "plant", "--at", "127.0.0.1:4479", "--dir", nodes.home / "realm")
        yield nodes.node(f"--set=join_file={nodes.home}/realm/join", listen=("quic://127.0.0.1:4479", "http"))


def login(node, name, *permissions):
    granted = json.loads(sinew(node.home, "grant", name, "--secret", *permissions, "--json", "--yes").stdout)
    return "--oauth2-bearer", granted["token"]


def event_ids(response):
    return [int(line[4:]) for line in response.body.decode().splitlines() if line.startswith("id: ")]


def test_a_replay_resumes_on_another_node_without_a_gap(mesh, name):
    assert curl(mesh[0], f"/streams/{name}?keep-count=100", *PUT).status == 201
    for n in (1, 2, 3):
        assert curl(mesh[n - 1], f"/pub/{name}.a?level=durable&id={n}", "-d", str(n)).json()["seq"] == n
    assert curl(mesh[1], f"/pub/{name}.a?level=durable&id=1", "-d", "1").json()["duplicates"] == 1
    url, events = f"/sub/{name}.**?from=first&follow=false", ("-H", "Accept: text/event-stream")
    assert event_ids(curl(mesh[1], url, *events)) == [0, 1, 2, 3]
    assert event_ids(curl(mesh[2], url, *events, "-H", "Last-Event-ID: 2")) == [2, 3]
    assert curl(mesh[2], url, *events, "-H", "Last-Event-ID: 9").status == 409
    assert curl(mesh[2], f"/sub/{name}.**?from=2020-01-01T01:00+01:00&count=1").json()["seq"] == 1
    readers = [curl_subscribe(mesh[1], f"/sub/{name}.**?count=1{start}") for start in ("&from=new", "")]
    curl(mesh[1], f"/pub/{name}.b?level=durable", "-d", "4")
    assert [json_lines(reader)[0]["payload"] for reader in readers] == ["4", "4"]


def test_pages_lead_through_all_matching_messages_in_both_directions(mesh, name):
    curl(mesh[0], f"/streams/{name}", *PUT)
    for topic, count in (("a", 5), ("b", 500), ("a", 7)):
        mesh[0].sinew("pub", f"{name}.{topic}", "äöü", "--count", count, "--level", "durable")
    wanted = [*range(1, 6), *range(506, 513)]
    for cursor, start, expected in (("from", "first", wanted), ("before", 9999, wanted[::-1])):
        found = []
        while start:
            page = curl(mesh[1], f"/streams/{name}/messages?match={name}.a&limit=4&preview=3&{cursor}={start}").json()
            found, start = found + page["messages"], page["next"]
        assert [(one["seq"], one["payload"], one["size"]) for one in found] == [(seq, "ä", 6) for seq in expected]
    assert curl(mesh[2], f"/streams/{name}?keep-count=1&full=refuse", "-X", "PATCH").json()["keep_count"] == 1
    assert curl(mesh[2], f"/pub/{name}.a?level=durable", "-d", "x").status == 507
    assert [curl(mesh[2], f"/streams/{name}", *DELETE).status for _ in range(2)] == [204, 404]


def test_a_write_that_stores_nothing_is_an_error(mesh, name):
    for path in ("$queue.jobs", f"$queue.{name}.5", f"$kv.{name}.key", f"{name}?level=durable"):
        assert curl(mesh[0], f"/pub/{path}", "-d", "x").status == 404, path
    assert curl(mesh[0], "/pub/$dead.a.b", "-d", "x").status == 403


def test_keys_are_written_only_if_their_conditions_hold(mesh, name):
    def put(condition):
        return curl(mesh[1], f"/kv/{name}/a", *PUT, "-d", condition, "-H", condition).status

    conditions = ["If-Match: *", "If-None-Match: *", "If-None-Match: *", 'If-Match: "7"', "If-Match: x", 'If-Match: "7", W/"1"']
    assert [put(condition) for condition in conditions] == [412, 200, 412, 412, 412, 200]
    assert curl(mesh[2], f"/kv/{name}/a").headers["ETag"] == '"2"'
    assert curl(mesh[2], f"/kv/{name}/a", "-H", 'If-None-Match: "2"').status == 304
    assert [key["key"] for key in curl(mesh[0], f"/kv/{name}").json()["keys"]] == ["a"]
    watch = curl_subscribe(mesh[0], f"/watch/{name}/**?count=2")
    assert curl(mesh[2], f"/kv/{name}/a", *DELETE, "-H", 'If-Match: "2"').status == 200
    assert [(change["revision"], change.get("deleted")) for change in json_lines(watch)] == [(2, None), (3, True)]
    assert (curl(mesh[0], f"/kv/{name}/a").status, curl(mesh[0], f"/kv/{name}").json()["keys"]) == (404, [])


def test_a_job_is_retried_given_up_requeued_and_done(mesh, name):
    def take():
        return curl(mesh[1], f"/take/{name}", *POST).json()

    assert curl(mesh[1], f"/take/{name}?wait=1s", *POST).status == 204
    curl(mesh[0], f"/push/{name}", "-d", "job", "-H", "Msg-Size: large")
    for deliveries, outcome in enumerate(("retry&delay=0s", "dead"), start=1):
        job = take()
        assert (job["payload"], job["deliveries"]) == ("job", deliveries)
        assert curl(mesh[2], f"/ack/{job['receipt']}?as={outcome}", *POST).status == 204
    [letter] = wait_until(lambda: curl(mesh[0], f"/dead?stream={name}").json()["messages"], "the letter is there")
    assert [curl(mesh[2], f"/dead/{letter['seq']}/requeue", *POST).status for _ in range(2)] == [200, 404]
    assert curl(mesh[0], f"/dead?stream={name}").json()["messages"] == []
    job = take()
    assert job["headers"]["size"] == "large"
    curl(mesh[0], f"/ack/{job['receipt']}", *POST)
    assert curl(mesh[0], f"/streams/{name}").json()["messages"] == 0


def test_a_renewal_tells_the_time_left_until_the_job_is_cancelled(mesh, name):
    curl(mesh[0], f"/push/{name}?id=a", "-d", "job")
    renewal = f"/ack/{curl(mesh[1], f'/take/{name}?ack-wait=1h', *POST).json()['receipt']}?as=progress"
    assert curl(mesh[2], renewal, *POST).headers["Sinew-Time-Left-Ms"] == "3600000"
    assert [curl(mesh[0], f"/jobs/{name}/1", *DELETE).status for _ in range(2)] == [204, 404]
    assert curl(mesh[2], renewal, *POST).status == 409
    assert curl(mesh[0], f"/push/{name}?id=a", "-d", "job").json()["seq"] == 2


def test_a_worker_that_leaves_while_it_waits_holds_no_job(mesh, name):
    curl(mesh[0], f"/streams/{name}?kind=queue", *PUT)
    with pytest.raises(subprocess.CalledProcessError):
        curl(mesh[1], f"/take/{name}?ack-wait=1h", *POST, "--max-time", "1")
    curl(mesh[0], f"/push/{name}", "-d", "job")
    assert curl(mesh[2], f"/take/{name}", *POST).json()["deliveries"] == 1


def test_looking_at_the_topics_of_other_nodes_makes_no_listener(mesh, name):
    wait_until(lambda: curl(mesh[0], "/topics").json()["missing"] == [], "all nodes record")
    assert curl(mesh[2], f"/pub/{name}.a.b", "-d", "7").json()["matched"] == 0
    [row] = wait_until(lambda: curl(mesh[0], f"/topics?under={name}").json()["rows"], "the topic is listed")
    assert (row["name"], row["below"], row["messages"]) == (f"{name}.a", 1, 1)
    [value] = curl(mesh[0], f"/peek?topic={name}.a.b").json()["values"]
    assert (value["last"]["payload"], value["listeners"], value["retained"]) == ("7", 0, None)
    assert curl(mesh[2], f"/req/{name}.a.b", "-d", "x").status == 404


def test_a_client_of_another_node_is_listed_and_disconnected(mesh, name):
    subscriber = curl_subscribe(mesh[2], f"/sub/{name}?queue=q")
    [client] = curl(mesh[0], f"/clients?q={name}").json()["clients"]
    assert client["patterns"] == [{"pattern": name, "queue": "q"}]
    assert curl(mesh[0], f"/clients/{client['node']}/{client['session']}", *DELETE).status == 204
    assert "operator" in json_lines(subscriber)[0]["reason"]


def test_a_balancer_needs_no_login(secured):
    wait_until(lambda: curl(secured, "/healthz").status == 200, "the node is ready")
    assert curl(secured, "/whoami").status == 401


def test_a_ticket_reads_one_url_until_its_login_ends(secured, name):
    own = login(secured, name, "--subscribe", ">", "--publish", ">")
    issued = curl(secured, "/ticket", "-d", f"/sub/{name}", *own).json()
    subscriber = curl_subscribe(secured, issued["url"])
    ticket = f"ticket={issued['ticket']}"
    for url, *method in ([f"/sub/other?{ticket}"], [f"/sub/{name}?last&{ticket}"], [f"/pub/{name}?{ticket}", *POST], [f"/ticket?{ticket}", *POST]):
        assert curl(secured, url, *method).status == 401, url
    assert [curl(secured, "/ticket", "-d", url, *own).status for url in ("/pub/a", "/sub/a?queue=q")] == [400, 400]
    sinew(secured.home, "revoke", name, "--yes")
    assert "revoked" in json_lines(subscriber)[0]["reason"]
    assert curl(secured, issued["url"]).status == 401
    assert issued["ticket"] not in secured.log.read_text()


def test_a_login_sees_and_changes_only_what_it_may(secured):
    ops, guest = login(secured, "ops", "--everything"), login(secured, "guest", "--subscribe", "open.>")
    for topic in ("open.a", "secret.a"):
        curl(secured, f"/pub/{topic}?retain", "-d", topic, *ops)
    curl(secured, "/kv/config/a", *PUT, "-d", "1", *ops)
    curl(secured, "/push/jobs", "-d", "job", *ops)
    receipt = curl(secured, "/take/jobs", *POST, *ops).json()["receipt"]
    curl(secured, f"/ack/{receipt}?as=dead", *POST, *ops)
    assert [row["name"] for row in curl(secured, "/topics", *guest).json()["rows"]] == ["open"]
    assert curl(secured, "/streams", *guest).json()["streams"] == []
    reads = "peek?topic=secret.a kv/config/a kv/config watch/config/** streams/jobs streams/jobs/messages dead services/a clients denials live history"
    writes = f"PUT kv/config/a,DELETE kv/config/a,POST push/jobs,POST take/jobs,POST ack/{receipt},DELETE jobs/jobs/1,POST dead/1/requeue,DELETE dead/1,PUT streams/new,DELETE streams/jobs,DELETE clients/a/1"
    for method, path in [("GET", path) for path in reads.split()] + [write.split() for write in writes.split(",")]:
        assert curl(secured, f"/{path}", "-X", method, *guest).status == 403, path
    [denial] = [row for row in curl(secured, "/denials", *ops).json()["denials"] if row["subject"] == "secret.a"]
    assert denial["line"]["text"] == 'clients.guest = { secret = "...", subscribe = ["open.>"], consume = ["$own.{name}"] }'


def test_other_sites_may_link_to_the_console_but_not_to_data(mesh):
    elsewhere = ("-H", "Sec-Fetch-Site: cross-site", "-H", "Accept: text/html")
    page = curl(mesh[0], "/", *elsewhere)
    assert page.status == 200 and "default-src 'none'" in page.headers["Content-Security-Policy"]
    assert curl(mesh[0], "/clients", *elsewhere).status == 403
    assert curl(mesh[0], "/", "-H", "Host: rebound.example").status == 403
