"""Messaging without a broker: publish and subscribe, calls, durable queues, and a node inside your program.

`connect` and `embedded` give a client for asyncio. `sinew.blocking` has the same functions for other code.
"""

import os as _os
import typing as _typing

from . import _lazy, _native
from ._client import Client, connect, embedded
from ._codec import Json
from ._feeds import Demand, Feed, Subscription
from ._message import Message
from ._node import Node
from ._open_call import OpenCall
from ._services import Announcement, Serving
from ._views import PresenceView, RetainedView, View
from .errors import (
    AppError,
    Conflict,
    ConnectError,
    Denied,
    Duplicate,
    Ended,
    Error,
    Forked,
    GiveUp,
    InvalidArgument,
    JobLost,
    LockLost,
    NoProvider,
    NotFound,
    Overloaded,
    ProviderLost,
    Retry,
    TimedOut,
    UnknownOutcome,
    WrongRevision,
)

if _typing.TYPE_CHECKING:
    from . import blocking
    from ._attempt import Attempt
    from ._lock import Lock
    from ._objects import Objects
    from ._procedures import Procedure, StreamProcedure
    from ._request import Request
    from ._runner import Runner
    from ._streams import Bucket, DeadLetters, Job, Queue, Receipt, Stream
    from ._transaction import Transaction
    from .options import Attention, Cache
    from .records import (
        Answer,
        AnsweredBy,
        CaughtUp,
        Closed,
        Connection,
        ConnectionEvent,
        ConsumerInfo,
        Description,
        Entry,
        Event,
        Found,
        Instance,
        Instances,
        JobInfo,
        Lagged,
        LookupReport,
        Match,
        ObjectInfo,
        Presence,
        Reply,
        Report,
        Resumed,
        Resync,
        ScheduleInfo,
        Service,
        ServiceChange,
        Services,
        ServicesReport,
        Settled,
        Stale,
        Stored,
        StoredMessage,
        StreamInfo,
        TopicInfo,
        ViewChange,
    )

__version__ = _native.VERSION
__all__ = [
    "Announcement", "Answer", "AppError", "Attempt", "Attention", "Bucket", "Cache", "CaughtUp", "Client", "Closed",
    "Conflict", "ConnectError", "Connection", "ConnectionEvent", "ConsumerInfo", "DeadLetters", "Demand", "Denied",
    "Duplicate", "Ended", "Entry", "Error", "Event", "Feed", "Forked", "Found", "GiveUp", "Instance", "Instances",
    "InvalidArgument",
    "Job", "JobInfo", "JobLost", "Json", "Lagged", "Lock", "LockLost", "LookupReport", "Match", "Message", "NoProvider",
    "Node", "NotFound", "ObjectInfo", "Objects", "Overloaded", "Presence", "PresenceView", "Queue", "Receipt", "Reply",
    "Report", "Request", "Resumed", "Resync", "RetainedView", "Retry", "Runner", "ScheduleInfo", "Service",
    "ServiceChange", "ServicesReport", "Serving", "Settled", "Stale", "Stored", "StoredMessage", "Stream", "StreamInfo",
    "Subscription", "TimedOut", "TopicInfo", "Transaction", "UnknownOutcome", "View", "ViewChange", "WrongRevision",
    "blocking", "connect", "embedded",
    "AnsweredBy", "Description", "OpenCall", "Procedure", "ProviderLost", "Services", "StreamProcedure",
]  # fmt: skip

if not _typing.TYPE_CHECKING:
    # These are imported at their first use. Any other public name that is not imported above is a record.
    _HOMES = {
        "Lock": "_lock",
        "Objects": "_objects",
        "Procedure": "_procedures",
        "StreamProcedure": "_procedures",
        "Request": "_request",
        "Attempt": "_attempt",
        "Runner": "_runner",
        "Bucket": "_streams",
        "DeadLetters": "_streams",
        "Job": "_streams",
        "Queue": "_streams",
        "Receipt": "_streams",
        "Stream": "_streams",
        "Transaction": "_transaction",
        "Attention": "options",
        "Cache": "options",
        "blocking": "blocking",
        "options": "options",
        "records": "records",
    }
    _HOMES |= dict.fromkeys({*__all__} - {*globals(), *_HOMES}, "records")
    __getattr__, __dir__ = _lazy.exports(__name__, _HOMES)

if _os.geteuid() == 0:
    from . import _privileges

    _privileges.prepare()
