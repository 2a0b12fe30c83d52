"""The payloads and names that the programs of all systems use."""

# mypy: disable-error-code="import-not-found, import-untyped"
import functools
import random
from collections.abc import Callable
from typing import Any, TypeAlias

KIB, MIB = 1 << 10, 1 << 20

Step: TypeAlias = Callable[[], Any]
"""Does some operations, checks their results, and returns or resolves to the number of items."""


def check(condition: object, what: str) -> None:
    if not condition:
        raise AssertionError(f"wrong result: {what}")


def noise(size: int) -> bytes:
    return random.Random(size).randbytes(size)


def reading(n: int) -> dict[str, object]:
    """About 100 bytes as JSON."""
    return {"n": n, "sensor": "hall.7.temperature", "celsius": 21.5, "ok": True, "tags": ["north", "roof"], "at": 1700}


def key(n: int) -> str:
    return f"group{n // 10}.key{n}"


def service(n: int) -> str:
    return f"fleet.unit{n}"


@functools.cache
def order_type() -> Any:
    import pydantic

    class Line(pydantic.BaseModel):
        item: str
        quantity: int
        price: float

    class Order(pydantic.BaseModel):
        id: int
        customer: str
        lines: list[Line]

    return Order
