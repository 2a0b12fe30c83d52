"""The worker that ships the orders of `orders.py`."""

from orders import Order

import sinew


def main() -> None:
    with sinew.blocking.connect() as client:

        def ship(order: Order) -> None:
            client.publish("orders.shipped", order)

        print("shipping", flush=True)
        client.queue("shipping").run(ship)


if __name__ == "__main__":
    main()
