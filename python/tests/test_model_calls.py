"""What callers of slow workers need: senders, limits on silence, descriptions, and procedures with declared types."""

import asyncio
import queue
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from typing import Any

import pytest
from conftest import PATIENCE, program, wait_until

import sinew


@dataclass
class City:
    name: str


async def double(numbers: AsyncIterator[int]) -> AsyncIterator[int]:
    async for number in numbers:
        yield 2 * number


async def test_a_sender_sends_while_the_answers_are_read_and_says_when_it_cannot(client: sinew.Client) -> None:
    await client.serve("double", double)
    async with client.open("double", result=int, timeout=PATIENCE) as call:
        await call.send(1)
        assert await anext(call) == 2
        await call.send(2)
        await call.finish()
        assert [answer async for answer in call] == [4]

    async with client.open("nobody") as failed:
        with pytest.raises(sinew.NoProvider):
            await anext(failed)
        with pytest.raises(sinew.Ended, match="not sent"):
            await failed.send(1)


def test_the_fixture_serves_async_handlers_to_a_blocking_sender(sinew_client: sinew.blocking.Client) -> None:
    sinew_client.serve("double", double)
    with sinew_client.open("double", result=int, timeout=PATIENCE) as call:
        call.send(1)
        call.finish()
        assert list(call) == [2]


def test_an_item_that_a_waiting_thread_takes_after_the_end_is_reported(
    sinew_client: sinew.blocking.Client, caplog: pytest.LogCaptureFixture
) -> None:
    def first(numbers: Iterator[int]) -> int:
        return next(numbers)

    sinew_client.serve("first", first)
    assert sinew_client.upload("first", range(100_000), result=int) == 0

    source: queue.Queue[int] = queue.Queue()
    source.put(1)
    assert list(sinew_client.exchange("first", iter(source.get, None), result=int)) == [1]
    assert not caplog.records
    source.put(2)
    wait_until(lambda: "first: an item was taken from the source and not sent" in caplog.text)


async def test_silence_ends_a_stream_before_its_deadline(client: sinew.Client) -> None:
    async def stalled() -> AsyncIterator[str]:
        yield await asyncio.Future()

    await client.serve("stalled", stalled)
    with pytest.raises(sinew.TimedOut, match="sent nothing for 50ms") as caught:
        await anext(client.call_stream("stalled", timeout=PATIENCE, idle_timeout=0.05))
    assert caught.value.executed == "maybe"


async def test_a_call_with_one_result_refuses_a_limit_on_silence(client: sinew.Client) -> None:
    for call in client.call, client.request, client.upload:
        with pytest.raises(sinew.InvalidArgument, match="idle_timeout is for a stream"):
            await call("any", [1], idle_timeout=1)


async def test_the_instance_that_has_answered_can_be_called_again(
    client: sinew.Client, sinew_client: sinew.blocking.Client
) -> None:
    await client.serve("who", lambda: "first")
    sinew_client.serve("who", lambda: "second")

    reply = await client.call("who", result=sinew.Reply)
    for _ in range(8):
        assert await client.call("who", result=str, instance=reply.answered_by) == reply.text


def test_a_stream_names_its_provider_and_then_its_loss(hub: sinew.blocking.Client, start: Any) -> None:
    worker = start(*program("""
        def tokens():
            yield "first"
            time.sleep(600)

        with sinew.blocking.connect() as client:
            client.serve("tokens", tokens, version="2")
            print("serving")
            client.wait_closed()
    """))  # fmt: skip
    assert worker.stdout.readline()
    (listed,) = hub.lookup("tokens")

    tokens = hub.call_stream("tokens", result=sinew.Reply, timeout=2 * PATIENCE)
    assert next(tokens).answered_by == sinew.AnsweredBy(listed.provider, listed.instance, "2")
    worker.kill()
    with pytest.raises(sinew.ProviderLost) as caught:
        next(tokens)
    assert caught.value.executed == "maybe"


async def test_a_docstring_describes_a_procedure_only_to_those_who_ask(client: sinew.Client) -> None:
    async def forecast(city: City) -> float:
        """The weather.

        In degrees.
        """
        return 21.5

    await client.serve("forecast", forecast, version="3")
    await client.serve("other", forecast, about="Its own words")
    told = await client.describe("forecast", PATIENCE)
    assert (told.about, told.version, told.output_item) == ("The weather.\n\nIn degrees.", "3", None)
    assert told.argument and told.argument["$defs"]["City"]["required"] == ["name"]
    assert (await client.lookup("forecast"))[0].metadata == {"version": "3"}
    assert (await client.describe("other", PATIENCE)).about == "Its own words"
    with pytest.raises(sinew.NoProvider):
        await client.describe("nobody", PATIENCE)

    reply = await client.call("forecast", City("Oslo"), result=sinew.Reply)
    assert reply.answered_by and reply.answered_by.version == "3"


async def test_the_declared_types_replace_the_annotations(
    client: sinew.Client, sinew_client: sinew.blocking.Client
) -> None:
    size, sizes = sinew.Procedure("size", City, int), sinew.Procedure("sizes", City, int)
    letters = sinew.StreamProcedure("letters", City, str)
    await size.serve(client, lambda city, request: len(city.name) + len(request.headers))
    sizes.serve_batches(sinew_client, lambda cities: [len(city.name) for city in cities], batch=8)
    await letters.serve(client, lambda city: (letter for letter in city.name))

    assert await size.call(client, City("Oslo"), headers={"a": "b"}) == 5
    assert sizes.call(sinew_client, City("Oslo")) == 4
    assert [letter async for letter in letters.call(client, City("Os"))] == ["O", "s"]
    assert (await size.raw.call(client, City("Oslo"))).answered_by
    assert [reply.text async for reply in letters.raw.call(client, City("Os")) if reply.answered_by] == ["O", "s"]
    item = (await client.describe("letters", PATIENCE)).output_item
    assert item and item["type"] == "string"


async def test_a_trace_gives_way_to_the_headers_of_a_call(client: sinew.Client) -> None:
    async def inner(request: sinew.Request) -> bool:
        return "traceparent" in request.headers

    async def outer(size: int) -> bool:
        return await client.call("inner", "5", result=bool, headers={"big": "x" * size})

    await client.serve("inner", inner)
    await client.serve("outer", outer)
    traced = {"traceparent": "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"}
    assert [await client.call("outer", size, result=bool, headers=traced) for size in (3900, 4050)] == [True, False]
