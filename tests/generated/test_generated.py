"""Clients that are generated from `sinew svc openapi` call procedures in Python. `.ci/http SINEW --schema` runs it.

It needs a node on the default ports, the `sinew` command, and the tools of the npm package.
"""

import dataclasses
import datetime
import enum
import importlib
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Literal

import pydantic
import pytest

import sinew

HERE = Path(__file__).parent
NODE_MODULES = HERE.parents[1] / "typescript/node_modules"
URL = "http://127.0.0.1:4700"


class Status(enum.StrEnum):
    OPEN = "open"
    PAID = "paid"


class Line(pydantic.BaseModel):
    sku: str
    count: int = 1


class Order(pydantic.BaseModel):
    id: int
    lines: list[Line]
    status: Status = Status.OPEN
    replaces: "Order | None" = None


@dataclasses.dataclass
class Point:
    x: float
    y: float = 0


# The procedure `echo.NAME` takes and returns the type.
ECHOES: dict[str, tuple[Any, list[Any]]] = {
    "text": (str, ["Anna", "10115", "", "null", '"quoted"\n']),
    "optional": (str | None, ["Anna", "10115", None]),
    "either": (int | str, [7, "7"]),
    "integer": (int, [7]),
    "boolean": (bool, [False]),
    "texts": (list[str], [["10115"], []]),
    "date": (datetime.date, [datetime.date(2027, 1, 5)]),
    "status": (Status, [Status.PAID]),
    "size": (Literal["s", "m"], [enum.StrEnum("Size", "m")("m")]),
}


def echo(kind: Any) -> Callable[[Any], Any]:
    def handle(value: Any) -> Any:
        return value

    handle.__annotations__ = {"value": kind, "return": kind}
    return handle


def create(order: Order) -> Order:
    return order


def get(id: int) -> Order:
    if id == 404:
        raise sinew.AppError(404, "no such order")
    return Order(id=id, lines=[Line(sku="a")], replaces=Order(id=1, lines=[]))


def latest() -> list[Order]:
    return [get(2)]


def cancel(id: int) -> None:
    pass


def label(id: int) -> bytes:
    return b"\xff\0" * id


def quoted(name: sinew.Json[str]) -> int:
    return len(name)


@pytest.fixture(scope="module")
def document(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    with sinew.blocking.connect() as client:
        for name, (kind, _) in ECHOES.items():
            client.serve(f"echo.{name}", echo(kind))
        client.serve("echo.point", echo(Point))
        for handler in (create, get, latest, cancel, label, quoted):
            client.serve(f"orders.{handler.__name__}", handler)

        path = tmp_path_factory.mktemp("generated") / "realm.json"
        path.write_bytes(subprocess.check_output([os.environ["SINEW_BINARY"], "svc", "openapi"]))
        yield path


def test_openapi_python_client(document: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    generate = ["generate", "--path", document, "--meta", "none", "--output-path", document.parent / "realm"]
    subprocess.run([sys.executable, "-m", "openapi_python_client", *generate], cwd=document.parent, check=True)
    monkeypatch.syspath_prepend(document.parent)
    models = importlib.import_module("realm.models")
    client = importlib.import_module("realm").Client(URL, headers={"Accept": "application/json"})

    def call(name: str, **arguments: Any) -> Any:
        module = importlib.import_module(f"realm.api.{name.split('.')[0]}.call_{name.replace('.', '_')}")
        return module.sync_detailed(client=client, **arguments)

    for name, (_, values) in ECHOES.items():
        for value in values:
            # A call with an option takes another way through the node.
            for options in ({}, {"fresh": True}):
                response = call(f"echo.{name}", body=value, **options)
                assert (response.status_code, response.parsed) == (200, value), name

    order = call("orders.get", body=2).parsed.to_dict()
    assert order == get(2).model_dump(mode="json")
    assert call("orders.create", body=models.OrdersCreateArgument.from_dict(order)).parsed.to_dict() == order
    assert [each.to_dict() for each in call("orders.latest").parsed] == [order]
    assert call("echo.point", body=models.EchoPointArgument(x=1.5)).parsed.to_dict() == {"x": 1.5, "y": 0}

    assert call("orders.cancel", body=2).status_code == 200
    assert call("orders.label", body=2).parsed.payload.read() == label(2)
    assert call("orders.quoted", body="Anna").parsed == 4
    failed = call("orders.get", body=404)
    assert (failed.status_code, failed.parsed.payload.read()) == (502, b"no such order")


def test_openapi_fetch(document: Path) -> None:
    project = document.parent
    (project / "node_modules").symlink_to(NODE_MODULES)
    shutil.copy(HERE / "fetch.mts", project)

    tools = NODE_MODULES / ".bin"
    options = ["--strict", "--skipLibCheck", "--module", "nodenext", "--target", "es2022", "--types", "node"]
    subprocess.run([tools / "openapi-typescript", document, "-o", "realm.d.ts"], cwd=project, check=True)
    subprocess.run([tools / "tsc", *options, "fetch.mts"], cwd=project, check=True)
    subprocess.run(["node", "fetch.mjs", URL], cwd=project, check=True)
