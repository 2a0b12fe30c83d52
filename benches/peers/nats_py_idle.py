"""Keeps nats-py clients subscribed, with their default settings for reconnecting: nats_py_idle.py SERVER COUNT."""

import asyncio
import logging
import sys

import nats


async def main(server, count):
    clients = [await nats.connect(server) for _ in range(int(count))]
    for client in clients:
        await client.subscribe("idle")
        while not client.discovered_servers:
            await asyncio.sleep(0.01)
    # nats-py backs off before it retries a server that it connected to within this time.
    await asyncio.sleep(clients[0].options["reconnect_time_wait"])
    print("ready", flush=True)
    await asyncio.Future()


# Formatting a traceback for each lost connection would take longer than reconnecting.
logging.disable()
asyncio.run(main(*sys.argv[1:]))
