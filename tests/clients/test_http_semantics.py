"""Conditions, positions, HEAD and bodies, with a client that sends its whole request before it reads."""

import contextlib
import dataclasses
import http.client
import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from nodes import PATIENCE, Node, Nodes

EVENTS = {"Accept": "text/event-stream"}


@dataclasses.dataclass
class Answer:
    status: int
    tag: str
    text: str


def ask(node: Node, method: str, path: str, body: str | None = None, headers: dict[str, str] | None = None) -> Answer:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", node.port("http"), timeout=PATIENCE)) as connection:
        connection.request(method, path, body, headers or {})
        response = connection.getresponse()
        return Answer(response.status, response.getheader("etag", ""), response.read().decode())


def last_id(answer: Answer) -> str:
    return [line[4:] for line in answer.text.splitlines() if line.startswith("id: ")][-1]


@pytest.mark.parametrize("condition", [{"If-Match": "*"}, {"If-None-Match": '"9999"'}])
def test_a_condition_that_holds_for_every_value_survives_a_race(mesh: list[Node], name: str, condition: dict[str, str]) -> None:
    ask(mesh[0], "PUT", f"/kv/{name}/a", "0")
    with ThreadPoolExecutor(6) as pool:
        assert set(pool.map(lambda n: ask(mesh[n % 3], "PUT", f"/kv/{name}/a", "1", condition).status, range(60))) == {200}


def test_a_tag_never_matches_a_bucket_that_was_created_again(nodes: Nodes) -> None:
    node = nodes.node()
    tags: list[str] = []
    for end in Node.stop, Node.kill, Node.stop:
        tag = ask(node, "PUT", "/kv/b/a", "1", {"If-Match": '"0"'}).tag
        for old in tags:
            assert ask(node, "GET", "/kv/b/a", None, {"If-None-Match": old}).status == 200
            assert ask(node, "PUT", "/kv/b/a", "2", {"If-Match": old}).status == 412
            assert ask(node, "DELETE", "/kv/b/a", None, {"If-Match": f'{old}, "7"'}).status == 412
        assert ask(node, "GET", "/kv/b/a", None, {"If-None-Match": tag}).status == 304
        assert ask(node, "PUT", "/kv/b/a", "2", {"If-Match": tag}).status == 200
        tags.append(tag)

        assert ask(node, "DELETE", "/streams/b").status == 204
        end(node)
        node.start()
    assert tags[0] == ask(node, "PUT", "/kv/other/a", "1").tag == '"1"'


@pytest.mark.parametrize("suffix", ["", "-renamed"])
def test_an_event_id_never_matches_a_stream_that_was_created_again(mesh: list[Node], name: str, suffix: str) -> None:
    replay = f"/sub/{name}?from=first&follow=false"
    ids = []
    for stream in name, name + suffix:
        ask(mesh[0], "DELETE", f"/streams/{name}")
        ask(mesh[0], "PUT", f"/streams/{stream}?topics={name}")
        ask(mesh[0], "POST", f"/pub/{name}?level=durable", "x")
        ids.append(last_id(ask(mesh[1], "GET", replay, None, EVENTS)))

    assert ids[0] == "1"
    for node in mesh:
        assert [ask(node, "GET", replay, None, {**EVENTS, "Last-Event-ID": last}).status for last in ids] == [409, 200]


@pytest.mark.parametrize(
    "added, messages",
    [("_=123", 3), ("lastEventId=&r=5", 3), ("lastEventId=2", 1), ("evs_preamble=2056&evs_last_event_id=1", 2)],
)
def test_a_replay_takes_what_libraries_add_to_its_url(mesh: list[Node], name: str, added: str, messages: int) -> None:
    ask(mesh[0], "PUT", f"/streams/{name}?topics={name}")
    for _ in range(3):
        ask(mesh[0], "POST", f"/pub/{name}?level=durable&_=1", "x")
    assert ask(mesh[0], "POST", f"/pub/{name}?r=1", "x").status == 400

    replay = f"/sub/{name}?from=first&follow=false"
    for url in replay, json.loads(ask(mesh[0], "POST", "/ticket", replay).text)["url"]:
        assert ask(mesh[0], "GET", f"{url}&{added}", None, EVENTS).text.count('"payload"') == messages


@pytest.mark.parametrize("path, status", [("/pub/a", 413), ("/push/a", 413), ("/nowhere", 404), ("/pub/a?typo", 400)])
def test_a_client_that_is_still_sending_gets_its_refusal(mesh: list[Node], path: str, status: int) -> None:
    assert ask(mesh[0], "POST", path, "x" * (16 << 20)).status == status


def test_head_is_answered_wherever_get_is(mesh: list[Node], name: str) -> None:
    tag = ask(mesh[0], "PUT", f"/kv/{name}/a", "1").tag
    assert ask(mesh[0], "HEAD", f"/kv/{name}/a").tag == tag
    for path in "/streams", f"/streams/{name}", f"/kv/{name}", f"/watch/{name}/**", "/sub/a?queue=q", "/whoami", "/live":
        assert ask(mesh[0], "HEAD", path).status == 200, path
    assert ask(mesh[0], "HEAD", "/streams/absent").status == 404
    assert ask(mesh[0], "HEAD", "/take/jobs").status == 405


@pytest.mark.parametrize(
    "query, body, status, left",
    [
        ("", "as=retry&delay=1s", 204, 1),
        ("", '{"as": "retry"}', 204, 1),
        ("", "retry", 400, 1),
        ("", "{as: retry}", 400, 1),
        ("", '--x\r\nContent-Disposition: form-data; name="as"\r\n\r\nretry\r\n--x--', 400, 1),
        ("", '{"error": "broken"}', 400, 1),
        ("", '{"pages": 3, "error": null}', 204, 0),
        ("", "found 3 dead links", 204, 0),
        ("?as=retry", "worker=7", 204, 1),
        ("", "as=done", 204, 0),
        ("", "{}", 204, 0),
        ("?as=done", "any result", 204, 0),
        ("?as=done", "as=retry", 400, 1),
        ("?as=retry&as=done", "", 400, 1),
        ("?as=", "", 400, 1),
        ("", "as=retry&dealy=1s", 400, 1),
        ("?error=broken", "", 400, 1),
    ],
)
def test_an_outcome_in_the_body_is_honoured_or_refused(mesh: list[Node], name: str, query: str, body: str, status: int, left: int) -> None:
    ask(mesh[0], "POST", f"/push/{name}", "job")
    receipt = json.loads(ask(mesh[0], "POST", f"/take/{name}").text)["receipt"]
    assert ask(mesh[0], "POST", f"/ack/{receipt}{query}", body).status == status
    assert json.loads(ask(mesh[0], "GET", f"/streams/{name}").text)["messages"] == left


def test_no_path_ignores_a_parameter_in_its_body(mesh: list[Node], name: str) -> None:
    assert json.loads(ask(mesh[0], "PUT", f"/streams/{name}", '{"kind": "queue", "keep_count": 7}').text)["keep_count"] == 7
    for method, path in [("POST", f"/take/{name}"), ("DELETE", f"/streams/{name}"), ("GET", "/dead")]:
        answer = ask(mesh[0], method, path, '{"dry-run": true}')
        assert (answer.status, "dry-run" in answer.text) == (400, True)


def test_a_failing_job_holds_up_its_key_and_says_why(mesh: list[Node], name: str) -> None:
    def take(seq: int) -> str:
        job = json.loads(ask(mesh[seq % 3], "POST", f"/take/{name}?order-by=key&ack-wait=1h").text)
        assert job["seq"] == seq
        return f"/ack/{job['receipt']}"

    for key in "aab":
        ask(mesh[0], "POST", f"/push/{name}?key={key}", "job")
    first = take(1)
    ask(mesh[1], "POST", first, 'as=retry&delay=1h&error=no "such" user')
    take(3)
    jobs = json.loads(ask(mesh[2], "GET", f"/jobs/{name}").text)["jobs"]
    assert [(job["state"], job["error"]) for job in jobs] == [("retrying", 'no "such" user'), ("blocked", None), ("running", None)]

    ask(mesh[2], "POST", first, json.dumps({"as": "dead", "error": "two\nlines"}))
    take(2)
    [letter] = json.loads(ask(mesh[0], "GET", f"/dead?stream={name}").text)["messages"]
    assert (letter["attempts"], letter["error"]) == (1, "two\nlines")
