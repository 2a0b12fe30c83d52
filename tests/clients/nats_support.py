"""Fixtures for the NATS and HTTP tests."""

import asyncio
import dataclasses
import email
import json
import subprocess

import nats
import pytest

from nodes import PATIENCE, environment, wait_until


@pytest.fixture
async def connect():
    """Connects nats-py to a node or URL. `client.errors` collects what the client reports."""
    clients = []

    async def connected(server, **options):
        errors = asyncio.Queue()
        url = server if isinstance(server, str) else server.url("nats")
        client = await nats.connect(url, **{"error_cb": errors.put, "allow_reconnect": False, "connect_timeout": PATIENCE, **options})
        client.errors = errors
        clients.append(client)
        return client

    yield connected
    for client in clients:
        await client.close()


@pytest.fixture
def serve():
    """Runs `sinew serve` on one node, and waits until the node `seen_by` knows the service."""
    processes = []

    def served(node, name, command, seen_by, *arguments):
        processes.append(node.spawn("serve", name, "--exec", command, *arguments))
        wait_until(lambda: any(row["name"] == name for row in seen_by.api("services")["services"]), f"{name} is served")

    yield served
    for process in processes:
        process.kill()
        process.communicate()


async def flush(client):
    """Waits until the node has handled all operations. nats-py writes a PING ahead of its buffered ones, so this takes two."""
    for _ in range(2):
        await nats.NATS.flush(client, PATIENCE)


async def settle(node, *clients):
    """Waits until all nodes know the subscriptions that these clients have at `node`."""
    for client in clients:
        await flush(client)
    await asyncio.to_thread(node.settle)


async def eventually(condition, what):
    return await asyncio.to_thread(wait_until, condition, what)


async def upper(message):
    await message.respond(message.data.upper())


@dataclasses.dataclass
class Response:
    status: int
    headers: email.message.Message
    body: bytes

    def json(self):
        return json.loads(self.body)


def curl(node, path, *arguments, scheme="http", input=None):
    command = ["curl", "-sSi", "--expect100-timeout", str(PATIENCE), *arguments, node.url(scheme) + path]
    output = subprocess.run(command, env=environment(node.home), input=input, stdout=subprocess.PIPE, timeout=PATIENCE, check=True).stdout
    head, body = output.split(b"\r\n\r\n", 1)
    status, headers = head.decode().split("\r\n", 1)
    return Response(int(status.split()[1]), email.message_from_string(headers), body)


def curl_subscribe(node, path, *arguments):
    """Starts `curl -N`, and returns the process once the subscription is in place."""
    command = ["curl", "-sSNv", "--max-time", str(PATIENCE), *arguments, node.url("http") + path]
    process = subprocess.Popen(command, env=environment(node.home), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    assert next(line for line in process.stderr if line.startswith("< HTTP/")).startswith("< HTTP/1.1 200")
    return process


def after_opening(lines):
    """Decodes the lines of a subscription. It opens with `lagged` if another node has stalled at that moment."""
    rows = map(json.loads, lines)
    return (row for number, row in enumerate(rows) if number or row != {"event": "lagged"})


def json_lines(process):
    return list(after_opening(process.communicate()[0].splitlines()))
