"""After a revocation, scripts with another secret still join the realm in each way."""

from collections.abc import Iterator

from ..history import History, Violation


def check(history: History) -> Iterator[Violation]:
    peers = history.peers
    received = {payload for inbox in peers.inboxes for payload in inbox.payloads}
    joined = {message.publisher for message in peers.messages if message.payload in received}
    joined |= {question.asker for question in peers.questions if question.found}

    scripts = [one for one in peers.programs.values() if one.is_script and one.realm == "fleet"]
    for revocation in peers.revocations:
        working = {one.way for one in scripts if one.began > revocation.ended and one.name in joined}
        for way in sorted({one.way for one in scripts} - working):
            yield Violation("the run", f"no script has joined by {way} since the revocation", revocation.began)
