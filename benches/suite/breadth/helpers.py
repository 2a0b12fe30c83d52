"""The programs at the other end of a row's case."""

# mypy: disable-error-code="import-not-found, import-untyped"
import asyncio
import itertools
import json
import subprocess
import time
from collections.abc import Callable, Iterator
from typing import Any

from .embedded import embedded_peer
from .libraries import application, grpc_server
from .payloads import noise, service

SERVICES_PER_CLIENT = 64  # The node's default limit.


async def responder(system: str, size: int = 0, count: int = 0, **_: Any) -> Any:
    """Serves the procedures, returns each "ping", and says "done" after each burst."""
    app = await application(system)
    await app.serve()
    if system == "grpc":
        return app

    async def return_pings(pings: Any) -> None:
        async for message in pings:
            await app.publish_json("pong", app.json_of(message))

    async def count_bursts(messages: Any, is_right: Callable[..., bool]) -> None:
        n = 0
        async for message in messages:
            n += 1
            if not is_right(message, n):
                await app.publish("done", b"lost or damaged")
            elif n % count == 0:
                await app.publish("done", b"ok")

    expected = noise(size)
    loops = [
        return_pings(await app.subscribe("ping")),
        count_bursts(await app.subscribe("burst.json"), lambda message, n: app.json_of(message)["n"] == n),
        count_bursts(await app.subscribe("burst.bytes"), lambda message, n: app.bytes_of(message) == expected),
    ]
    return app, [asyncio.create_task(loop) for loop in loops]


def blocking_responder(system: str, size: int, count: int = 0) -> Any:
    item = noise(size)

    def echo(body: bytes) -> bytes:
        return body

    def items(_: bytes) -> Iterator[Any]:
        yield from itertools.repeat(item, count)

    if system == "sinew":
        import sinew

        client = sinew.blocking.connect()
        return client, client.serve("echo", echo), client.serve("items", items)

    import concurrent.futures

    import grpc

    pool = concurrent.futures.ThreadPoolExecutor(10)
    server = grpc_server(grpc.server(pool), lambda body, _: echo(body), lambda wish, _: items(wish))
    server.start()
    return server


def embedded_responder(system: str, work_ms: int = 0, is_far: bool = False) -> Any:
    def echo(body: bytes) -> bytes:
        if work_ms:
            time.sleep(work_ms / 1000)
        return body

    peer = embedded_peer(system, True, is_far)
    peer.serve(echo)
    return peer


async def exec_responder(system: str, **_: Any) -> Any:
    """Runs a shell command for each call."""
    app = await application(system)
    if system == "sinew":
        return await serve_command(app, "--exec", "cat")

    async def run(message: Any) -> None:
        child = await asyncio.create_subprocess_shell("cat", stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        await message.respond((await child.communicate(message.data))[0])

    await app.client.subscribe("echo", cb=run)
    await app.flush()
    return app


async def serve_command(app: Any, *options: str) -> Any:
    async with app.client.watch_services("echo") as changes:
        child = subprocess.Popen(["sinew", "serve", "echo", *options], stdout=subprocess.DEVNULL)
        async for change in changes:
            if getattr(change, "instances", 0):
                return child


async def crowd(system: str, count: int) -> Any:
    """Announces services, from as few clients as the node allows."""
    kinds = ["camera", "printer", "scale", "door", "pump"]

    async def announce(numbers: range) -> Any:
        client = (await application(system)).client
        services = (client.announce(service(n), about=f"Controls the {kinds[n % 5]} in room r{n}") for n in numbers)
        return client, await asyncio.gather(*services)

    starts = range(0, count, SERVICES_PER_CLIENT)
    return [await announce(range(start, min(count, start + SERVICES_PER_CLIENT))) for start in starts]


async def gateway(system: str) -> Any:
    """What a user of NATS would write to get Sinew's HTTP routes."""
    from aiohttp import web

    app = await application(system)
    await app.create_queue()
    bucket, taken = await app.create_bucket(), {}
    routes = web.RouteTableDef()

    @routes.post("/pub/{topic}")
    async def publish(request: Any) -> Any:
        await app.publish(request.match_info["topic"], await request.read())
        await app.flush()
        return web.json_response({"topic": request.match_info["topic"]})

    @routes.get("/sub/{topic}")
    async def subscribe(request: Any) -> None:
        messages, response = await app.subscribe(request.match_info["topic"]), web.StreamResponse()
        await response.prepare(request)
        async for message in messages:
            line = json.dumps({"topic": message.subject, "payload": message.data.decode()})
            await response.write(f"{line}\n".encode())

    @routes.post("/req/{name}")
    async def call(request: Any) -> Any:
        return web.Response(body=await app.call(request.match_info["name"], await request.read()))

    @routes.get("/kv/config/{key}")
    async def get(request: Any) -> Any:
        return web.Response(body=(await bucket.get(request.match_info["key"])).value)

    @routes.post("/take/jobs")
    async def take(_: Any) -> Any:
        [job] = await app.worker.fetch(1)
        taken[job.reply] = job
        return web.json_response({"receipt": job.reply, "payload": job.data.decode()})

    @routes.post("/ack/{receipt}")
    async def ack(request: Any) -> Any:
        await taken.pop(request.match_info["receipt"]).ack_sync()
        return web.Response(status=204)

    site = web.Application()
    site.add_routes(routes)
    runner = web.AppRunner(site, access_log=None)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 4700).start()
    return runner
