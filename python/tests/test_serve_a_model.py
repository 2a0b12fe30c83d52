"""The workers and the gateway of examples/model. typescript/tests/consumer/agent.js runs its agent."""

import contextlib
import http.client
import json
import pathlib
import re

import pytest
from conftest import pause

EXAMPLE = pathlib.Path(__file__).resolve().parents[2] / "examples/model/python"
VECTOR = [0, 0, 0, 1, 0, 0, 0, 0]
SHORT = {"messages": ["to be", "or"], "max_tokens": 4}
LONG = {"messages": ["on"], "max_tokens": 1_000_000}


@pytest.fixture
def start_worker(sinew_node, start):
    def start_worker():
        worker = start(EXAMPLE / "worker.py")
        assert worker.stdout.readline() == "serving stand-in-1\n", worker.stderr.read()
        return worker

    return start_worker


@pytest.fixture
def post(sinew_node, start):
    """Sends a request to the gateway, and returns the connection without waiting for the response."""
    gateway = start("-m", "uvicorn", "--app-dir", EXAMPLE, "--port", "0", "--no-access-log", "gateway:app")
    port = next(found for line in gateway.stderr if (found := re.search(r"http://127.0.0.1:(\d+)", line)))[1]

    with contextlib.ExitStack() as stack:

        def post(path, body):
            connection = stack.enter_context(contextlib.closing(http.client.HTTPConnection("127.0.0.1", int(port))))
            connection.request("POST", path, json.dumps(body), {"content-type": "application/json"})
            return connection

        yield post


def answer(connection):
    response = connection.getresponse()
    return response.status, json.load(response)


def events(connection):
    """The names and the data of the server-sent events."""
    for line in connection.getresponse():
        field, _, value = line.decode().rstrip().partition(": ")
        if field == "event":
            name = value
        elif field == "data":
            yield name, json.loads(value)


def converse(post, conversation):
    """Checks a whole answer, and returns the worker that has written it."""
    *tokens, end = events(post(f"/chats/{conversation}", SHORT))
    assert end == ("done", {})
    assert [data["text"] for _, data in tokens] == ["to ", "be ", "or ", "to "]

    worker = tokens[0][1]["worker"]
    assert worker["version"] == "stand-in-1"
    assert all(data["worker"] == worker for _, data in tokens)
    return worker["provider"], worker["instance"]


def failure(status, detail, executed):
    return "error", {"status": status, "detail": detail, "executed": executed}


def test_calls_share_batches_and_conversations_keep_their_workers(post, start_worker):
    assert answer(post("/embed", {"text": "a"})) == (503, {"detail": "no worker is free"})
    assert list(events(post("/chats/anna", SHORT))) == [failure(503, "no worker is free", "no")]
    worker = start_worker()

    # A busy machine may deliver the calls of one round too slowly for them to meet.
    sizes = []
    while max(sizes, default=0) < 2:
        connections = [post("/embed", {"text": text}) for text in ["a", ""] * 8]
        assert list(map(answer, connections)) == [(200, VECTOR), (422, {"detail": "the text has no words"})] * 8

        sizes = []
        while sum(sizes) < len(connections):
            sizes.append(int(worker.stdout.readline().removeprefix("embedding a batch of ")))

    # The worker has four slots, so the fifth answer begins only if hanging up stops the model.
    for _ in range(5):
        with contextlib.closing(post("/chats/anna", LONG)) as connection:
            assert next(events(connection))[0] == "token"

    start_worker()
    workers = {}
    while len(set(workers.values())) < 2:
        workers[len(workers)] = converse(post, len(workers))
    for _ in range(3):
        assert {conversation: converse(post, conversation) for conversation in workers} == workers


def test_callers_learn_of_a_worker_that_stalls_and_is_killed(post, start_worker):
    worker = start_worker()
    killed = converse(post, "anna")
    stream = events(post("/chats/anna", LONG))
    assert next(stream)[0] == "token"

    pause(worker)
    embedding = post("/embed", {"text": "a"})
    assert list(events(post("/chats/bob?idle_timeout=0.5", SHORT))) == [
        failure(504, "the worker took too long", "maybe")
    ]

    start_worker()
    worker.kill()
    *tokens, end = stream
    assert all(name == "token" for name, _ in tokens)
    assert end == failure(502, "the worker was lost", "maybe")

    assert answer(embedding) == (200, VECTOR)
    assert converse(post, "anna") != killed
