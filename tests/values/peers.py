"""The senders and receivers of `test_values.py`. Each takes and gives values as `examples.toml` describes them."""

import json
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from typing import Any

import numpy

import sinew


def make(described):
    if isinstance(described, list):
        return [make(item) for item in described]
    if not isinstance(described, dict):
        return described
    if "$bytes" in described:
        return bytes.fromhex(described["$bytes"])
    if "$array" in described:
        return make_array(described)
    return int(described["$int"]) if "$int" in described else {key: make(item) for key, item in described.items()}


def make_array(described):
    dtype = numpy.dtype(described["$array"]).newbyteorder("<")
    array = numpy.frombuffer(bytes.fromhex(described["data"]), dtype).reshape(described["shape"])
    if described.get("layout") == "strided":
        return numpy.asfortranarray(array.repeat(2, axis=-1))[..., ::2]
    return array.astype(dtype.newbyteorder(">")) if described.get("layout") == "big-endian" else array


def describe(value):
    if isinstance(value, numpy.ndarray):
        data = value.astype(value.dtype.newbyteorder("<")).tobytes()
        return {"$array": value.dtype.name, "shape": list(value.shape), "data": data.hex()}
    if isinstance(value, bytes):
        return {"$bytes": value.hex()}
    if isinstance(value, list):
        return [describe(item) for item in value]
    if isinstance(value, dict):
        return {key: describe(item) for key, item in value.items()}
    return {"$int": str(value)} if isinstance(value, int) and abs(value) > 2**53 else value


class Python:
    """Reads values as `kind`, and shows them with `show`."""

    sends = receives = ("argument", "result", "upload", "item", "answer", "message", "retained", "job", "key")

    def __init__(self, client, name="python", kind=Any, show=describe):
        self.name, self.client, self.kind, self.show = name, client, kind, show
        self.messages = client.subscribe(f"message.{name}")

        def describe_argument(value: kind) -> list:
            return [show(value)]

        def describe_item(values: Iterator[kind]) -> list:
            return [show(value) for value in values]

        def make_result(described: list) -> Any:
            return make(described[0])

        def make_item(described: list) -> Iterator[Any]:
            yield make(described[0])

        client.serve(f"{name}.describe", describe_argument)
        client.serve(f"{name}.describe-item", describe_item)
        client.serve(f"{name}.make", make_result)
        client.serve(f"{name}.make-item", make_item)

    def send(self, place, name, described):
        client, value = self.client, make(described)
        return {
            "argument": lambda: client.call(name, value, result=list)[0],
            "upload": lambda: client.upload(name, [value], result=list)[0],
            "message": lambda: client.publish(name, value),
            "retained": lambda: client.publish(name, value, retain=True),
            "job": lambda: client.queue(name).push(value),
            "key": lambda: client.bucket("values").put(name, value),
        }[place]()

    def receive(self, place, name, described):
        client, kind = self.client, self.kind

        def retained():
            with client.subscribe(name, last_values=True) as values:
                return values.next(60).read(kind)

        def job():
            with client.queue(name).work() as jobs:
                taken = jobs.next(60)
                taken.ack()
                return taken.read(kind)

        read = {
            "result": lambda: client.call(name, [described], result=kind),
            "item": lambda: next(client.call_stream(name, [described], result=kind)),
            "answer": lambda: next(client.gather(name, [described], result=kind)).result,
            "message": lambda: self.messages.next(60).read(kind),
            "key": lambda: client.bucket("values").get(name).read(kind),
            "retained": retained,
            "job": job,
        }
        return self.show(read[place]())


class Program:
    """Another process, which serves the procedures that `Python` serves, and `NAME.act` for its two methods."""

    def __init__(self, client, name, sends, receives, reads_arrays=False):
        self.client, self.name, self.sends, self.receives = client, name, sends, receives
        self.reads_arrays = reads_arrays

    def send(self, place, name, described):
        return self.act(f"send {place}", name, described)

    def receive(self, place, name, described):
        return self.act(f"receive {place}", name, described)

    def act(self, action, name, described):
        task = {"do": action, "name": name, "value": described, "arrays": self.reads_arrays}
        return self.client.call(f"{self.name}.act", task, result=list, timeout=60)[0]


class Command:
    """Takes and gives payloads, not values."""

    name = "command"
    sends = ("argument", "message", "retained", "job", "key")
    receives = ("result", "retained", "key")

    def __init__(self, server):
        self.server = server

    def run(self, *arguments, payload=b""):
        command = [sys.executable, "-m", "sinew", *arguments, "--server", self.server, "--quiet"]
        return subprocess.run(command, input=payload, capture_output=True, check=True, timeout=60).stdout

    def send(self, place, name, payload):
        command = {
            "argument": ["call", name],
            "message": ["pub", name],
            "retained": ["pub", "--retain", name],
            "job": ["queue", "push", name],
            "key": ["kv", "put", f"values/{name}"],
        }
        answer = self.run(*command[place], "-", payload=payload)
        return json.loads(answer)[0] if place == "argument" else None

    def receive(self, place, name, described):
        command = {
            "result": ["call", name, json.dumps([described])],
            "retained": ["sub", name, "--last", "--count", "1"],
            "key": ["kv", "get", f"values/{name}"],
        }
        return self.run(*command[place], "--raw")


class Http:
    """Takes and gives payloads, not values."""

    name = "http"
    sends = Command.sends
    receives = ("result", "key")

    def __init__(self, url):
        self.url = url

    def request(self, method, path, body=None):
        request = urllib.request.Request(f"{self.url}/{path}", body, method=method)
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60) as response:
            assert not any("kind" in header.lower() for header in response.headers)
            return response.read()

    def send(self, place, name, payload):
        paths = {"argument": "req/", "message": "pub/", "retained": "pub/", "job": "push/", "key": "kv/values/"}
        path = paths[place] + name + "?retain" * (place == "retained")
        answer = self.request("PUT" if place == "key" else "POST", path, payload)
        return json.loads(answer)[0] if place == "argument" else None

    def receive(self, place, name, described):
        if place == "key":
            return self.request("GET", f"kv/values/{name}")
        return self.request("POST", f"req/{name}", json.dumps([described]).encode())


def transfer(sender, receiver, place, value):
    """Passes the value from the sender to the receiver, and returns what has arrived."""
    if place in ("argument", "upload"):
        describer = f"{receiver.name}.describe" + "-arrays" * getattr(receiver, "reads_arrays", False)
        return sender.send(place, describer + "-item" * (place == "upload"), value)
    if place in ("result", "item", "answer"):
        return receiver.receive(place, f"{sender.name}.make" + "-item" * (place == "item"), value)

    name = {"job": "jobs", "message": f"message.{receiver.name}"}.get(place, f"{place}.n{next(_numbers)}")
    sender.send(place, name, value)
    return receiver.receive(place, name, value)


def attempt(sender, receiver, place, value):
    """Like `transfer`, but gives "fails" if the receiver refuses the value."""
    try:
        return transfer(sender, receiver, place, value)
    except (sinew.AppError, ValueError) as error:
        if isinstance(error, sinew.AppError) and "invalid argument" not in str(error):
            raise
        return "fails"


_numbers = iter(range(sys.maxsize))
