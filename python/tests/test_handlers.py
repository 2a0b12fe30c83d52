"""Handlers as people write and run them: decorated, defined again, short of threads, and left by their callers."""

import asyncio
import functools
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from conftest import PATIENCE, output, program, until, wait_until

import sinew


def decorated(function: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(function)
    def wrapper(*arguments: Any) -> Any:
        return function(*arguments)

    return wrapper


async def double(number: int) -> int:
    await asyncio.sleep(0)
    return 2 * number


def count(limit: int) -> Iterator[int]:
    yield from range(limit)


async def doubles(numbers: AsyncIterator[int]) -> AsyncIterator[int]:
    async for number in numbers:
        yield 2 * number


async def test_what_a_decorated_handler_returns_is_awaited_or_iterated(client: sinew.Client) -> None:
    loop = asyncio.get_running_loop()

    async def is_at_home(_: bytes) -> bool:
        return asyncio.get_running_loop() is loop

    async def passes_on(limit: int) -> Any:
        return count(limit)

    for handler in (double, count, doubles):
        await client.serve(handler.__name__, decorated(handler))
    await client.serve("lambda", lambda body: is_at_home(body))
    await client.serve("passes-on", passes_on)

    assert await client.call("double", 2, result=int) == 4
    assert await client.call("lambda", result=bool)
    assert [item async for item in client.exchange("doubles", [1, 2], result=int)] == [2, 4]
    for name in ("count", "passes-on"):
        assert [item async for item in client.call_stream(name, 2, result=int)] == [0, 1]


def test_a_blocking_client_awaits_what_a_handler_returns(sinew_client: sinew.blocking.Client) -> None:
    for handler in (double, doubles):
        sinew_client.serve(handler.__name__, decorated(handler))
    assert sinew_client.call("double", 2, result=int) == 4
    assert list(sinew_client.exchange("doubles", [1, 2], result=int)) == [2, 4]


async def test_a_decorator_may_run_the_coroutine_itself(client: sinew.Client) -> None:
    await client.serve("double", functools.wraps(double)(lambda number: asyncio.run(double(number))))
    assert await client.call("double", 2, result=int) == 4


async def test_a_decorated_coroutine_is_cancelled_with_its_call(
    client: sinew.Client, caplog: pytest.LogCaptureFixture
) -> None:
    steps = []

    async def hang(body: bytes) -> None:
        steps.append("begun")
        try:
            await asyncio.sleep(PATIENCE * len(body))
        finally:
            steps.append("ended")

    await client.serve("hang", decorated(hang), concurrency=1)
    call = asyncio.create_task(client.call("hang", b"long", timeout=4 * PATIENCE))
    await until(lambda: steps)
    call.cancel()

    await client.call("hang", timeout=PATIENCE)
    assert steps == ["begun", "ended"] * 2
    assert not [record for record in caplog.records if record.levelname == "ERROR"]


def test_a_function_that_is_defined_again_replaces_itself_in_another_client(
    sinew_client: sinew.blocking.Client,
) -> None:
    with sinew.blocking.connect() as first, sinew.blocking.connect() as second:
        for client, answer in ((first, b"old"), (second, b"new")):
            names = {"client": client}
            exec(f"@client.serve('price')\ndef price(): return {answer!r}", names)

        wait_until(lambda: [one.provider for one in sinew_client.lookup("price")] == [second.id])
        assert sinew_client.call("price") == b"new"

        first.serve("price", names["price"])
        assert len(sinew_client.lookup("price")) == 2


def no_thread(_: threading.Thread) -> None:
    raise RuntimeError("can't start new thread")


def test_a_shortage_of_threads_fails_no_call_and_does_not_last(
    sinew_client: sinew.blocking.Client, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    together = threading.Barrier(4)

    def meet(waits: bool) -> int:
        return together.wait(PATIENCE) if waits else -1

    def call(waits: bool) -> int:
        return sinew_client.call("meet", waits, result=int, timeout=PATIENCE)

    sinew_client.serve("meet", meet, concurrency=4)
    with monkeypatch.context() as shortage:
        shortage.setattr(threading.Thread, "start", no_thread)
        assert [call(False) for _ in range(5)] == [-1] * 5
    assert caplog.text.count("meet runs with fewer threads") == 1

    with ThreadPoolExecutor(4) as callers:
        assert sorted(callers.map(call, [True] * 4)) == [0, 1, 2, 3]


def test_a_procedure_without_any_thread_is_not_announced(
    sinew_client: sinew.blocking.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as shortage, pytest.raises(RuntimeError, match="new thread"):
        shortage.setattr(threading.Thread, "start", no_thread)
        sinew_client.serve("count", count)
    wait_until(lambda: "count" not in [service.name for service in sinew_client.services()])


def test_the_log_gets_its_thread_after_a_shortage(start: Any) -> None:
    script = """
        import threading
        from unittest import mock
        with mock.patch.object(threading.Thread, "start", side_effect=RuntimeError):
            try:
                sinew.blocking.embedded()
            except RuntimeError:
                print("refused")
        with sinew.blocking.embedded():
            print("sinew-log" in [thread.name for thread in threading.enumerate()])
    """
    assert output(start(*program(script))) == "refused\nTrue\n"


async def test_a_stream_that_its_caller_closes_is_no_failure(
    client: sinew.Client, caplog: pytest.LogCaptureFixture
) -> None:
    ended = []

    async def feed() -> AsyncIterator[bytes]:
        try:
            while True:
                yield b"tick"
                await asyncio.sleep(0)
        finally:
            ended.append(True)

    def leave_early() -> None:
        with sinew.blocking.connect() as caller:
            for _ in range(100):
                items = caller.call_stream("feed", timeout=PATIENCE)
                next(items)
                items.close()

    await client.serve("feed", feed)
    await asyncio.to_thread(leave_early)
    await until(lambda: len(ended) == 100)
    assert "raised an exception" not in caplog.text
