"""Sinew's own protocol in a plain WebSocket: the client is admitted like an HTTP client, and its id proves nothing."""

import asyncio
import contextlib
import hashlib
import os
import ssl
from collections.abc import AsyncIterator, Iterator
from struct import pack, unpack_from
from typing import Any

import aiohttp
import pytest

from hosts import bridged
from issuer_support import Pair, add_lines, openssl, whoami
from nodes import PATIENCE, Node, Nodes, sinew, wait_until
from realm_support import Login, start

SUBPROTOCOL = "sinew.client.1"
HELLO, WELCOME, GOODBYE, PING, PONG, SUBSCRIBE, SUBSCRIBED = range(7)
NODE_PROOF, CERTIFICATE, LOGIN_WANTED, LOGIN, LOGGED_IN = 33, 34, 40, 41, 42
PROTOCOL, REALM, DENIED, DRAINING = 1, 3, 7, 8
WANTS_PROOF, HAS_SECRET = 32, 32 | 1 << 28
ROLE_NODE, ROLE_CHANNEL = 1, 2
OTHER_HOST = "10.9.0.100"


def text(value: str) -> bytes:
    return pack("<Q", len(value.encode())) + value.encode()


def frame(kind: int, body: bytes) -> bytes:
    return pack("<IB", len(body), kind) + body


def control(message: int, body: bytes = b"") -> bytes:
    return frame(1, pack("<I", message) + body)


def hello(role: int = 0, realm: str = "", name: str = "page", features: int = 0) -> bytes:
    return control(HELLO, pack("<HI", 1, role) + text(realm) + pack("<Q", 7) + text(name) + pack("<Q", features))


class Refused(Exception):
    def __init__(self, goodbye: bytes) -> None:
        super().__init__(goodbye[12:].decode(errors="replace"))
        self.reason = unpack_from("<I", goodbye)[0]


class Page:
    def __init__(self, websocket: aiohttp.ClientWebSocketResponse) -> None:
        self.websocket = websocket
        self.input = b""
        self.messages = 0

    async def send(self, data: bytes) -> None:
        await self.websocket.send_bytes(data)

    async def read(self) -> tuple[int, bytes]:
        """The kind and body of the next frame. Answers pings, and raises a goodbye."""
        while len(self.input) < 5 or len(self.input) < 5 + unpack_from("<I", self.input)[0]:
            self.input += await self.websocket.receive_bytes(timeout=PATIENCE)
            self.messages += 1

        length, kind = unpack_from("<IB", self.input)
        body = self.input[5 : 5 + length]
        self.input = self.input[5 + length :]

        message = unpack_from("<I", body)[0] if kind == 1 else None
        if message == GOODBYE:
            raise Refused(body[4:])
        if message == PING:
            await self.send(control(PONG, body[4:]))
            return await self.read()
        return kind, body

    async def expect(self, message: int) -> bytes:
        kind, body = await self.read()
        assert (kind, unpack_from("<I", body)[0]) == (1, message)
        return body[4:]

    async def welcomed(self) -> bytes:
        """Returns the client's id."""
        peer = await self.expect(LOGGED_IN)
        await self.expect(WELCOME)
        return peer

    async def enter(self, token: str | None = None, secret: bytes | None = None) -> bytes:
        await self.send((secret or os.urandom(32)) + hello(features=HAS_SECRET if token else 0))
        if token:
            await self.expect(LOGIN_WANTED)
            await self.send(control(LOGIN, b"\0" + text(token)))
        return await self.welcomed()

    async def subscribe(self, pattern: str) -> None:
        await self.send(control(SUBSCRIBE, pack("<I", 1) + text(pattern) + pack("<BIIBQ", 0, 0, 0, 0, 1 << 22)))
        await self.expect(SUBSCRIBED)

    async def publish(self, topic: str, payload: bytes) -> None:
        entry = pack("<IHBB", len(payload), 0, 0, 0) + payload
        await self.send(frame(2, pack("<BBHIQIII", 0, 0, len(topic), 1, 0, 0, 0, len(entry)) + topic.encode() + entry))


@contextlib.asynccontextmanager
async def opened(url: str, **options: Any) -> AsyncIterator[Page]:
    async with aiohttp.ClientSession() as session, session.ws_connect(url, protocols=[SUBPROTOCOL], **options) as websocket:
        assert websocket.protocol == SUBPROTOCOL
        yield Page(websocket)


def row(node: Node) -> Any:
    """The page in the node's list of clients, once those of earlier connections have left it."""
    return wait_until(lambda: len(rows := [it for it in node.api("clients") if it["name"] == "page"]) == 1 and rows[0], "one page is listed")


async def admission(node: Node, token: str | None = None, url: str | None = None, **options: Any) -> str:
    """The name of the login or role, or the text of the refusal."""
    async with opened(url or node.url("http"), **options) as page:
        try:
            await page.enter(token)
        except Refused as refusal:
            return str(refusal)
        return str(row(node)["access_name"])


@pytest.fixture(scope="module")
def plain(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """A node without an access list."""
    with Nodes(tmp_path_factory.mktemp("plain")) as nodes:
        yield nodes.node("--set=realm=plant")


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with Nodes(tmp_path_factory.mktemp("secured")) as nodes:
        node = start(nodes, 4491)
        sinew(node.home, "role", "local", "--everything", "--yes")
        yield node


async def test_the_default_listener_serves_a_page_until_the_node_drains(nodes: Nodes) -> None:
    node = nodes.node()
    node.stop()
    node.command = [*node.command[:2], "--json", "--data-dir", node.directory]
    node.start()

    async with opened("ws://localhost:4700/any/path", origin="http://localhost:5173") as page:
        await page.enter()
        assert (row(node)["protocol"], row(node)["transport"]) == ("sinew", "ws")

        stopping = asyncio.create_task(asyncio.to_thread(node.stop))
        with pytest.raises(Refused) as goodbye:
            await page.read()
        assert goodbye.value.reason == DRAINING
        assert (await page.websocket.receive(PATIENCE)).type == aiohttp.WSMsgType.CLOSE
    await stopping


@pytest.mark.parametrize(("size", "messages"), [(15_000, 1), (20_000, 2), (200_000, 13)])
async def test_a_large_message_arrives_in_few_websocket_messages(plain: Node, name: str, size: int, messages: int) -> None:
    """Each has up to 16 KiB, so that a page on a slow link sees the bytes arrive."""
    payload = os.urandom(size)
    async with opened(plain.url("http")) as reader, opened(plain.url("http")) as writer:
        await reader.enter()
        await reader.subscribe(name)
        publisher = await writer.enter()

        before = reader.messages
        await writer.publish(name, payload)
        kind, body = await reader.read()
        assert (kind, body[40:72], body[-size:]) == (3, publisher, payload)
        assert reader.messages - before == messages


async def test_the_id_is_stable_and_cannot_be_chosen(plain: Node) -> None:
    async def id_of(secret: bytes) -> bytes:
        async with opened(plain.url("http")) as page:
            # WebSocket messages need not end where the secret or a frame ends.
            for byte in secret + hello(features=HAS_SECRET):
                await page.send(bytes([byte]))
            return await page.welcomed()

    secret = os.urandom(32)
    first = await id_of(secret)
    assert first == await id_of(secret) == hashlib.sha256(b"sinew.client.1\0" + secret).digest()
    assert await id_of(first) != first


async def test_a_named_realm_must_be_the_nodes_own(plain: Node) -> None:
    async with opened(plain.url("http")) as page:
        await page.send(os.urandom(32) + hello(realm="plant"))
        await page.welcomed()

    async with opened(plain.url("http")) as page:
        await page.send(os.urandom(32) + hello(realm="default"))
        with pytest.raises(Refused) as goodbye:
            await page.read()
        assert goodbye.value.reason == REALM


@pytest.mark.parametrize("headers", [{"Origin": "https://other.example"}, {"Host": "other.example"}, {"X-Forwarded-For": "192.0.2.7"}])
async def test_foreign_pages_and_proxied_clients_stay_out_of_an_unprotected_node(plain: Node, headers: dict[str, str]) -> None:
    with pytest.raises(aiohttp.WSServerHandshakeError) as failure:
        await admission(plain, headers=headers)
    assert failure.value.status == 403


async def test_a_client_that_sends_no_hello_is_closed(nodes: Nodes) -> None:
    node = nodes.node("--set=limits.handshake_timeout=1s")
    async with opened(node.url("http")) as silent, opened(node.url("http")) as slow, opened(node.url("http")) as wrong:
        await slow.send(os.urandom(32))
        await wrong.send(os.urandom(32) + control(PING, bytes(8)))

        for page, reason in (slow, 0), (wrong, PROTOCOL):
            with pytest.raises(Refused) as goodbye:
                await page.read()
            assert goodbye.value.reason == reason
        assert (await silent.websocket.receive(PATIENCE)).type in (aiohttp.WSMsgType.CLOSED, aiohttp.WSMsgType.ERROR)
    assert node.metric("sinew_handshakes_failed_total") == 3


@pytest.mark.parametrize(("role", "channel"), [(ROLE_NODE, ""), (ROLE_CHANNEL, "access"), (ROLE_CHANNEL, "uplink")])
async def test_only_a_client_may_say_hello(secured: Node, role: int, channel: str) -> None:
    async with opened(secured.url("http")) as page:
        await page.send(os.urandom(32) + hello(role, "plant", channel))
        with pytest.raises(Refused, match="only a client") as goodbye:
            await page.read()
        assert goodbye.value.reason == DENIED


async def test_the_id_is_no_key_for_the_access_list(secured: Node, name: str) -> None:
    secret = os.urandom(32)
    async with opened(secured.url("http")) as page:
        await page.enter(secret=secret)
        sinew(secured.home, "grant", name, "--peer", row(secured)["peer"], "--everything")

    async with opened(secured.url("http")) as page:
        await page.enter(secret=secret)
        assert row(secured)["access_name"] == "local"


async def test_a_certificate_of_the_realm_is_refused(secured: Node) -> None:
    async with opened(secured.url("http")) as page:
        await page.send(os.urandom(32) + hello(features=WANTS_PROOF))
        proof = await page.expect(NODE_PROOF)

        # The node's own certificate is well formed, and follows its proof.
        await page.send(control(CERTIFICATE, proof[8 + unpack_from("<Q", proof)[0] :]))
        with pytest.raises(Refused, match="a certificate is no login") as goodbye:
            await page.read()
        assert goodbye.value.reason == DENIED


async def test_a_client_behind_a_proxy_needs_a_login(secured: Node, name: str) -> None:
    proxied = {"X-Forwarded-For": "192.0.2.7"}
    assert await admission(secured) == "local"
    assert await admission(secured, headers=proxied) == "access: the login is missing or wrong"

    login = Login(secured, name, "--everything")
    assert await admission(secured, f"{login.token}x", headers=proxied) == "access: the login is missing or wrong"
    async with opened(secured.url("http"), headers=proxied) as page:
        await page.enter(login.token)
        assert (row(secured)["access_name"], row(secured)["remote"]) == (name, "192.0.2.7:0")


async def test_via_counts_the_client_as_sinew(secured: Node) -> None:
    secret = os.urandom(16).hex()
    lines = {"web": '["http", "nats", "mqtt"]', "sdk": '["sinew"]'}
    for login, via in lines.items():
        digest = hashlib.sha256(f"{login}{secret}".encode()).hexdigest()
        add_lines(secured, f'clients.{login} = {{ secret = "sha256:{digest}", publish = [">"], via = {via} }}')

    assert whoami(secured, f"web.web{secret}") == "web"
    assert "add it to via" in await admission(secured, f"web.web{secret}")

    assert "add it to via" in whoami(secured, f"sdk.sdk{secret}")
    assert await admission(secured, f"sdk.sdk{secret}") == "sdk"


async def test_quotas_and_revocation_apply(secured: Node, name: str) -> None:
    login = Login(secured, name, "--everything --quota connections=0")
    assert "quota connections" in await admission(secured, login.token)

    login.change("--everything")
    async with opened(secured.url("http")) as page:
        await page.enter(login.token)
        sinew(secured.home, "revoke", name, "--yes")
        with pytest.raises(Refused, match="revoked") as goodbye:
            await page.read()
        assert goodbye.value.reason == DENIED


async def test_a_secret_from_another_host_needs_tls(nodes: Nodes, certificate: Pair) -> None:
    with bridged():
        listeners = [f"--listen=http://{OTHER_HOST}:8080", f"--listen=https://{OTHER_HOST}:8443"]
        node = start(nodes, 4491, *listeners, f"--set=tls.certificate={certificate[0]}", f"--set=tls.key={certificate[1]}")
        token = Login(node, "anna", "--everything").token

        assert "plain = true" in await admission(node, token, f"ws://{OTHER_HOST}:8080")
        assert await admission(node, token, f"wss://{OTHER_HOST}:8443", ssl=False) == "anna"


async def test_a_tls_certificate_is_the_login_where_the_listener_says_so(nodes: Nodes, certificate: Pair) -> None:
    settings = [f"certificate={certificate[0]}", f"key={certificate[1]}", f"client_ca={certificate[0]}", "login=common_name"]
    node = start(nodes, 4492, "--listen=https://127.0.0.1:0", *(f"--set=tls.{setting}" for setting in settings))
    token = Login(node, "anna", "--everything").token
    add_lines(node, 'issuers.devices = { tls = true, role = "anna" }')

    identity = node.home / "hall.pem", node.home / "hall.key"
    request = "req -x509 -newkey ed25519 -nodes -addext basicConstraints=CA:FALSE -subj /CN=hall".split()
    openssl(*request, "-CA", certificate[0], "-CAkey", certificate[1], "-out", identity[0], "-keyout", identity[1])

    tls = ssl.create_default_context(cafile=certificate[0])
    tls.load_cert_chain(*identity)
    assert await admission(node, None, node.url("https"), ssl=tls) == "hall"
    assert await admission(node, token, node.url("https"), ssl=tls) == "hall"
