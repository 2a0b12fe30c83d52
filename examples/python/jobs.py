"""A job queue with retries. Jobs survive restarts, and one that fails three times becomes a dead letter.

    sinew up
    python jobs.py push cat.png notes.txt
    python jobs.py work            # start as many as you like
    python jobs.py failed
"""

import argparse
import contextlib
from dataclasses import dataclass

import sinew

ATTEMPTS = 3


@dataclass
class Resize:
    file: str
    width: int = 200


def resize(task: Resize) -> None:
    if not task.file.endswith(".png"):
        raise OSError(f"cannot read {task.file}")
    print(f"resized {task.file} to {task.width} pixels", flush=True)


def work(client: sinew.blocking.Client) -> None:
    with client.queue("resize").work(max_deliveries=ATTEMPTS) as jobs:
        for job in jobs:
            try:
                resize(job.json(Resize))
            except ValueError:
                job.term()  # Not a Resize, and no retry will change that.
            except OSError as error:
                job.nak(delay=0.1 * 2**job.deliveries)
                print(f"attempt {job.deliveries} of {ATTEMPTS}: {error}", flush=True)
            else:
                job.ack()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("action", choices=["push", "work", "failed"])
    parser.add_argument("files", nargs="*")
    options = parser.parse_args()
    with contextlib.suppress(KeyboardInterrupt), sinew.blocking.connect() as client:
        if options.action == "push":
            for file in options.files:
                print(f"{file} is job {client.queue('resize').push(Resize(file)).seq}")
        elif options.action == "work":
            work(client)
        else:
            with contextlib.suppress(sinew.NotFound):  # The first dead letter creates the stream.
                for letter in client.stream("dead-letters").read(filter="$dead.resize.*", follow=False):
                    print(letter.text)


if __name__ == "__main__":
    main()
