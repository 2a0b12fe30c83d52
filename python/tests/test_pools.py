"""Nested calls, streams that are accepted late, and threads that outlast their calls."""

import asyncio
import queue
import threading
from collections.abc import AsyncIterator, Iterator

import pytest
from conftest import PATIENCE

import sinew

TRACE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00"


def report(request: sinew.Request):
    return [request.time_left, dict(request.headers)]


def check_nested(plain, passed_on, shorter):
    assert plain[0] <= 10
    assert 100 < passed_on[0] <= 200
    assert shorter[0] <= 50
    assert plain[1] == passed_on[1] == shorter[1] == {"traceparent": TRACE}


async def test_a_handler_passes_its_deadline_and_trace_on(client):
    await client.serve("inner", report)

    @client.serve("outer")
    async def outer(request: sinew.Request):
        ways = [{}, {"parent": request}, {"parent": request, "timeout": 50}]
        return [await client.call("inner", result=list, **options) for options in ways]

    check_nested(*await client.call("outer", timeout=200, headers={"traceparent": TRACE, "a": "b"}, result=list))


def test_a_blocking_handler_passes_its_deadline_and_trace_on(sinew_client):
    sinew_client.serve("inner", report)

    @sinew_client.serve("outer")
    def outer(request: sinew.Request):
        ways = [{}, {"parent": request}, {"timeout": 50, "parent": request}]
        return [sinew_client.call("inner", result=list, **options) for options in ways]

    check_nested(*sinew_client.call("outer", timeout=200, headers={"traceparent": TRACE, "a": "b"}, result=list))

    made_by_a_test = sinew.Request(headers={"traceparent": TRACE})
    assert sinew_client.call("inner", parent=made_by_a_test, result=list)[1] == {"traceparent": TRACE}
    with pytest.raises(sinew.TimedOut) as raised:
        sinew_client.call("inner", parent=sinew.Request(deadline=0))
    assert raised.value.executed == "no"
    with pytest.raises(sinew.InvalidArgument, match=r"parent: must be the sinew\.Request"):
        sinew_client.call("inner", parent=TRACE)


def times_in_thread(how: str, request: sinew.Request) -> Iterator[float]:
    if how == "decline":
        raise request.decline("no camera")

    before = request.time_left
    if how == "accept":
        request.accept()
        assert request.time_left > 3600
    yield before
    yield request.time_left


async def times_in_task(how: str, request: sinew.Request) -> AsyncIterator[float]:
    for seconds in times_in_thread(how, request):
        yield seconds


@pytest.mark.parametrize("handler", [times_in_thread, times_in_task])
async def test_a_handler_accepts_or_declines_an_endless_stream(client, handler):
    await client.serve("times", handler, accept_late=True)

    with pytest.raises(sinew.NoProvider, match="no camera") as raised:
        await anext(client.call_stream("times", "decline", endless=True))
    assert raised.value.executed == "no"

    for how in ("accept", "just send"):
        answers = client.call_stream("times", how, endless=True, timeout=PATIENCE, result=float)
        before, after = [seconds async for seconds in answers]
        assert before <= PATIENCE < 3600 < after


async def test_calls_avoid_a_thread_whose_call_has_ended(client):
    begun, go = queue.Queue(), threading.Event()

    def stuck():
        begun.put(None)
        go.wait()
        return "first"

    async with sinew.connect() as first, sinew.connect() as second:
        await first.serve("work", stuck, concurrency=1)
        abandoned = asyncio.create_task(client.call("work", timeout=PATIENCE))
        await asyncio.to_thread(begun.get)
        abandoned.cancel()

        other = await second.serve("work", lambda: "second", concurrency=1)
        try:
            calls = [client.call("work", timeout=PATIENCE, result=str) for _ in range(10)]
            assert await asyncio.gather(*calls) == ["second"] * 10
        finally:
            go.set()

        await other.close()
        assert await client.call("work", timeout=PATIENCE, result=str) == "first"


@pytest.mark.parametrize("way", ["call", "large call", "gather"])
async def test_a_call_with_no_other_provider_waits_for_the_thread(client, way):
    begun, go = queue.Queue(), threading.Event()

    def length(argument: bytes):
        begun.put(None)
        go.wait()
        return len(argument)

    async def ask(argument):
        if way != "gather":
            return await client.call("length", argument, timeout=PATIENCE, result=int)
        return sum([answer.result async for answer in client.gather("length", argument, timeout=PATIENCE, result=int)])

    await client.serve("length", length, concurrency=1)
    abandoned = asyncio.create_task(client.call("length", timeout=PATIENCE))
    await asyncio.to_thread(begun.get)

    argument = bytes(200_000 if way == "large call" else 2)
    waiting = asyncio.create_task(ask(argument))
    try:
        # The node sends the queued call as soon as the first call ends, before it hears that the slot is held.
        await asyncio.wait([waiting], timeout=0.1)
        abandoned.cancel()
        await asyncio.wait([waiting], timeout=0.1)
        assert not waiting.done()
    finally:
        go.set()

    assert await waiting == len(argument)
