"""No job is lost, and each key's jobs finish in order. Without faults each runs once, and a kill buries few unstarted ones."""

import collections
import itertools
import math
from collections.abc import Iterator

from ..history import Execution, History, Job, Violation

Runs = dict[tuple[str, int], list[Execution]]

# A worker may notice a lost connection later than its node does.
NOTICE_SECS = 30


def violation(job: Job, what: str, at: float) -> Violation:
    return Violation(f"python-jobs.{job.queue}", what, at, f"job {job.seq}")


def first_outage(history: History) -> float:
    """From then on a worker may have lost its jobs while it ran them. A busy machine can cause that without an event."""
    events = [event.began for event in history.events if event.name not in ("rest", "kill-workers")]
    unplanned = [at - NOTICE_SECS for at in history.jobs.outages if at < min(events, default=math.inf)]
    return min([*events, *unplanned], default=math.inf)


def check_each(job: Job, runs: list[Execution], first_fault: float) -> Iterator[Violation]:
    if min([job.buried, *(run.ended for run in runs)]) == math.inf:
        yield violation(job, "neither finished nor a dead letter", job.sent)
    elif len(runs) > 1 and runs[1].began < first_fault:
        yield violation(job, "ran twice without a fault", runs[1].began)
    elif job.buried < first_fault:
        yield violation(job, "a dead letter without a fault", job.buried)


def check_burials(history: History, runs: Runs, outage: float) -> Iterator[Violation]:
    unstarted = collections.Counter[str]()
    for job in sorted(history.jobs.pushed, key=lambda job: job.buried):
        if job.buried < outage and not runs[job.queue, job.seq]:
            unstarted[job.queue] += 1
            kills = sum(kill < job.buried for kill in history.jobs.kills)
            if kills and unstarted[job.queue] > kills * history.jobs.handlers:
                yield violation(job, "kills buried more than one unstarted job per handler", job.buried)


def check_order(history: History, runs: Runs, outage: float) -> Iterator[Violation]:
    # A dead letter lets the next job begin, even if a worker that is cut off still runs it.
    keyed = [job for job in history.jobs.pushed if job.key and job.buried == math.inf and runs[job.queue, job.seq]]
    keyed.sort(key=lambda job: (job.queue, job.key, job.seq))

    for earlier, later in itertools.pairwise(keyed):
        began = runs[later.queue, later.seq][0].began
        ends = [run.ended for run in runs[earlier.queue, earlier.seq]]
        overlaps = began < min(ends) or any(began < end < outage for end in ends)
        if overlaps and (earlier.queue, earlier.key) == (later.queue, later.key):
            yield violation(later, "began before an earlier job of its key had finished", began)


def check(history: History) -> Iterator[Violation]:
    runs: Runs = collections.defaultdict(list)
    for run in sorted(history.jobs.executions, key=lambda run: run.began):
        runs[run.queue, run.seq].append(run)

    outage = first_outage(history)
    for job in history.jobs.pushed:
        yield from check_each(job, runs[job.queue, job.seq], min([outage, *history.jobs.kills]))
    yield from check_burials(history, runs, outage)
    yield from check_order(history, runs, outage)
