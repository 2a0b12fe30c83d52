"""The service `orders.create`. It reserves the stock, and leaves the shipping to a worker."""

import logging
import time
from collections.abc import Iterator
from dataclasses import dataclass

import sinew

log = logging.getLogger("orders")


@dataclass
class Order:
    item: str
    quantity: int = 1


@dataclass
class Confirmation:
    number: int


def log_handler(name: str, request: sinew.Request | sinew.Attempt) -> Iterator[None]:
    began = time.monotonic()
    try:
        yield
    finally:
        log.info("%s took %.1f ms", name, 1000 * (time.monotonic() - began))


def name_the_shop(name: str, headers: dict[str, str | bytes]) -> Iterator[None]:
    headers["Shop"] = "berlin"
    yield


def main() -> None:
    logging.basicConfig(level=logging.INFO)
    with sinew.blocking.connect() as client:
        client.wrap_handlers(log_handler)
        client.wrap_calls(name_the_shop)

        @client.serve("orders.create", version="1")
        def create(order: Order, request: sinew.Request) -> Confirmation:
            client.call("inventory.reserve", order, parent=request)
            return Confirmation(client.queue("shipping").push(order).seq)

        print("serving orders.create", flush=True)
        client.wait_closed()


if __name__ == "__main__":
    main()
