"""A node inside this process."""

from __future__ import annotations

import contextlib
import itertools
import os
import re
import stat
import time
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any

from . import _native, _session, _sigterm
from ._arguments import as_list
from ._lazy import Module
from ._log import log
from ._waiting import Style
from .errors import Error, InvalidArgument

if TYPE_CHECKING:
    import datetime
    import ipaddress
    import socket

    from . import options as _options
else:
    datetime = Module("datetime")
    ipaddress = Module("ipaddress")
    socket = Module("socket")
    _options = Module(".options")

# What `NodeOptions` adds to `ClientOptions`.
OWN_OPTIONS = frozenset({
    "bootstrap", "config", "data_dir", "invite", "listen", "mesh", "node_name", "open", "realm", "settings",
    "wait_for_peers",
})  # fmt: skip
_MESH_PORT = 4500
_POLL_SECONDS = 0.01
# A longer wait for peers is logged, because the program would otherwise seem to hang.
_SILENT_SECONDS = 10.0
_numbers = itertools.count(1)

Setting = tuple[str, str, list[str]]


class Node:
    """The node of `sinew.embedded`. It stops when that client is closed."""

    id: str
    name: str
    realm: str
    url: str
    """Where other clients of this process connect."""
    addresses: list[str]
    """Where clients connect, with the real ports. Includes the listeners for NATS, MQTT and HTTP."""
    mesh_addresses: list[str]
    """For the `bootstrap` of other nodes. Empty if the node is alone."""
    admin: str | None
    """The dashboard's address, if the setting "admin" is given."""

    def __init__(self, native: _native.Node, url: str) -> None:
        self._node, self.url = native, url
        self.id, self.name, self.realm, self.admin, clients, self.mesh_addresses, others = native.describe()
        self.addresses = clients + others
        directory = native.data_dir()
        self._lock = None if directory is None else os.stat(os.path.join(directory, "lock"))
        self._discarded = self._stranded = 0
        self._pid = os.getpid()
        _session.nodes.add(self)

    def __repr__(self) -> str:
        return f"<sinew.Node {self.name} at {self.url}>"

    @property
    def peers(self) -> list[str]:
        """The ids of the other nodes that are up."""
        return self._node.peers()

    async def _stop(self, style: Style) -> None:
        discarded, stranded = await style.run(self._node.shutdown())
        self._discarded += discarded
        self._stranded += stranded
        _session.nodes.discard(self)

    def _take_stranded(self) -> int:
        """The program is told once."""
        stranded, self._stranded = self._stranded, 0
        return stranded

    def _close_inherited(self) -> None:
        """In a forked child, which would otherwise keep the data directory and the ports after the parent's end."""
        listeners = " ".join([*self.addresses, *self.mesh_addresses, self.admin or ""])
        ports = {int(port) for port in re.findall(r"(?::|/udp/|/tcp/)(\d+)(?=[/ ]|$)", listeners)}
        for descriptor in map(int, os.listdir("/dev/fd")):
            with contextlib.suppress(OSError):
                found = os.fstat(descriptor)
                is_lock = self._lock is not None and os.path.samestat(found, self._lock)
                if is_lock or (stat.S_ISSOCK(found.st_mode) and self._is_own(descriptor, ports)):
                    os.close(descriptor)

    def _is_own(self, descriptor: int, ports: set[int]) -> bool:
        with socket.socket(fileno=os.dup(descriptor)) as copy:
            address = copy.getsockname()
            if copy.family in (socket.AF_INET, socket.AF_INET6):
                return address[1] in ports
            is_admin_socket = re.search(rf"/sinew-mesh-\d+/{self._pid}-\w+\.admin$", str(address)) is not None
            return is_admin_socket or f"unix://{address}" in self.addresses


def _split(address: str) -> tuple[str, int]:
    """Reads "host", "host:port", "[::1]:port" or an IPv6 address."""
    if match := re.fullmatch(r"(?:\[(.+)\]|([^:/\s]+))(?::(\d+))?", address.strip()):
        return match[1] or match[2], int(match[3] or _MESH_PORT)
    if _ip(address):
        return address, _MESH_PORT
    raise InvalidArgument(
        f'{address!r} is not "host" or "host:port", where the port is that of the mesh ({_MESH_PORT})'
    )


def _ip(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address("127.0.0.1" if host == "localhost" else host)
    except ValueError:
        return None


def _multiaddresses(host: str, port: int) -> list[str]:
    head = f"/ip{ip.version}/{ip}" if (ip := _ip(host)) else f"/dns/{host}"
    return [f"{head}/udp/{port}/quic-v1", f"{head}/tcp/{port}"]


def _is_loopback(multiaddress: str) -> bool:
    ip = _ip([*multiaddress.split("/"), "", ""][2])
    return ip is not None and ip.is_loopback


def _all_interfaces() -> list[str]:
    """Where IPv6 is only switched off, "::" can still be bound, but not "::1"."""
    try:
        with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as probe:
            probe.bind(("::1", 0))
    except OSError:
        return ["0.0.0.0"]
    return ["0.0.0.0", "::"]


def _invite(invite: _options.Path | bytes) -> str:
    # The exception of a codec would hold the secret.
    is_utf16 = isinstance(invite, bytes) and invite.startswith((b"\xff\xfe", b"\xfe\xff"))
    text = os.fsencode(invite).decode("utf-16", "replace") if is_utf16 else os.fsdecode(invite)
    text = text.encode(errors="replace").decode()

    # A variable that is not set must not start a node without access control.
    if not text.strip():
        raise InvalidArgument("invite is empty: pass the path of the join file, or its text")
    return text


def _text(value: object) -> str:
    if not isinstance(value, str | int | os.PathLike) and isinstance(value, datetime.timedelta):
        return f"{round(value.total_seconds() * 1000)}ms"
    return str(value).lower() if isinstance(value, bool) else str(value)


def _flattened(settings: Mapping[str, Any], prefix: str = "") -> Iterator[Setting]:
    for key, value in settings.items():
        if isinstance(value, Mapping):
            yield from _flattened(value, f"{prefix}{key}.")
        elif value is not None:
            yield (
                prefix + key,
                "settings",
                [_text(item) for item in (value if isinstance(value, list | tuple) else [value])],
            )


def _given(options: _options.NodeOptions) -> list[Setting]:
    given: dict[str, Any] = dict(options)
    keys = {"data_dir": "data_dir", "realm": "realm", "open": "open", "node_name": "name"}
    settings = [(key, option, [_text(given[option])]) for option, key in keys.items() if given.get(option) is not None]
    if listen := as_list(options.get("listen")):
        settings.append(("listen", "listen", listen))
    if (invite := options.get("invite")) is not None:
        settings.append(("invite", "invite", [_invite(invite)]))
    return settings + list(_flattened(options.get("settings") or {}))


def _mesh_attempts(options: _options.NodeOptions) -> list[tuple[list[Setting], list[Setting]]]:
    """Defaults and settings for joining a mesh: with the usual port, and then with any port."""
    mesh, bootstrap = options.get("mesh"), []
    for node in as_list(options.get("bootstrap")):
        bootstrap += [node] if node.startswith("/") else _multiaddresses(*_split(node))

    has_joined, is_open, has_listeners, configured = _native.merged_settings(options.get("config"), _given(options))
    joins_other_hosts = not has_listeners and not all(map(_is_loopback, configured))
    # Without `open` or an invite the node refuses to listen on all interfaces, and says what to do.
    is_public = options.get("open") or has_joined or not all(map(_is_loopback, bootstrap))

    if not mesh and not bootstrap and not (has_joined and joins_other_hosts):
        return [([], [])]

    # On loopback it would never meet the other hosts, and an upgrade must not open it to the network.
    if is_open and not is_public and not has_listeners and not isinstance(mesh, str):
        raise InvalidArgument(
            "`open` is only in the settings: pass open=True to admit other hosts, or remove it to stay on this host"
        )

    host, port = _split(mesh) if isinstance(mesh, str) else ("127.0.0.1", _MESH_PORT)
    hosts = _all_interfaces() if is_public and not isinstance(mesh, str) else [host]
    # Messages between nodes go through their client listeners.
    links = [f"{scheme}://{f'[{host}]' if ':' in host else host}:0" for host in hosts for scheme in ("quic", "tls")]

    def attempt(own_port: int) -> tuple[list[Setting], list[Setting]]:
        defaults = [("listen", "mesh", links), ("mesh.meet", "mesh", [_text(bool(mesh))])]
        joined = [("mesh.bootstrap", "bootstrap", bootstrap)] if bootstrap else []
        listeners = [address for host in hosts for address in _multiaddresses(host, own_port)]
        return defaults, [("mesh.listen", "mesh", listeners), *joined]

    # A node that meets the others on this host finds a free port by itself.
    return [attempt(port)] if mesh else [attempt(port), attempt(0)]


async def start(style: Style, options: _options.NodeOptions) -> Node:
    *earlier, last = _mesh_attempts(options)
    for attempt in earlier:
        try:
            return await _start(style, options, *attempt)
        except Error as error:
            if not getattr(error, "_is_mesh_port", False):
                raise

    return await _start(style, options, *last)


async def _start(style: Style, options: _options.NodeOptions, defaults: list[Setting], mesh: list[Setting]) -> Node:
    name = f"python-{os.getpid()}-{next(_numbers)}"
    starting = _native.start_node(name, defaults, options.get("config"), mesh + _given(options))
    node = Node(await style.run(starting), f"memory://{name}")
    try:
        _sigterm.deliver_first()
    except OSError:
        # It has got no thread. The node must not keep its ports and its directory from the next attempt.
        await node._stop(style)
        raise
    return node


async def wait_for_peers(node: Node, style: Style, count: int) -> None:
    silent_until = time.monotonic() + _SILENT_SECONDS
    while len(node.peers) < count and time.monotonic() < silent_until:
        await style.sleep(_POLL_SECONDS)

    if (found := len(node.peers)) < count:
        log.warning("still waiting for other nodes: %d of %d are up (wait_for_peers)", found, count)

    while len(node.peers) < count:
        await style.sleep(_POLL_SECONDS)
