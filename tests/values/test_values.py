"""Every sender with every receiver, in each place that both support. `.ci/wheel values` runs it.

The programs in Rust and TypeScript are connected to one node, and all others to a second node.
"""

import contextlib
import itertools
import json
import os
import random
import subprocess
import sys
import tomllib
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from pathlib import Path
from uuid import UUID

import msgspec
import numpy
import pydantic
import pytest
from peers import Command, Http, Program, Python, attempt, describe, make, transfer

import sinew

HERE = Path(__file__).parent
TABLES = tomllib.loads((HERE / "examples.toml").read_text())
EXAMPLES = TABLES["examples"]
ARRAYS = [example for example in EXAMPLES if "$array" in example["value"]]
SDKS = ("python", "typescript", "rust")
TOOLS = ("command", "http")


@dataclass
class Order:
    id: int


@dataclass
class Mail:
    file: bytes


class Model(pydantic.BaseModel):
    file: bytes


class Struct(msgspec.Struct):
    file: bytes


TYPES = {kind.__name__: kind for kind in (str, int, Decimal, date, UUID, Order, Mail, Model, Struct)} | {
    str(kind): kind for kind in (str | None, int | str, bytes | None, bytes | str)
}


@pytest.fixture(scope="module")
def peers(tmp_path_factory):
    home = tmp_path_factory.mktemp("values")
    with contextlib.ExitStack() as stack:

        def start(*command):
            process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True, cwd=home))
            stack.callback(process.kill)
            return process.stdout.readline()

        def node(*flags):
            listen = ["--listen", "tls://127.0.0.1:0", "--listen", "http://127.0.0.1:0", "--admin", "off"]
            mesh = ["--mesh", "/ip4/127.0.0.1/tcp/0", "--set", "mesh.mdns=false"]
            return json.loads(start(sys.executable, "-m", "sinew", "up", "--json", "--quiet", *listen, *mesh, *flags))

        near = node("--data-dir", "near")
        far = node("--data-dir", "far", "--set", "store.replica=never", "--bootstrap", near["mesh"][0])
        typescript = HERE / "../../typescript/tests/values-peer.js"
        assert start("node", typescript, far["protocols"][0].replace("http", "ws")) == "ready\n"
        assert start(os.environ["RUST_PEER"], far["client"][0]) == "ready\n"

        client = stack.enter_context(sinew.blocking.connect(near["client"][0]))
        for sdk in ("rust", "typescript"):
            client.call(f"{sdk}.describe", 0, patient=True, timeout=60)

        rust = ("argument", "result", "answer")
        found = [
            Python(client),
            Program(client, "typescript", Python.sends, Python.receives),
            Program(client, "rust", (*rust, "message", "retained", "job", "key"), rust),
            Command(near["client"][0]),
            Http(near["protocols"][0]),
        ]
        typed = {
            name: Python(client, f"python{number}", kind, repr) for number, (name, kind) in enumerate(TYPES.items())
        }
        with_arrays = {
            "python with arrays": Python(client, "numpy", numpy.ndarray | dict[str, numpy.ndarray]),
            "typescript with arrays": Program(client, "typescript", (), Python.receives, reads_arrays=True),
            "rust with arrays": Program(client, "rust", (), (*rust, "job", "key"), reads_arrays=True),
        }
        assert client.settle(60).missing == 0
        yield {peer.name: peer for peer in found} | typed | with_arrays


def cases(sender, receiver, examples):
    """Rust's typed values have no bytes, and an empty payload deletes a retained value."""
    for place, example in itertools.product(sender.sends, examples):
        has_bytes = "$bytes" in example["value"]
        is_possible = place in receiver.receives and not (has_bytes and "rust" in (sender.name, receiver.name))
        if is_possible and (place != "retained" or payload_of(example)):
            yield place, example, json.loads(example["value"])


def untyped(example):
    if example in ARRAYS:
        return describe(json.loads(example["payload"]))
    return json.loads(example.get("untyped", example["value"]))


def payload_of(example):
    value = make(json.loads(example["value"]))
    return value if isinstance(value, bytes) else example.get("payload", example["value"]).encode()


@pytest.mark.parametrize(("sender", "receiver"), list(itertools.product(SDKS, SDKS)))
def test_the_examples_arrive_equal(peers, sender, receiver):
    for place, example, value in cases(peers[sender], peers[receiver], EXAMPLES):
        assert repr(transfer(peers[sender], peers[receiver], place, value)) == repr(untyped(example)), place


@pytest.mark.parametrize(("sender", "receiver"), list(itertools.product(SDKS, SDKS)))
def test_a_reader_of_arrays_gets_their_types_and_shapes(peers, sender, receiver):
    reader = peers[f"{receiver} with arrays"]
    for place, _, value in cases(peers[sender], reader, ARRAYS + TABLES["beyond_json"]):
        assert transfer(peers[sender], reader, place, value) == describe(make(value)), place


@pytest.mark.parametrize(("tool", "receiver"), list(itertools.product(TOOLS, SDKS)))
def test_a_reader_of_arrays_takes_lists(peers, tool, receiver):
    reader = peers[f"{receiver} with arrays"]
    for place, example, _ in cases(peers[tool], reader, ARRAYS[:1]):
        arrived = make(transfer(peers[tool], reader, place, payload_of(example)))
        assert numpy.asarray(arrived).tolist() == untyped(example), place


@pytest.mark.parametrize("sender", SDKS)
def test_a_typed_reader_gets_the_value_or_fails(peers, sender):
    for example in EXAMPLES:
        for kind, expected in example.get("typed", {}).items():
            # Rust sends a string as JSON, which is never taken for other JSON.
            if sender == "rust" and example["value"].startswith('"') and kind in ("int", "Order"):
                expected = "fails"
            for place, _, value in cases(peers[sender], peers[kind], [example]):
                assert attempt(peers[sender], peers[kind], place, value) == expected, (place, kind, value)


@pytest.mark.parametrize(("sender", "tool"), list(itertools.product(SDKS, TOOLS)))
def test_the_command_and_http_see_plain_payloads(peers, sender, tool):
    for place, example, value in cases(peers[sender], peers[tool], EXAMPLES):
        is_quoted = sender == "rust" and isinstance(value, str)
        expected = example["value"].encode() if is_quoted else payload_of(example)
        assert transfer(peers[sender], peers[tool], place, value) == expected, place


@pytest.mark.parametrize(("tool", "receiver"), list(itertools.product(TOOLS, SDKS)))
def test_an_unmarked_payload_is_read_as_json_or_text_or_bytes(peers, tool, receiver):
    # The readers differ on these, as the manual says.
    examples = [example for example in EXAMPLES if payload_of(example) not in (b"", b"NaN")]
    for place, example, _ in cases(peers[tool], peers[receiver], examples):
        expected = payload = payload_of(example)
        with contextlib.suppress(ValueError):
            expected = payload.decode()
            expected = json.loads(expected)
        arrived = make(transfer(peers[tool], peers[receiver], place, payload))

        # JavaScript writes a large float without a fraction.
        assert repr(float(arrived) if isinstance(expected, float) else arrived) == repr(expected), place


def random_value(dice, depth):
    def text():
        pieces = ['"', "\\", "null", "{", "[", ",", ":", " ", "\n", "\0", "é", "😀", "-", "1", "9007199254740993"]
        return "".join(dice.choices(pieces, k=dice.randrange(5)))

    scalars = [
        text,
        lambda: dice.choice([None, True, False]),
        lambda: dice.randrange(-(2**63), 2**63) >> dice.randrange(14),
        lambda: dice.uniform(-1, 1) * 10 ** dice.randrange(-20, 12),
    ]
    nested = [
        lambda: [random_value(dice, depth - 1) for _ in range(dice.randrange(4))],
        lambda: {text(): random_value(dice, depth - 1) for _ in range(dice.randrange(4))},
    ]
    return dice.choice(scalars + nested * depth)()


@pytest.mark.parametrize(("sender", "receiver"), list(itertools.product(SDKS, SDKS)))
def test_random_values_arrive_equal(peers, sender, receiver):
    dice = random.Random(f"{os.environ.get('PROPTEST_RNG_SEED', 1)} {sender} {receiver}")
    places = [place for place in peers[sender].sends if place in peers[receiver].receives and place != "retained"]
    for place in places * 25:
        value = describe(random_value(dice, 3))
        assert transfer(peers[sender], peers[receiver], place, value) == value, place


def test_sinew_writes_no_integer_that_json_readers_would_round(peers):
    client, http = peers["python"].client, peers["http"]
    client.stream("numbers").create()
    client.publish_durable("numbers.a", 1)
    commands = "svc get python.make, svc ls, stream ls, stream info numbers, store, kv ls values, queue ls"
    outputs = [
        line
        for command in commands.split(", ")
        for line in peers["command"].run(*command.split(), "--json").splitlines()
    ]
    outputs += [http.request("GET", path) for path in ("services/python.make", "clients", "streams", "streams/numbers")]

    def check(digits):
        assert abs(int(digits)) < 2**53, output

    for output in outputs:
        json.loads(output, parse_int=check)

    [provider] = json.loads(http.request("GET", "services/python.make"))["providers"]
    assert peers["command"].run("call", "python.make", "[7]", "--raw", "--instance", provider["instance"]) == b"7"
