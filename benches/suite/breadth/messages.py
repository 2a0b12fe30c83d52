"""The cases of messages, calls, services and views."""

import asyncio
import itertools
import time
from typing import Any

from .embedded import embedded_peer
from .libraries import application
from .payloads import MIB, Step, check, key, noise, order_type, reading, service


async def connect(system: str) -> Step:
    async def step() -> int:
        app = await application(system)
        await app.flush()
        await app.close()
        return 1

    return step


async def publish_flush(system: str, size: int) -> Step:
    app, payload = await application(system), noise(size)

    async def step() -> int:
        await app.publish("nobody", payload)
        await app.flush()
        return 1

    return step


async def round_trip(system: str) -> Step:
    app, numbers = await application(system), itertools.count()
    pongs = await app.subscribe("pong")

    async def step() -> int:
        await app.publish_json("ping", value := reading(next(numbers)))
        check(app.json_of(await anext(pongs)) == value, "pong")
        return 1

    return step


async def burst(system: str, size: int, count: int) -> Step:
    """A burst fits into the default queue of a subscriber, so that no message may be dropped. Size 0 means JSON."""
    app, payload, numbers = await application(system), noise(size), itertools.count(1)
    done = await app.subscribe("done")

    async def step() -> int:
        for _ in range(count):
            if size:
                await app.publish("burst.bytes", payload)
            else:
                await app.publish_json("burst.json", reading(next(numbers)))
        check(app.bytes_of(await anext(done)) == b"ok", "burst")
        return count

    return step


async def calls(system: str, size: int, at_once: int = 1) -> Step:
    app, payload = await application(system), noise(size)
    each = 10 if at_once > 1 and size < MIB else 1

    async def caller() -> int:
        for _ in range(each):
            check(await app.call("echo", payload) == payload, "echo")
        return each

    async def callers() -> int:
        return sum(await asyncio.gather(*(caller() for _ in range(at_once))))

    return caller if at_once == 1 else callers


def embedded_calls(system: str, is_far: bool = False, **_: Any) -> Step:
    peer, payload = embedded_peer(system, False, is_far), noise(100)

    def step() -> int:
        check(peer.call(payload) == payload, "echo")
        return 1

    # The first call opens the link, and the peers then finish their introductions.
    step()
    time.sleep(1)
    return step


async def typed_calls(system: str, lines: int) -> Step:
    app = await application(system)
    items = [{"item": f"article-{n}", "quantity": n, "price": n / 4} for n in range(lines)]
    order = order_type()(id=7, customer="ann@example.com", lines=items)

    async def step() -> int:
        result = await app.call_typed(order)
        check(len(result.lines) == lines and result.lines[-1] == order.lines[-1], "order")
        return 1

    return step


async def streamed(system: str, size: int, count: int) -> Step:
    app, expected = await application(system), noise(size)

    async def step() -> int:
        right = 0
        async for item in app.call_stream({"size": size, "count": count}):
            right += item == expected
        check(right == count, "items")
        return count

    return step


async def lookup(system: str, count: int) -> Step:
    client, numbers = (await application(system)).client, itertools.cycle(range(count))

    async def step() -> int:
        name = service(next(numbers))
        check([one.name for one in await client.lookup(name)] == [name], "instances")
        return 1

    return step


async def search(system: str, count: int) -> Step:
    client, numbers = (await application(system)).client, itertools.cycle(range(0, count, 5))

    async def step() -> int:
        n = next(numbers)
        check((await client.find(f"the camera in r{n}"))[0].name == service(n), "best match")
        return count

    return step


async def presence_load(system: str, count: int) -> Step:
    client = (await application(system)).client

    async def step() -> int:
        async with client.presence("fleet.") as view:
            await view.wait_complete()
            check(len(view.instances) == count, "instances")
        return count

    return step


async def presence_update(system: str, count: int) -> Step:
    client, numbers = (await application(system)).client, itertools.count()
    me = await client.announce("fleet.me")
    view = await (await application(system)).client.presence("fleet.")
    await view.wait_complete()
    check(len(view) == count + 1, "instances")

    async def step() -> int:
        await me.update(metadata := {"n": str(next(numbers))})
        check((await view.next()).entry.metadata == metadata, "metadata")
        return 1

    return step


async def with_retained(system: str, count: int) -> Any:
    client = (await application(system)).client
    for n in range(count):
        await client.publish(f"config.{key(n)}", reading(n), retain=True)
    await client.flush()
    return client


async def retained_load(system: str, count: int) -> Step:
    client = await with_retained(system, count)

    async def step() -> int:
        async with client.retained("config.>") as view:
            await view.wait_complete()
            check(len(dict(view.items())) == count, "values")
        return count

    return step


async def retained_update(system: str, count: int) -> Step:
    client, numbers = await with_retained(system, count), itertools.count(count)
    view = await (await application(system)).client.retained("config.>")
    await view.wait_complete()

    async def step() -> int:
        n = next(numbers)
        await client.publish(f"config.{key(n % count)}", reading(n), retain=True)
        check((await view.next()).entry.json()["n"] == n, "value")
        return 1

    return step
