"""Lets the events happen while the clients work, and returns the history."""

import argparse
import contextlib
import itertools
import random
import resource
import time
from collections.abc import Iterator

from suite.process import Failed, Run, say

from . import parts
from .history import Event, History, Violation, now
from .load import Load
from .rig.cluster import Cluster

CALM_SECS = 3


def schedule(options: argparse.Namespace) -> Iterator[str]:
    """Shuffled rounds, so that no event is left out for long."""
    chance = random.Random(options.seed)
    end = now() + options.seconds
    rounds = (chance.sample(options.events, len(options.events)) for _ in itertools.count())
    for number, name in enumerate(itertools.chain.from_iterable(rounds)):
        if number >= options.least_events and now() > end:
            break
        yield name

    if not (options.ordinary or options.field):
        yield "rest"


def happen(folder: str, name: str, cluster: Cluster, load: Load, chance: random.Random) -> None:
    event = Event(name, now())
    cluster.history.events.append(event)
    say(f"{event.began:6.1f} s  {name}")

    parts.load(folder, name).happen(cluster, chance)
    event.ended = now()

    cluster.settle()
    load.wait_for_progress()
    load.audit()
    event.recovered = now()


@contextlib.contextmanager
def noting_failure(history: History) -> Iterator[None]:
    """What was recorded before a failure is still worth judging."""
    try:
        yield
    except Failed as failure:
        say(f"{now():6.1f} s  {failure}")
        history.failures.append(Violation("the run", str(failure), now()))


def say_cpu_use() -> None:
    """Counts only the processes that have ended."""
    usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    say(f"{now():6.1f} s  done, with {sum(usage.ru_utime + usage.ru_stime for usage in usages) / now():.0%} of a core")


def exercise(run: Run, options: argparse.Namespace) -> History:
    history = History(is_ordinary=options.ordinary)
    on_images = any(getattr(parts.load(options.folder, name), "NEEDS_IMAGES", False) for name in options.events)
    cluster = Cluster(run, history, options, on_images)

    with noting_failure(history):
        cluster.create()
    if history.failures:
        return history

    load = Load(cluster, options.clients, options.rate)
    with noting_failure(history):
        load.start()
        for number, name in enumerate(schedule(options)):
            time.sleep(CALM_SECS)
            # A generator for each event, so that the course of one does not change the choices of the next.
            happen(options.folder, name, cluster, load, random.Random(f"{options.seed}/{number}"))

    with noting_failure(history):
        cluster.repair()
        load.stop_writers()
        load.audit()

    with noting_failure(history):
        history.keys = cluster.read_keys()
        history.statuses["stored"] = cluster.read_statuses()
        history.streams = cluster.read_everywhere()
        load.wait_for_readers()

    load.stop()
    cluster.close()

    say_cpu_use()
    return history
