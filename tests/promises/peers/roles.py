"""The hosts, and what runs on each."""

from typing import Literal, NamedTuple

from .records import Realm, Way

# A home router keeps one port for all destinations, so holes can be punched. A symmetric NAT forces a detour.
Nat = Literal["none", "home", "symmetric"]


class Role(NamedTuple):
    name: str
    nat: Nat = "none"
    # The time that a packet takes between this host and the middle of the network.
    delay_secs: float = 0
    is_daemon: bool = False
    # The options of `program.py` that say what a long-lived program does besides serving.
    duties: tuple[str, ...] = ()
    realm: Realm = "fleet"
    # Without a data directory, each node on the host has a new identity.
    has_data_dir: bool = True
    way: Way = "invite"
    # The role whose host it shares, with the network and the home directory.
    beside: str = ""
    # The hosts on the LAN hear each other's multicast. They have no NAT and no delay.
    is_on_lan: bool = False
    # The name of the device's own invite. All other roles share the secret from `sinew realm new`.
    device: str = ""
    # The rate at which it can send, for tc. Empty for no limit.
    uplink: str = ""

    @property
    def host(self) -> str:
        return self.beside or self.name

    @property
    def topic(self) -> str:
        """Each role has its own, so that a gap notice about one role does not excuse the losses of another."""
        return f"news.{self.name}"


# The only node that the invites name. It provides no service, or every lookup would rightly be incomplete for 15 minutes after its end.
FIRST = Role("first.1", is_daemon=True)
# It has the realm key, and no node.
OPERATOR = Role("operator.1", is_on_lan=True)

# The relay.
HUB = Role("hub.1", is_daemon=True)
LAPTOP = Role("laptop.1", "home", 0.015, duties=("publish", "subscribe"), way="relay")
# These two admit new nodes, although their client listeners have random ports.
SHARED_HOST = Role("robot.5")
BOOTSTRAP = Role("robot.6", has_data_dir=False)

# It keeps the pool of workers busy.
SERVER = Role("server.1", is_daemon=True, duties=("publish", "ask"))
GATEWAY = Role("gateway.1", "home", 0.015, is_daemon=True, duties=("subscribe",), way="relay")
# With `--old`, these run the last release.
OLD = [HUB, GATEWAY]
# Its frames need 8 Mbit/s.
CAMERA = Role("camera.1", delay_secs=0.02, uplink="5mbit")
VIEWER = Role("viewer.1", has_data_dir=False)

# The two programs of the device that is revoked.
TABLET = [
    Role("tablet.1", "home", 0.015, duties=("subscribe", "ask"), way="relay", device="tablet"),
    Role("tablet.2", duties=("publish",), has_data_dir=False, way="relay", beside="tablet.1", device="tablet"),
]
# It starts after the revocation, with the tablet's invite but without the tablet's saved list. Only the members can keep it out.
CLONE = Role("clone.1", duties=("publish", "subscribe", "ask"), has_data_dir=False, way="relay", is_on_lan=True, device="tablet")

# They start while the first host is on. Up to 16 nodes form a full mesh. Most only serve, so that they are not connected to each other.
RESIDENTS = [
    HUB,
    LAPTOP,
    SERVER,
    GATEWAY,
    Role("robot.1", duties=("subscribe",)),
    Role("robot.2", "home", 0.015, duties=("publish", "ask")),
    Role("robot.3", "home", 0.04, duties=("subscribe", "ask")),
    Role("robot.4", "symmetric", 0.015, duties=("ask",)),
    SHARED_HOST,
    BOOTSTRAP,
    Role("robot.7", is_on_lan=True),
    Role("robot.8", is_on_lan=True, has_data_dir=False),
    *(Role(f"robot.{number}", has_data_dir=number % 2 == 1) for number in range(9, 16)),
    Role("robot.16", "home", 0.015),
    CAMERA,
    VIEWER,
    *TABLET,
]

# The hosts of the scripts. Each has only one way to find the realm.
VISITORS = [
    Role("shell.1", has_data_dir=False, way="host", beside=SHARED_HOST.name),
    Role("till.1", has_data_dir=False, way="mdns", is_on_lan=True, device="till"),
    Role("cron.1", "home", 0.15, way="bootstrap"),
    Role("kiosk.1", "symmetric", 0.015, has_data_dir=False, way="relay"),
]


def new_device(number: int) -> Role:
    """The devices take turns at the scripts' ways to join. After the first turn, every third device gets an invite of its own."""
    like = VISITORS[number % len(VISITORS)]
    return like._replace(
        name=f"sensor.{number}",
        delay_secs=min(like.delay_secs, 0.015),
        duties=("greet",),
        has_data_dir=number % 3 == 0,
        device=f"sensor-{number}" if number % 3 == 2 and number > len(VISITORS) else "",
    )


# They join after the first host is off, and stay. These are enough for ten minutes.
NEW_DEVICES = [new_device(number) for number in range(1, 17)]

DESK = Role("desk.1", duties=("subscribe",), realm="desk", has_data_dir=False)

ROLES = [FIRST, OPERATOR, *RESIDENTS, CLONE, *VISITORS, *NEW_DEVICES, DESK]


def topics_of(realm: Realm) -> list[str]:
    publishers = [*(role for role in ROLES if {"publish", "greet"} & set(role.duties)), *VISITORS, DESK]
    return [role.topic for role in publishers if role.realm == realm]
