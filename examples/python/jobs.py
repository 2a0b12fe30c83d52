"""A job queue with retries. Jobs survive restarts, and one that fails three times becomes a dead letter.

    sinew up
    python jobs.py push cat.png notes.txt
    python jobs.py work            # start as many as you like
    python jobs.py failed
"""

import argparse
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


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("action", choices=["push", "work", "failed"])
    parser.add_argument("files", nargs="*")
    options = parser.parse_args()
    with sinew.blocking.connect() as client:
        if options.action == "push":
            for file in options.files:
                print(f"{file} is job {client.queue('resize').push(Resize(file)).seq}")
        elif options.action == "work":
            client.queue("resize").run(resize, max_deliveries=ATTEMPTS, backoff=[0.2, 0.4])
        else:
            for letter in client.dead_letters("resize").list():
                print(f"{letter.text} after {letter.attempts} attempts: {letter.error}")


if __name__ == "__main__":
    main()
