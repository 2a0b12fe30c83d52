"""What is compared of two JetStream servers: everything, except for what the manual's "What differs" allows."""

import json
from typing import Any

from nodes import HERE

from .jetstream_client import Message

MANUAL = (HERE / "../../docs/moving/jetstream.md").read_text().split("## What differs")[1]


def allowed(row: str) -> bool:
    """Whether the manual has a row that starts so. Without it, the test compares what the row is about."""
    return f"\n| {row}" in MANUAL


FIELDS = {
    "times": ["ts", "time", "created", "first_ts", "last_ts", "last_active", "Nats-Time-Stamp"],
    "`bytes`, `max_bytes`": ["bytes", "Nats-Pending-Bytes"],
    "`description`, `metadata`": ["metadata"],
    "`cluster`": ["cluster"],
    "`num_waiting`": ["num_waiting"],
}
IGNORED = {name for row, names in FIELDS.items() if allowed(row) for name in names}


def fields_of(value: Any) -> Any:
    """To clients, a zero is the same as an absent field."""
    if not isinstance(value, dict):
        return value
    return {key: kept for key, inner in value.items() if key not in IGNORED and (kept := fields_of(inner))}


def message_of(message: Message, is_counted: bool = True) -> Any:
    view = {"status": message.status, "headers": fields_of(message.headers), "data": (message.data.rstrip(), len(message.data))}
    if message.reply:
        view |= {"subject": message.subject} | {name: message.number(name) for name in ("deliveries", "seq", "delivery")}
        view["pending"] = is_counted and message.number("pending")
    return view


def answer_of(message: Message) -> Any:
    if not message.data.startswith(b"{"):
        return message_of(message)

    # The state may still be changing. It is compared when it has settled.
    answer = fields_of(json.loads(message.data))
    if "error" in answer and allowed("errors"):
        error = answer["error"]
        answer["error"] = (500, 10057) if error["err_code"] == 10043 else (error["code"], error["err_code"])
    return {"config": answer["config"]} if "config" in answer else answer


def stream_of(state: Any) -> Any:
    # Without a message so far, nats-server lists the number 0 as deleted, or starts at 1 after a purge.
    if state["last_seq"] == 0:
        state |= {"deleted": [], "num_deleted": 0, "first_seq": 0}

    numbers = range(max(1, state["first_seq"]), state["last_seq"] + 1)
    stored = [seq for seq in numbers if seq not in state.get("deleted", [])]
    return {"first_seq": 0, "last_seq": 0, "stored": stored} | fields_of(state)


def consumer_of(info: Any, unfinished: list[int], has_given_up: bool) -> Any:
    view = fields_of(info)
    if allowed("`delivered`, `ack_floor`"):
        for mark in ("delivered", "ack_floor"):
            view[mark] = [seq for seq in unfinished if seq <= info[mark]["stream_seq"]]
        if has_given_up:
            view.pop("num_redelivered", None)
    return view


def differences(theirs: Any, ours: Any, path: str = "") -> list[str]:
    if isinstance(theirs, dict) and isinstance(ours, dict):
        return [line for key in theirs | ours for line in differences(theirs.get(key), ours.get(key), f"{path}/{key}")]
    if isinstance(theirs, list) and isinstance(ours, list) and len(theirs) == len(ours):
        return differences(dict(enumerate(theirs)), dict(enumerate(ours)), path)
    return [] if theirs == ours else [f"{path}: nats-server {theirs}, Sinew {ours}"]
