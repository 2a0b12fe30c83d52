"""Which faults may have hit what a peer did."""

from ..history import Event, History
from ..peers.records import CALM_EVENTS, Message, Program, Question

# How long a message may be on its way after its publisher is done with it.
FLIGHT_SECS = 3
# How long after the recovery from a fault a notice of its losses may come.
NOTICE_SECS = 10


def faults_between(history: History, program: Program, began: float, ended: float) -> list[Event]:
    if program.realm != "fleet":
        return []

    # A script's node may still be joining, so a fault at its start counts too.
    began = program.began if program.is_script else began
    return [event for event in history.events if event.name not in CALM_EVENTS and event.began <= ended and began <= event.recovered]


def due(history: History, message: Message) -> float:
    """When the message has arrived at the latest, if nothing fails. A script's node delivers until it is closed."""
    publisher = history.peers.programs[message.publisher]
    return (publisher.ended if publisher.is_script else message.ended) + FLIGHT_SECS


def faults_of_message(history: History, message: Message) -> list[Event]:
    return faults_between(history, history.peers.programs[message.publisher], message.began, due(history, message))


def faults_of_question(history: History, question: Question) -> list[Event]:
    return faults_between(history, history.peers.programs[question.asker], question.began, question.ended)


def messages_of_members(history: History) -> list[Message]:
    """Nothing is promised to a device once its revocation has begun."""
    return [message for message in history.peers.messages if due(history, message) <= history.peers.revoked_at(message.publisher)]


def questions_of_members(history: History) -> list[Question]:
    return [question for question in history.peers.questions if question.ended <= history.peers.revoked_at(question.asker)]
