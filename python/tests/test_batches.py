"""Handlers that take a batch. A long `batch_wait` makes each batch full, whatever the machine's speed."""

import asyncio
import threading
from collections.abc import Iterator
from typing import Any

import pytest
from conftest import PATIENCE, until

import sinew

PAIRS: Any = {"batch": 2, "batch_wait": PATIENCE}


def check(words: list[str]) -> list[str | Exception]:
    """Checks a word."""
    if "raise" in words:
        raise OSError("no memory")
    errors = {"refuse": sinew.AppError(422), "fail": KeyError()}
    return [errors.get(word, word.upper()) for word in words if word != "skip"]


async def check_async(words: list[str]) -> list[str | Exception]:
    await asyncio.sleep(0)
    return check(words)


async def outcomes(client: sinew.Client, *arguments: object) -> list[object]:
    calls = [client.call("check", argument, result=str, timeout=PATIENCE) for argument in arguments]
    return [getattr(one, "code", one) for one in await asyncio.gather(*calls, return_exceptions=True)]


@pytest.mark.parametrize("handler", [check, check_async])
async def test_an_exception_in_the_list_fails_its_call_and_a_raised_one_all(
    client: sinew.Client, handler: Any, caplog: pytest.LogCaptureFixture
) -> None:
    await client.serve("check", handler, **PAIRS)
    assert await outcomes(client, "a", "b") == ["A", "B"]
    assert await outcomes(client, "a", "refuse") == ["A", 422]
    assert await outcomes(client, "a", b"\xff") == ["A", 400]
    assert not caplog.records

    assert await outcomes(client, "fail", "b") == [1, "B"]
    assert await outcomes(client, "a", "raise") == [1, 1]
    assert await outcomes(client, "a", "skip") == [1, 1]
    assert [record.exc_info and record.exc_info[0] for record in caplog.records] == [KeyError, OSError, ValueError]


async def test_each_call_has_its_own_request_hook_and_schema(client: sinew.Client) -> None:
    seen = []

    @client.wrap_handlers
    async def hook(name: str, request: Any) -> Any:
        await asyncio.sleep(0)
        if request.text == "stranger":
            raise sinew.AppError(403)
        yield
        seen.append(request.text)

    async def bodies(words: list[str], requests: list[sinew.Request]) -> list[str | Exception]:
        return [f"{request.text} of {len(words)}" for request in requests]

    await client.serve("check", bodies, **PAIRS)
    assert (await outcomes(client, "stranger", "a"), seen) == ([403, "a of 1"], ["a"])

    described = await client.describe("check", PATIENCE)
    assert described.argument == described.result and described.result and described.result["type"] == "string"


async def test_a_batch_is_cancelled_only_with_its_last_call(client: sinew.Client) -> None:
    running: list[sinew.Request] = []
    ended = asyncio.Event()

    async def stuck(requests: list[sinew.Request]) -> list[None]:
        running.extend(requests)
        try:
            return await asyncio.Future()
        finally:
            ended.set()

    await client.serve("stuck", stuck, **PAIRS)
    calls = [asyncio.create_task(client.call("stuck", timeout=PATIENCE)) for _ in range(2)]
    await until(lambda: running)
    calls[0].cancel()
    await until(lambda: any(request.cancelled for request in running))
    assert not ended.is_set() and not all(request.cancelled for request in running)

    calls[1].cancel()
    await ended.wait()


async def test_the_next_batch_fills_until_a_thread_returns_even_if_its_calls_have_ended(client: sinew.Client) -> None:
    batches: list[list[sinew.Request]] = []
    release = threading.Event()

    def slow(words: list[str], requests: list[sinew.Request]) -> list[str]:
        batches.append(requests)
        release.wait(PATIENCE)
        return words

    await client.serve("check", slow, batch=4)
    first = asyncio.create_task(outcomes(client, "a"))
    await until(lambda: batches)
    first.cancel()
    await until(lambda: batches[0][0].cancelled)

    later = []
    for word in "bc":
        later.append(asyncio.create_task(outcomes(client, word)))
        await asyncio.sleep(0.1)
    await client.describe("check", PATIENCE)
    release.set()
    assert (await asyncio.gather(*later), [len(batch) for batch in batches]) == ([["b"], ["c"]], [1, 2])


def test_handlers_that_cannot_take_batches_are_refused(sinew_client: sinew.blocking.Client) -> None:
    def single(word: str) -> str:
        return word

    def streaming(words: list[str]) -> Iterator[str]:
        yield from words

    for handler, options in [(single, PAIRS), (streaming, PAIRS), (check, {"batch_wait": 1})]:
        with pytest.raises(TypeError, match="batch"):
            sinew_client.serve("check", handler, **options)
    with pytest.raises(sinew.InvalidArgument, match="batch"):
        sinew_client.serve("check", check, batch=0)
