"""The cases of streams, queues, buckets and objects."""

import itertools
import random
from collections.abc import Iterator
from typing import Any

from .libraries import application
from .payloads import Step, check, key, noise, reading

BATCH = 1000  # Writes that are sent before the first is awaited.


async def append(system: str, size: int) -> Step:
    app, payload, numbers = await application(system), noise(size), itertools.count(1)
    await app.create_stream()

    async def step() -> int:
        check((await app.append("log.a", payload)).seq == next(numbers), "sequence number")
        return 1

    return step


async def store_all(app: Any, sends: Iterator[Any]) -> list[int]:
    """Sends in batches, and returns the sequence numbers."""
    numbers = []
    while receipts := [await send for send in itertools.islice(sends, BATCH)]:
        numbers += [(await app.stored(receipt)).seq for receipt in receipts]
    return numbers


async def append_many(system: str, size: int, count: int) -> Step:
    app, payload, starts = await application(system), noise(size), itertools.count(1, count)
    await app.create_stream()

    async def step() -> int:
        start, numbers = next(starts), await store_all(app, (app.send("log.a", payload) for _ in range(count)))
        check(numbers == list(range(start, start + count)), "sequence numbers")
        return count

    return step


async def replay(system: str, size: int, count: int) -> Step:
    app, payload = await application(system), noise(size)
    await app.create_stream()
    await store_all(app, (app.send("log.a", payload) for _ in range(count)))

    async def step() -> int:
        right = 0
        async for message in await app.replay():
            right += app.bytes_of(message) == payload
        check(right == count, "messages")
        return count

    return step


async def queue_add(system: str) -> Step:
    app, numbers = await application(system), itertools.count(1)
    await app.create_queue()

    async def step() -> int:
        n = next(numbers)
        check((await app.push(reading(n))).seq == n, "sequence number")
        return 1

    return step


async def with_queue(system: str, count: int) -> Any:
    app = await application(system)
    await app.create_queue()
    return app, lambda: store_all(app, (app.send_job(reading(n)) for n in range(count)))


async def queue_work(system: str, count: int) -> tuple[Step, Step]:
    app, refill = await with_queue(system, count)

    async def step() -> int:
        seen = []
        await app.work(count, lambda job: seen.append(job["n"]))
        check(seen == list(range(count)), "jobs")
        return count

    return refill, step


async def with_bucket(system: str, count: int) -> Any:
    app = await application(system)
    bucket, value = await app.create_bucket(), noise(50).hex().encode()
    prefix = "$kv.config." if system == "sinew" else "$KV.config."  # Unlike `put`, this can be pipelined.
    await store_all(app, (app.send(prefix + key(n), value) for n in range(count)))
    return app, bucket, value, itertools.cycle(map(key, random.Random(0).sample(range(count), count)))


async def bucket_put(system: str, count: int) -> Step:
    _, bucket, value, keys = await with_bucket(system, count)
    revisions = itertools.count(count + 1)

    async def step() -> int:
        check(await bucket.put(next(keys), value) == next(revisions), "revision")
        return 1

    return step


async def bucket_get(system: str, count: int) -> Step:
    _, bucket, value, keys = await with_bucket(system, count)

    async def step() -> int:
        check((await bucket.get(next(keys))).value == value, "value")
        return 1

    return step


async def bucket_keys(system: str, count: int) -> Step:
    app, *_ = await with_bucket(system, count)
    expected = set(map(key, range(count)))

    async def step() -> int:
        check(set(await app.keys()) == expected, "keys")
        return count

    return step


async def bucket_match(system: str, count: int) -> Step:
    _, bucket, _, keys = await with_bucket(system, count)

    async def step() -> int:
        group = next(keys).partition(".")[0]
        check(len(await bucket.entries(f"{group}.*")) == 10, "entries")
        return 1

    return step


async def bucket_watch(system: str, count: int) -> Step:
    app, bucket, value, keys = await with_bucket(system, count)
    watch = await app.watch()
    for _ in range(count):
        await anext(watch)

    async def step() -> int:
        revision = await bucket.put(next(keys), value)
        check((await anext(watch)).revision == revision, "revision")
        return 1

    return step


async def object_put(system: str, size: int) -> Step:
    app, content, numbers = await application(system), noise(size), itertools.count()
    await app.create_objects()

    async def step() -> int:
        check((await app.put_object(f"file{next(numbers)}", content)).size == size, "size")
        return 1

    return step


async def object_get(system: str, size: int) -> Step:
    app, content = await application(system), noise(size)
    await app.create_objects()
    await app.put_object("file", content)

    async def step() -> int:
        check(await app.get_object("file") == content, "content")
        return 1

    return step
