"""The operations on each key are linearizable.

All values differ, and the bucket's history proposes an order of the puts. That order must explain every result and respect
real time. So the check needs no search, and does not have to trust the history.
"""

from collections.abc import Iterator

from ..history import History, KeyOperation, Violation


def violation(operation: KeyOperation, what: str) -> Violation:
    return Violation("keys", what, operation.began, str(operation))


def check_key(operations: list[KeyOperation], states: list[tuple[int, int]]) -> Iterator[Violation]:
    by_revision = {revision: index for index, (revision, _) in enumerate(states)}
    unexplained = {value: index for index, (_, value) in enumerate(states) if index}
    if len(unexplained) != len(states) - 1 or sorted(by_revision) != [revision for revision, _ in states]:
        yield Violation("keys", "a put was executed twice, or the revisions do not increase", 0)

    # The put of state N has the place 2N, and those who saw that state have 2N + 1.
    places: list[tuple[int, KeyOperation]] = []
    for operation in operations:
        if operation.result in ("read", "conflict"):
            index = by_revision.get(operation.revision)
            if index is None or (operation.result == "read" and states[index][1] != operation.value):
                yield violation(operation, "the key never had this state")
            elif operation.condition == operation.revision:
                yield violation(operation, "a true condition failed")
            else:
                places.append((2 * index + 1, operation))
        elif index := unexplained.pop(operation.value, None):
            places.append((2 * index, operation))
            if operation.result != "unknown" and operation.revision != states[index][0]:
                yield violation(operation, "a put was not executed as its answer said")
            if operation.condition not in (None, states[index - 1][0]):
                yield violation(operation, "a false condition passed")
        elif operation.result == "acknowledged":
            yield violation(operation, "an acknowledged put is lost")

    for value in unexplained:
        yield Violation("keys", "no put explains a value", 0, str(value))

    latest_start = 0.0
    for _, operation in sorted(places, key=lambda place: (place[0], place[1].began)):
        latest_start = max(latest_start, operation.began)
        # A put with an unknown outcome may take effect at any later time.
        if operation.result != "unknown" and operation.ended < latest_start:
            yield violation(operation, "an operation that began later saw an earlier state")


def check(history: History) -> Iterator[Violation]:
    for key in sorted({operation.key for operation in history.key_operations}):
        operations = [operation for operation in history.key_operations if operation.key == key]
        yield from check_key(operations, [(0, 0), *history.keys.get(key, [])])
