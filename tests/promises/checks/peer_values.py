"""Each node ends up with the last retained value of each topic, and a subscriber gets no version twice or after a newer one."""

from collections.abc import Iterator

from ..history import History, Violation
from ..peers.records import Holding
from ._faults import due, faults_of_message


def lacking(history: History, holding: Holding) -> list[str]:
    """The values that the node should have had. A long-lived program sets its value again when it restarts."""
    peers = history.peers
    values = sorted((value for value in peers.values if value.began < holding.at), key=lambda value: value.began)
    missing = []

    for value in {value.topic: value for value in values}.values():
        publisher = peers.programs[value.publisher]
        is_handed_over = publisher.is_script and not faults_of_message(history, value)
        is_owed = not value.error and (is_handed_over or publisher.ended > max(holding.at, due(history, value)))
        if is_owed and publisher.realm == "fleet" and holding.values.get(value.topic) != value.payload:
            missing.append(f"'{value.payload}', but has '{holding.values.get(value.topic, '')}'")

    return missing


def check(history: History) -> Iterator[Violation]:
    peers = history.peers
    for holding in peers.holdings:
        for value in lacking(history, holding):
            yield Violation(holding.program, "lacks a retained value", holding.at, value)

    values = {value.payload: value for value in peers.values}
    for subscriber, payloads in peers.versions.items():
        newest: dict[str, float] = {}
        for version in (values[payload] for payload in payloads if payload in values):
            if version.topic in newest and version.began <= newest[version.topic]:
                yield Violation(subscriber, "got a retained value twice or after a newer one", version.began, f"'{version.payload}'")
            else:
                newest[version.topic] = version.began
