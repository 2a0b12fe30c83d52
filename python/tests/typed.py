"""For mypy: the types that a program sees. The blocking ones are derived from the others, and could decay to Any."""

from collections.abc import Iterator
from typing import assert_type

import sinew


async def with_asyncio() -> None:
    async with sinew.connect() as client, client.subscribe("a") as messages:
        assert_type(await client.call("a"), bytes)
        assert_type(await client.call("a", result=list[int]), list[int])
        assert_type((await messages.next()).json(float), float)
        async for change in await client.presence("a."):
            assert_type(change.entry, sinew.Presence | None)
        assert_type((await client.retained("a.>"))["a.b"], sinew.Message)
        await client.call("a", timeuot=1)  # type: ignore[call-arg]


def blocking() -> None:
    with sinew.blocking.embedded() as client:
        assert_type(client.call("a"), bytes)
        assert_type(client.call("a", result=float), float)
        assert_type(client.call("a", result=float | None), float | None)
        assert_type(client.lock("a").fence, int)
        assert_type(next(client.call_stream("a", result=int)), int)
        assert_type(client.subscribe("a").next(), sinew.Message)
        assert_type(client.stream("a").read().next(), sinew.StoredMessage)
        assert_type(client.queue("a").work().next(), sinew.blocking.Job)
        assert_type(client.bucket("a").get("k"), sinew.Entry | None)
        assert_type(client.presence("a.", by_name=True).next().entry, sinew.Presence | None)
        assert_type(client.presence("a.").get("a.b"), sinew.Presence | None)
        assert_type(next(client.retained("a.>").changes()).entry, sinew.Message | None)
        assert_type(client.retained("a.>").get("a.b"), sinew.Message | None)
        client.announce("a.b", show_login=True).update({"c": "d"})
        client.subscribe("a", policy="oldest")  # type: ignore[arg-type]


ROOT = sinew.Procedure("math.root", float, float)
WORDS = sinew.StreamProcedure("text.words", str, str)


async def root(number: float, request: sinew.Request) -> float:
    return number


def roots(numbers: list[float]) -> list[float | sinew.AppError]:
    return list(numbers)


def words(text: str) -> Iterator[str]:
    yield text


def name_of(number: float) -> str:
    return str(number)


async def declared(client: sinew.Client, blocking: sinew.blocking.Client) -> None:
    assert_type(await ROOT.call(client, 2.0, timeout=1), float)
    assert_type(ROOT.call(blocking, 2.0), float)
    assert_type(await anext(WORDS.call(client, "a b")), str)
    assert_type(next(WORDS.call(blocking, "a b")), str)
    assert_type(await ROOT.serve(client, root), sinew.Serving)
    assert_type(ROOT.serve_batches(blocking, roots, batch=8), sinew.blocking.Serving)
    assert_type(await WORDS.serve(client, words), sinew.Serving)

    await ROOT.call(client, "2")  # type: ignore[call-overload]
    await ROOT.serve(client, name_of)  # type: ignore[arg-type]
    await ROOT.serve(client, roots)  # type: ignore[arg-type]
    await ROOT.serve_batches(client, root, batch=8)  # type: ignore[arg-type]
    await WORDS.serve(client, name_of)  # type: ignore[arg-type]

    async with client.open("a", result=int) as call:
        assert_type(await anext(call), int)
    assert_type(next(blocking.open("a")), bytes)
    assert_type(blocking.describe("a"), sinew.Description)
