"""The tables and the verdict at the end of a run."""

import collections
import math
import time
from collections.abc import Sequence
from typing import get_args

from .checks import ordinary, peer_messages, trimmed
from .checks._faults import faults_of_message, faults_of_question
from .history import History, Operation, Violation, Write
from .peers.records import ViewKind


def table(rows: Sequence[Sequence[object]]) -> str:
    widths = [max(len(str(cell)) for cell in column) for column in zip(*rows, strict=True)]
    layout = "  ".join(f"{{:{'>' if index else '<'}{width}}}" for index, width in enumerate(widths))
    return "\n".join(layout.format(*row) for row in rows)


def kind_of(client: str) -> str:
    return client.partition(".")[0]


def publishers(history: History) -> str:
    groups: dict[str, list[Write]] = collections.defaultdict(list)
    for write in history.writes:
        groups[kind_of(write.publisher)].append(write)

    copies = history.copies()
    outcomes = ["acknowledged", "taken", "refused", "unknown"]
    rows: list[Sequence[object]] = [["publisher", "sent", *outcomes, "stored", "twice", "acked, lost", "taken, lost", "longest wait"]]
    for name, writes in sorted(groups.items()):
        told = [sum(write.outcome == outcome for write in writes) for outcome in outcomes]
        lost = collections.Counter(write.outcome for write in writes if not copies[write.key])
        twice = sum(copies[write.key] > 1 for write in writes)
        longest = max(write.answered - write.sent for write in writes)
        rows.append([name, len(writes), *told, len(writes) - lost.total(), twice, lost["acknowledged"], lost["taken"], f"{longest:.1f} s"])

    return table(rows)


def other_clients(history: History) -> str:
    kinds = set(map(kind_of, history.successes)) - {kind_of(write.publisher) for write in history.writes}
    kinds -= {*map(kind_of, history.sessions), *(kind_of(value.client) for value in history.values)}

    rows: list[Sequence[object]] = [["client", "received", "missed", "gaps", "errors"]]
    for kind in sorted(kinds):
        notices = [notice for name, one in history.subscriptions.items() if kind_of(name) == kind for notice in one.notices]
        if kind == trimmed.READER:
            notices = history.trimmed.notices

        received = sum(count for name, count in history.successes.items() if kind_of(name) == kind)
        missed = sum(notice.value for notice in notices if notice.kind == "missed")
        gaps = sum(notice.kind == "gap" for notice in notices)
        rows.append([kind, received, missed, gaps, sum(kind_of(error.client) == kind for error in history.errors)])

    return table(rows)


def sessions(history: History) -> str:
    rows: list[Sequence[object]] = [["session", "received", "repeats", "missing", "end old", "subscribed"]]
    for name, session in sorted(history.sessions.items()):
        received = len({delivery.key for delivery in session.deliveries})
        outdated = history.outdated([delivery.key for delivery in session.deliveries])
        rows.append([name, received, len(session.deliveries) - received, len(history.undelivered(session)), len(outdated), len(session.subscribed)])

    return table(rows)


def last_values(history: History) -> str:
    stored = collections.Counter((kind_of(status.device), status.state) for status in history.statuses.get("stored", []))

    rows: list[Sequence[object]] = [["device", "values compared", "wrong", "stored online", "stored wills"]]
    for kind in sorted({kind_of(value.client) for value in history.values}):
        results = [value.is_right for value in history.values if kind_of(value.client) == kind]
        rows.append([kind, len(results), results.count(False), stored[kind, "online"], stored[kind, "offline"]])

    return table(rows)


def job_queues(history: History) -> str:
    runs = collections.Counter((run.queue, run.seq) for run in history.jobs.executions)

    rows: list[Sequence[object]] = [["queue", "jobs", "ran twice", "dead", "dead, unstarted", "kills", "outages"]]
    for queue in sorted({job.queue for job in history.jobs.pushed}):
        jobs = [job for job in history.jobs.pushed if job.queue == queue]
        twice = sum(runs[queue, job.seq] > 1 for job in jobs)
        dead = [runs[queue, job.seq] for job in jobs if job.buried < math.inf]
        rows.append([queue, len(jobs), twice, len(dead), dead.count(0), len(history.jobs.kills), len(history.jobs.outages)])

    return table(rows)


def answered_calls(history: History) -> str:
    rows: list[Sequence[object]] = [["caller", "answered", "large", "large, waiting as the pool shrank", "longest wait"]]
    for kind in sorted({kind_of(answer.call) for answer in history.answers}):
        answers = [answer for answer in history.answers if kind_of(answer.call) == kind]
        waited = sum(kind_of(answer.call) == kind for answer in history.large_calls_at_stops())
        longest = max(answer.started - answer.sent for answer in answers)
        rows.append([kind, len(answers), sum(answer.is_large for answer in answers), waited, f"{longest:.1f} s"])

    return table(rows)


def peers(history: History) -> str:
    records = history.peers
    lost = {message.payload for _, message in peer_messages.losses(history)}

    rows: list[Sequence[object]] = [["peer", "programs", "messages", "in calm", "lost", "discarded", "questions", "in calm", "incomplete", "received", "notices"]]
    for kind in sorted(set(map(kind_of, records.programs))):
        programs = [program for program in records.programs.values() if kind_of(program.name) == kind]
        messages = [message for message in records.messages if kind_of(message.publisher) == kind]
        questions = [question for question in records.questions if kind_of(question.asker) == kind]
        inboxes = [inbox for inbox in records.inboxes if kind_of(inbox.subscriber) == kind]
        rows.append([
            kind,
            len(programs),
            len(messages),
            sum(not faults_of_message(history, message) for message in messages),
            sum(message.payload in lost for message in messages),
            sum(program.discarded for program in programs),
            len(questions),
            sum(not faults_of_question(history, question) for question in questions),
            sum(bool(question.error) or not question.is_complete for question in questions),
            sum(len(inbox.payloads) for inbox in inboxes),
            sum(len(inbox.gaps) + len(inbox.counts) for inbox in inboxes),
        ])

    return table(rows)


def live_views(history: History) -> str:
    audits = history.peers.view_audits

    rows: list[Sequence[object]] = [["live view", "edits", "removals", "failed", "audits", "views read", "last change after a fault"]]
    for kind in get_args(ViewKind):
        edits = [edit for edit in history.peers.edits if edit.kind == kind]
        delays = [look.at - audit.began for audit in audits for look in audit.looks if look.kind == kind]
        removals = sum(edit.state is None for edit in edits)
        rows.append([kind, len(edits), removals, sum(bool(edit.error) for edit in edits), len(audits), len(delays), f"{max([0, *delays]):.1f} s"])

    return table(rows)


def ordinary_days(history: History) -> str:
    failures = list(ordinary.failures(history))
    counts = collections.Counter(operation for operation, _ in failures)
    rows = [[operation, counts[operation], "yes" if operation in ordinary.ENFORCED else "no"] for operation in get_args(Operation)]

    unenforced = [violation for operation, violation in failures if operation not in ordinary.ENFORCED]
    return "\n".join([table([["operation", "failures", "enforced"], *rows]), *(f"not enforced, {line}" for line in grouped(history, unenforced))])


def grouped(history: History, violations: list[Violation]) -> list[str]:
    groups: dict[tuple[str, str, str], list[Violation]] = collections.defaultdict(list)
    for violation in sorted(violations, key=lambda violation: violation.at):
        event = history.event_at(violation.at)
        during = f"{event.name} of {event.began:.0f} s" if event else "no event"
        groups[during, kind_of(violation.who), violation.what].append(violation)

    lines = []
    for (during, kind, what), group in groups.items():
        first = group[0]
        clock = time.strftime("%H:%M:%SZ", time.gmtime(history.unix_start + first.at))
        lines.append(f"during {during}: {kind}: {what} ({len(group)} x, first at {first.at:.1f} s, {clock}: {first.who} {first.example})")

    return lines


def verdict(history: History, violations: list[Violation]) -> str:
    result = f"FAILED: {len(violations)} violations" if violations else "PASSED: no violation"
    return "\n".join([*grouped(history, violations), f"{result} in {len(history.events)} events"])


def text(history: History, violations: list[Violation]) -> str:
    tables = [publishers(history), other_clients(history)] if history.streams else []
    if history.comparisons:
        rows = [[one.copy, len(one.owed), len(one.found), one.missed] for one in history.comparisons]
        tables.append(table([["copy", "owed", "found", "missed"], *rows]))
    if history.peers.programs:
        tables.append(peers(history))
    if holdings := history.peers.holdings:
        counts = [len(history.peers.values), sum(map(len, history.peers.versions.values())), len(holdings), len(holdings[-1].values)]
        tables.append(table([["values", "set", "received", "nodes read", "topics"], ["retained", *counts]]))
    if history.peers.view_audits:
        tables.append(live_views(history))
    if history.peers.feeds:
        feeds = [[topic, feed.sent, len(feed.numbers), feed.missed] for topic, feed in sorted(history.peers.feeds.items())]
        tables.append(table([["thin link", "sent", "received", "reported"], *feeds]))
    if history.sessions:
        tables.append(sessions(history))
    if history.values:
        tables.append(last_values(history))
    if history.jobs.pushed:
        tables.append(job_queues(history))
    if history.answers:
        tables.append(answered_calls(history))
    if history.is_ordinary:
        tables.append(ordinary_days(history))
    return "\n" + "\n\n".join([*tables, verdict(history, violations)])
