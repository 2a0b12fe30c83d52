"""The cases of scripts, the blocking API, the command and HTTP."""

# mypy: disable-error-code="import-not-found, import-untyped"
import functools
import json
import pathlib
import subprocess
import sys
from collections.abc import Callable, Sequence
from typing import Any

from .helpers import serve_command
from .libraries import GRPC_ADDRESS, application
from .payloads import Step, check, noise, reading
from .store import with_bucket, with_queue

HTTP_URL = "http://127.0.0.1:4700"


SCRIPTS = {
    "sinew": """
import sinew
with sinew.blocking.connect() as client:
    client.publish("a", b"hi")
""",
    "nats": """
import sys
sys.modules["aiohttp"] = None  # nats-py imports it if it is installed, which it usually is not.
import asyncio, nats
async def main() -> None:
    client = await nats.connect()
    await client.publish("a", b"hi")
    await client.close()
asyncio.run(main())
""",
}


def script(system: str) -> Step:
    return command([sys.executable, "-c", SCRIPTS[system]])


def blocking_client(system: str) -> Any:
    if system == "sinew":
        import sinew

        client = sinew.blocking.connect()
        return functools.partial(client.call, "echo"), functools.partial(client.call_stream, "items")

    import grpc

    channel = grpc.insecure_channel(GRPC_ADDRESS)
    return channel.unary_unary("/Bench/Echo"), channel.unary_stream("/Bench/Items")


def blocking_calls(system: str, size: int) -> Step:
    (echo, _), payload = blocking_client(system), noise(size)

    def step() -> int:
        check(echo(payload) == payload, "echo")
        return 1

    return step


def blocking_streamed(system: str, size: int, count: int) -> Step:
    (_, items), expected = blocking_client(system), noise(size)

    def step() -> int:
        check(sum(item == expected for item in items(b"")) == count, "items")
        return count

    return step


def command(words: Sequence[str], is_right: Callable[..., bool] = lambda output: True, items: int = 1) -> Step:
    def step() -> int:
        check(is_right(subprocess.run(words, check=True, stdout=subprocess.PIPE).stdout), "output")
        return items

    return step


def command_pub(system: str) -> Step:
    if system == "sinew":
        return command(["sinew", "pub", "a", "hi", "-q"])
    return command(["mosquitto_pub", "-t", "a", "-m", "hi", "-q", "1"])  # Like `sinew pub`, it waits for the server.


def command_get(system: str) -> Step:
    """For Mosquitto, a retained value stands for the key."""
    if system == "sinew":
        put, get = ["sinew", "kv", "put", "a/b", "on", "-q"], ["sinew", "kv", "get", "a/b"]
    else:
        put, get = ["mosquitto_pub", "-t", "a", "-m", "on", "-r", "-q", "1"], ["mosquitto_sub", "-t", "a", "-C", "1"]
    command(put)()
    return command(get, lambda output: output.strip() == b"on")


async def command_call(system: str, count: int) -> Step:
    await serve_command(await application(system), "--echo")
    return command(["sinew", "call", "echo", "hi"], lambda output: output.strip() == b"hi")


def command_pipe(system: str, count: int) -> Step:
    """The subscribers first get a retained value, which shows that they are ready."""
    text = "".join(f"{n:09} GET /index.html 200 0.003\n" for n in range(count)).encode()
    pathlib.Path("lines").write_bytes(text)
    if system == "sinew":
        ready = "sinew pub lines ready --retain -q"
        publish, subscribe = "sinew pub lines --lines -q", f"sinew sub lines --last --count {count + 1} -q"
    else:
        ready = "mosquitto_pub -t lines -m ready -r -q 1"
        publish, subscribe = "mosquitto_pub -t lines -l", f"mosquitto_sub -t lines -C {count + 1}"
    command(ready.split())()

    def step() -> int:
        with subprocess.Popen(subscribe.split(), stdout=subprocess.PIPE, bufsize=0) as reader:
            check(reader.stdout and reader.stdout.readline() == b"ready\n", "first line")
            with subprocess.Popen(f"cat lines | {publish}", shell=True):
                try:
                    output, _ = reader.communicate(timeout=20)
                except subprocess.TimeoutExpired:
                    reader.kill()
                    output, _ = reader.communicate()
        check(output == text, f"{len(output.splitlines()):,} lines of {count:,}")
        return count

    return step


async def command_list(system: str, count: int) -> Step:
    await with_bucket(system, count)
    return command(["sinew", "kv", "ls", "config"], lambda output: output.count(b".key") == count, count)


def http_session() -> Any:
    import aiohttp

    return aiohttp.ClientSession(HTTP_URL, raise_for_status=True)


async def fetch(request: Any) -> bytes:
    async with request as response:
        return await response.read()


async def http_publish(system: str, size: int) -> Step:
    http, payload = http_session(), noise(size)

    async def step() -> int:
        check(json.loads(await fetch(http.post("/pub/a", data=payload)))["topic"] == "a", "report")
        return 1

    return step


async def http_subscribe(system: str, count: int) -> Step:
    app, http = await application(system), http_session()
    response = await http.get("/sub/feed")

    async def step() -> int:
        for n in range(count):
            await app.publish_json("feed", reading(n))
        for n in range(count):
            check(json.loads(json.loads(await response.content.readline())["payload"])["n"] == n, "message")
        return count

    return step


async def http_calls(system: str, size: int) -> Step:
    http, payload = http_session(), noise(size)

    async def step() -> int:
        check(await fetch(http.post("/req/echo", data=payload)) == payload, "echo")
        return 1

    return step


async def http_get(system: str, count: int) -> Step:
    (_, _, value, keys), http = await with_bucket(system, count), http_session()

    async def step() -> int:
        check(await fetch(http.get(f"/kv/config/{next(keys)}")) == value, "value")
        return 1

    return step


async def http_keys(system: str, count: int) -> Step:
    _, http = await with_bucket(system, count), http_session()

    async def step() -> int:
        keys: set[str] = set()
        query: dict[str, Any] = {}
        while query.get("from", "") is not None:
            page = json.loads(await fetch(http.get("/kv/config", params=query)))
            keys.update(entry["key"] for entry in page["keys"])
            query = {"from": page["next"]}
        check(len(keys) == count, "keys")
        return count

    return step


async def http_work(system: str, count: int) -> tuple[Step, Step]:
    (_, refill), http = await with_queue(system, count), http_session()

    async def step() -> int:
        for n in range(count):
            job = json.loads(await fetch(http.post("/take/jobs")))
            check(json.loads(job["payload"])["n"] == n, "job")
            await fetch(http.post(f"/ack/{job['receipt']}"))
        return count

    return refill, step
