"""Workers move money between keys. Pause or kill them as you like: each transfer is booked once, and the sum stays 0.

    sinew up
    python bank.py order 1000
    python bank.py work            # start several
    python bank.py audit
"""

import argparse
import contextlib
import random
from dataclasses import dataclass

import sinew
from sinew.blocking import Client

NAMES = ["ann", "bob", "cho", "dev", "eli"]


@dataclass
class Transfer:
    payer: str
    payee: str
    cents: int


def order(client: Client, count: int) -> None:
    client.stream("bookings").create()
    transfers = client.queue("transfers")
    for _ in range(count):
        payer, payee = random.sample(NAMES, 2)
        transfers.push(Transfer(payer, payee, random.randint(1, 1000)))


def work(client: Client) -> None:
    accounts = client.bucket("accounts")

    def book(transfer: Transfer, job: sinew.Attempt) -> None:
        with client.transaction() as transaction:
            for name, cents in [(transfer.payer, -transfer.cents), (transfer.payee, transfer.cents)]:
                account = accounts.get(name)
                balance = int(account.text) if account else 0
                transaction.put(accounts, name, balance + cents, if_revision=account.revision if account else 0)

            transaction.publish(f"bookings.{transfer.payer}", transfer)
            transaction.finish(job)
        print(f"booked transfer {job.seq}", flush=True)

    def handle(transfer: Transfer, job: sinew.Attempt) -> None:
        while True:
            # If another worker has changed one of the accounts, nothing was stored.
            with contextlib.suppress(sinew.WrongRevision):
                return book(transfer, job)

    client.queue("transfers").run(handle, ack_wait=2)


def audit(client: Client) -> None:
    bookings = client.stream("bookings")
    booked = None
    # Keys are read one after the other, so the figures count only if nothing was booked meanwhile.
    while booked != (booked := bookings.info().messages):
        total = sum(int(account.text) for account in client.bucket("accounts").entries())
        waiting = client.queue("transfers").info().messages
    print(f"{booked} booked, {waiting} open, sum {total}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("action", choices=["order", "work", "audit"])
    parser.add_argument("count", nargs="?", type=int, default=100)
    options = parser.parse_args()

    with sinew.blocking.connect() as client:
        if options.action == "order":
            order(client, options.count)
        elif options.action == "work":
            work(client)
        else:
            audit(client)


if __name__ == "__main__":
    main()
