"""A worker process of `python-bank`. Arguments: the servers, and as JSON the options of its runner and of its client."""

import json
import random
import sys
import time

import sinew


def main(servers: str, running: str, connecting: str) -> None:
    client = sinew.blocking.connect(servers, **json.loads(connecting))
    accounts = client.bucket("accounts")

    def book(changes: dict[str, int], job: sinew.Attempt) -> None:
        with client.transaction() as transaction:
            for name, amount in changes.items():
                entry = accounts.get(name)
                transaction.put(accounts, name, amount + (int(entry.text) if entry else 0), if_revision=entry.revision if entry else 0)
            transaction.publish("bookings.all", [job.seq, changes])
            transaction.finish(job)

    def handle(changes: dict[str, int], job: sinew.Attempt) -> None:
        # Pauses and kills must meet running jobs. And it never asks whether it still has its job: the store must know.
        time.sleep(random.uniform(0, 1))
        while True:
            try:
                return book(changes, job)
            except sinew.JobLost:
                raise
            except sinew.WrongRevision:
                pass
            except sinew.Error as error:
                print(repr(error), flush=True)
                time.sleep(0.3)

    client.queue("transfers").run(handle, **json.loads(running))


if __name__ == "__main__":
    main(*sys.argv[1:])
