"""The hooks around all handlers and all calls."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any

import pytest

import sinew


def recorder(events: list[str], label: str) -> Callable[[str, Any], Iterator[None]]:
    """It tries to suppress every error."""

    def hook(name: str, _: object) -> Iterator[None]:
        events.append(f"{label} {name}")
        try:
            yield
        except Exception as error:
            events.append(f"{label} saw {type(error).__name__}")
        else:
            events.append(f"{label} done")

    return hook


def test_hooks_nest_around_handlers_streams_and_jobs(sinew_client: sinew.blocking.Client) -> None:
    client, events = sinew_client, list[str]()

    def count() -> Iterator[int]:
        yield 1
        events.append("handler")

    client.serve("count", count)
    client.serve("crash", lambda: 1 / 0)
    client.wrap_handlers(recorder(events, "a"))
    client.wrap_handlers(recorder(events, "b"))

    assert list(client.call_stream("count", result=int)) == [1]
    assert events == ["a count", "b count", "handler", "b done", "a done"]

    events.clear()
    with pytest.raises(sinew.AppError, match="ZeroDivisionError"):
        client.call("crash")
    assert events == ["a crash", "b crash", "b saw ZeroDivisionError", "a saw ZeroDivisionError"]

    events.clear()
    client.queue("jobs").push("job")
    client.queue("jobs").run(lambda _: 1 / 0, max_jobs=1)
    assert events == ["a jobs", "b jobs", "b saw ZeroDivisionError", "a saw ZeroDivisionError"]
    assert len(client.queue("jobs").jobs()) == 1


def test_a_hook_wraps_each_kind_of_call_once(sinew_client: sinew.blocking.Client) -> None:
    client, events = sinew_client, list[str]()

    def shop(items: Iterator[bytes], request: sinew.Request) -> str:
        list(items)
        return request.headers["Shop"] + request.headers["own"]

    @client.wrap_calls
    def name_the_shop(_: str, headers: dict[str, str | bytes]) -> Iterator[None]:
        headers["Shop"] = "berlin"
        yield

    client.serve("shop", shop)
    client.wrap_calls(recorder(events, "a"))
    options: Any = {"headers": {"own": "!"}, "result": str}
    results = [
        client.call("shop", **options),
        client.request("shop", **options),
        client.upload("shop", [b"a"], **options),
        *client.call_stream("shop", **options),
        *client.exchange("shop", [b"a"], **options),
        *(answer.result for answer in client.gather("shop", **options)),
    ]
    assert results == ["berlin!"] * 6
    assert events == ["a shop", "a done"] * 6
    assert options["headers"] == {"own": "!"}

    with pytest.raises(sinew.NoProvider):
        client.call("nobody")
    assert events[-1] == "a saw NoProvider"


async def test_an_async_hook_refuses_a_call_before_its_argument_is_read(client: sinew.Client) -> None:
    ran = []

    @client.wrap_handlers
    async def authorise(_: str, request: sinew.Request | sinew.Attempt) -> AsyncIterator[None]:
        await asyncio.sleep(0)
        if request.headers.get("key") != "right":
            raise sinew.AppError(403)
        yield

    async def count(number: int) -> None:
        ran.append(number)

    await client.serve("count", count)
    with pytest.raises(sinew.AppError, match="403"):
        await client.call("count", "no number")
    await client.call("count", 2, headers={"key": "right"})
    assert ran == [2]

    with pytest.raises(TypeError, match="authorise is `async def`"):
        await client.serve("thread", lambda: None)


async def test_a_hook_that_cannot_run_lets_no_handler_run(client: sinew.Client) -> None:
    ran: list[bytes] = []
    await client.serve("thread", ran.append)

    with pytest.raises(TypeError, match="one `yield`"):
        client.wrap_handlers(contextlib.contextmanager(recorder([], "a")))  # type: ignore[type-var]

    @client.wrap_handlers
    async def late(*_: object) -> AsyncIterator[None]:
        yield

    with pytest.raises(sinew.AppError, match="late is `async def`"):
        await client.call("thread")
    assert ran == []
