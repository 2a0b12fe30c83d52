"""The command line."""

import argparse
import os
import pathlib
import random
from collections.abc import Callable

from suite.report import program

from . import parts
from .fleet.events import EVENTS as FLEET_EVENTS
from .fleet.outages import OUTAGES
from .peers.events import EVENTS as PEER_EVENTS
from .setups import WORDS, Setup

ABOUT = "Checks Sinew's promises on real nodes under faults. Exits with 1 if one is broken. Needs root."


def some_of(known: list[str]) -> Callable[[str], list[str]]:
    def names(text: str) -> list[str]:
        if unknown := set(text.split(",")) - set(known):
            raise argparse.ArgumentTypeError(f"{min(unknown)!r} is none of {', '.join(known)}")
        return text.split(",")

    return names


def is_possible(name: str, options: argparse.Namespace) -> bool:
    event = parts.load(options.folder, name)
    if getattr(event, "NEEDS_LOGINS", False) and not options.setup.logins:
        return False
    return options.nodes >= getattr(event, "LEAST_NODES", 1)


def parse() -> argparse.Namespace:
    events = parts.names("events")
    clients = parts.names("clients")
    days = parts.names("days")
    choices = ", ".join(map(" or ".join, WORDS))

    parser = argparse.ArgumentParser(description=ABOUT)
    parser.add_argument("--sinew", type=program, required=True, metavar="BINARY", help="the binary to check")
    parser.add_argument("--extension", type=pathlib.Path, metavar="LIBRARY", help="cargo's libsinew_python.so (default: the installed package)")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="picks the set-up, the events and their victims (default: a new one)")
    parser.add_argument("--setup", type=some_of([word for pair in WORDS for word in pair]), default=[], help=f"overrides the seed's choices of {choices}")
    parser.add_argument("--seconds", type=float, default=180, help="no further event begins after this time (default 180)")
    parser.add_argument("--events", type=some_of([*events, *days, *FLEET_EVENTS, *OUTAGES, *PEER_EVENTS]), help=f"only these, each at least once; comma separated, of {', '.join(events)}")
    parser.add_argument("--every-event", action="store_true", help="go on after --seconds until each possible event has happened")
    parser.add_argument("--ordinary", action="store_true", help=f"no faults, and nothing may fail, with the events {', '.join(days)}")
    parser.add_argument("--tokens", type=int, metavar="SECS", help="with --ordinary: the SDK's clients log in with tokens that last this long")
    parser.add_argument("--fleet", action="store_true", help=f"check a leaf and its hub instead, with the events {', '.join([*FLEET_EVENTS, *OUTAGES])}")
    parser.add_argument("--field", "--peers", action="store_true", help=f"check a secured realm of 24 and more daemons, embedded nodes and scripts instead, with the events {', '.join(PEER_EVENTS)}")
    parser.add_argument("--clients", type=some_of(clients), default=clients, help=f"only these; comma separated, of {', '.join(clients)}")
    parser.add_argument("--nodes", type=int, choices=[1, 3, 5], default=3, help="each has a replica; with --fleet, those of the hub (default 3)")
    parser.add_argument("--old", type=program, metavar="BINARY", help="the first nodes run this binary of the last release; with --field, the hub and the gateway do")
    parser.add_argument("--old-nodes", type=int, default=1, metavar="N", help="how many do (default 1)")
    parser.add_argument("--rate", type=float, default=1, help="messages per second of each publisher (default 1)")
    parser.add_argument("--transport", choices=["quic", "tls"], default="quic", help="of the SDK and the command (default quic)")
    parser.add_argument("--keep", action="store_true", help="keep the logs, files and history of a run that passes, too")
    options = parser.parse_args()

    options.setup = Setup.pick(options.seed, options.setup + ["logins"] * bool(options.tokens))
    options.folder = "days" if options.ordinary else "events"

    of_fleet = [*FLEET_EVENTS, *(OUTAGES if options.nodes > 1 else [])]
    possible = of_fleet if options.fleet else [name for name in parts.names(options.folder) if is_possible(name, options)]
    if options.field:
        possible = list(PEER_EVENTS)

    if impossible := set(options.events or []) - set(possible):
        parser.error(f"the event {min(impossible)} needs more nodes, logins, or another choice of --fleet, --field and --ordinary")
    if options.ordinary and (options.fleet or options.old or options.nodes != 3):
        parser.error("--ordinary needs three new nodes")
    if options.tokens is not None and (options.tokens < 4 or not options.ordinary):
        parser.error("--tokens needs --ordinary, and at least 4 seconds")
    if options.fleet and options.old:
        parser.error("--fleet needs new nodes at both ends")
    if options.field and (options.fleet or options.ordinary):
        parser.error("--field cannot be combined with --fleet or --ordinary")
    if options.rate <= 0:
        parser.error("--rate must be above 0")
    if options.extension and not options.extension.is_file():
        parser.error(f"{options.extension} is not a file")
    if os.geteuid() != 0:
        parser.error("needs root: it makes network namespaces and mounts disks")

    options.least_events = len(options.events or (possible if options.every_event else []))
    options.events = options.events or possible
    return options
