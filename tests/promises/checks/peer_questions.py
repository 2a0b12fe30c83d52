"""Without a fault, a peer's calls succeed, and its lookups and calls to all are complete. With a fault, they name each provider's node that they lack."""

from collections.abc import Iterator

from ..history import History, Violation
from ..peers.records import Question
from ._faults import faults_between, faults_of_question, questions_of_members

# For this long, a node names a member that has vanished without saying goodbye.
REMEMBERED_SECS = 15 * 60


def live_providers(history: History, question: Question) -> set[str]:
    programs = history.peers.programs
    realm = programs[question.asker].realm
    return {one.node for one in programs.values() if one.realm == realm and one.settled < question.began and question.ended < one.ended}


def vanished_scripts(history: History, question: Question) -> set[str]:
    """The nodes of the scripts that were killed or may have been cut off when they left. The others cannot know that they have gone for good."""
    scripts = [one for one in history.peers.programs.values() if one.is_script and question.began - REMEMBERED_SECS < one.ended < question.ended]
    return {script.node for script in scripts if faults_between(history, script, script.ended, script.ended)}


def says_it_is_alone(question: Question, own: str) -> bool:
    """A node that has not met its realm cannot name the members that it lacks."""
    return own in question.missing or (not question.is_complete and not question.missing and set(question.found) <= {own})


def denies_the_service(question: Question) -> bool:
    """The Python package raises the same classes for `NoPeers` and `NotSent`, so only the text tells "unknown" from "none"."""
    is_unknown = any(words in question.error for words in ("peers", "not sent"))
    return question.kind != "call" and question.error.startswith(("NotFound", "NoProvider")) and not is_unknown


def flaws(history: History, question: Question) -> Iterator[tuple[str, set[str]]]:
    """What is wrong with the answer, and about which nodes."""
    is_calm = not faults_of_question(history, question)
    if question.error and is_calm:
        yield "fails without a fault", set()
    if question.error and not is_calm and denies_the_service(question):
        yield "is told that there is no provider", set()
    if question.error or question.kind == "call":
        return

    live = live_providers(history, question)
    missing = set(question.missing)
    unnamed = live - set(question.found) - missing
    if unnamed and not says_it_is_alone(question, history.peers.programs[question.asker].node):
        yield "leaves out a live provider silently" + " without a fault" * is_calm, unnamed

    if question.is_complete and missing:
        yield "is complete, but names missing nodes", missing

    unexplained = missing - (vanished_scripts(history, question) - live)
    if is_calm and not question.is_complete and (unexplained or not missing):
        yield "is not complete without a fault", unexplained


def check(history: History) -> Iterator[Violation]:
    for question in questions_of_members(history):
        for what, nodes in flaws(history, question):
            names = ", ".join(sorted(map(history.peers.name_of, nodes)))
            counts = f"found {len(question.found)}, named {len(question.missing)} as missing"
            outcome = question.error or "; ".join([counts, *question.reasons[:2], f"at issue: {names}"])
            yield Violation(question.asker, f"a {question.kind} {what}", question.began, f"after {question.ended - question.began:.1f} s: {outcome}")
