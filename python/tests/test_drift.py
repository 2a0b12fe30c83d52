"""Python has what the Rust SDK has for stored data. A new public method or field there fails this until it is here."""

import functools
import inspect
import pathlib
import re
from collections.abc import Iterator

import sinew

CRATES = pathlib.Path(__file__).resolve().parents[2] / "crates"
SDK = CRATES / "client/src/streams"
BLOCK = re.compile(r"^(?:impl(?:<.*>)? |pub struct )(\w+)(?:<.*>)? \{\n((?s:.*?))^\}", re.MULTILINE)
MEMBER = re.compile(r"((?:    #\[.*\]\n)*)    pub (?:(?:const |async )*(fn) )?(\w+)")

# Where the members of a Rust type are, if not in its namesake.
HOMES = {
    "Consumer": ["options.WorkOptions", "Stream", "Stream.consume"],
    "ConsumerConfig": ["ConsumerInfo"],
    "Delivery": ["Job"],
    "Draft": ["Client", "options.DurableOptions"],
    "Locking": ["options.LockOptions"],
    "Publisher": ["Client"],
    "Purge": ["options.PurgeOptions"],
    "Push": ["options.PushOptions", "Queue"],
    "Put": ["options.PutOptions"],
    "Reader": ["Feed"],
    "Replicas": ["options.StreamOptions"],
    "Runner": ["options.RunOptions", "Queue"],
    "Scheduling": ["options.ScheduleOptions"],
    "StreamConfig": ["StreamInfo"],
    "Watch": ["Feed"],
    "Worker": ["Feed", "Queue"],
}

RENAMED = {
    "Attempt.is_lost": "Attempt.cancelled",
    "Bucket.entries_stale": "Bucket.entries.stale",
    "Bucket.get_stale": "Bucket.get.stale",
    "Bucket.history_stale": "Bucket.history.stale",
    "Bucket.put_json": "Bucket.put",
    "Client.copy_stream": "options.StreamOptions.copy",
    "Client.create_stream": "Stream.create",
    "Client.replies": "Stream.replies",
    "Client.replicate": "options.StreamOptions.replicas",
    "Client.set_no_ack": "options.StreamOptions.no_ack",
    "Client.set_replies": "options.StreamOptions.replies",
    "Client.streams_for": "Client.streams.pattern",
    "Client.update_stream": "Stream.update",
    "Consumer.messages": "Stream.consume",
    "ConsumerInfo.config": "ConsumerInfo.name",
    "DeadLetters.only": "DeadLetters.requeue.seq",
    "Delivery.fail": "Job.nak.reason",
    "Delivery.reject": "Job.term.reason",
    "Draft.durable": "Client.publish_durable",
    "JobError.give_up": "errors.GiveUp",
    "JobError.retry_after": "errors.Retry",
    "JobInfo.due_ms": "JobInfo.due",
    "Lock.release": "Lock.close",
    "Locking.within": "Client.lock.timeout",
    "ObjectInfo.time_ms": "ObjectInfo.time",
    "Push.header": "options.PushOptions.headers",
    "Queue.consumer": "Queue.work",
    "Queue.messages": "Queue.work",
    "Queue.push_json": "Queue.push",
    "Queue.schedule_json": "Queue.schedule",
    "Reader.is_stale": "Feed.is_stale",
    "Replicas.at_least": "options.StreamOptions.replicas",
    "Runner.run_until": "Runner.stop",
    "ScheduleInfo.every_ms": "ScheduleInfo.every",
    "ScheduleInfo.next_ms": "ScheduleInfo.next",
    "Scheduling.header": "options.ScheduleOptions.headers",
    "StoredMessage.is_deletion": "StoredMessage.deleted",
    "Stream.consumer": "Stream.consume",
    "Stream.filter": "Stream.read.filter",
    "Stream.read_current": "Stream.read.follow",
    "StreamError.current_revision": "WrongRevision.current",
    "StreamInfo.config": "StreamInfo.name",
    "UnknownOutcome.retry": "Client.outcome",
}

NOT_NEEDED = {
    "Bucket.existing": "a handle asks nothing until it is used",
    "Objects.existing": "the same",
    "Reader.last_seq_at_start": "`follow=False` and `CaughtUp` mark the end",
    "Reader.into_stream": "a `Feed` is an iterator",
    "Watch.into_stream": "the same",
    "StreamConfig.log": "always 0",
    "StoredMessage.as_stored": "only the exports and imports of the command need the conditions of a past write",
    "Worker.end_reason": "iteration raises it",
    "Runner.on_end": "failures go to `logging`",
    "JobError.cause": "only for `on_end`",
    "JobError.is_lost": "the same",
    "JobError.is_timeout": "the same",
    "JobError.reason": "the same",
}


def rust_members() -> Iterator[str]:
    """Of the types that the SDK takes from the protocol, only the fields."""
    exports = " ".join(re.findall(r"pub use [^;]*", (SDK / "mod.rs").read_text()))
    public = {*re.findall(r"\w+", exports), "Client", "Draft", "Publisher"}

    for file in [*SDK.rglob("*.rs"), *(CRATES / "base/wire/src/stream").rglob("*.rs")]:
        is_sdk = SDK in file.parents
        for kind, body in BLOCK.findall(file.read_text()):
            if kind in public and (is_sdk or kind.endswith(("Info", "Config"))):
                for attributes, function, name in MEMBER.findall(body):
                    if "doc(hidden)" not in attributes and (is_sdk or not function):
                        yield f"{kind}.{name}"


def python_has(path: str) -> bool:
    *owners, name = path.split(".")
    owner = functools.reduce(lambda found, part: getattr(found, part, None), owners, sinew)
    if inspect.isfunction(owner):
        return name in inspect.signature(owner).parameters

    # The options are dicts, whose own methods do not count.
    is_options = owners[0] == "options"
    return name in getattr(owner, "__annotations__", {}) or (not is_options and hasattr(owner, name))


def places_of(member: str) -> list[str]:
    kind, name = member.split(".")
    return [RENAMED[member]] if member in RENAMED else [f"{home}.{name}" for home in HOMES.get(kind, [kind])]


def test_python_has_each_member_of_the_sdk() -> None:
    needed = sorted(set(rust_members()) - NOT_NEEDED.keys())
    assert [member for member in needed if not any(map(python_has, places_of(member)))] == []


def test_the_tables_name_only_what_the_sdk_has() -> None:
    assert (RENAMED.keys() | NOT_NEEDED.keys()) - set(rust_members()) == set()
