"""An identity provider, and ways to log in with its tokens."""

import base64
import json
import socket
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from nacl.signing import SigningKey

from nodes import PATIENCE, Node, sinew

Pair = tuple[Path, Path]
NOT_AUTHORIZED = 135


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def openssl(*arguments: object, data: bytes = b"") -> bytes:
    return subprocess.run(["openssl", *map(str, arguments)], input=data, check=True, capture_output=True).stdout


class Provider(ThreadingHTTPServer):
    """Publishes its keys over HTTPS, and signs with the first."""

    def __init__(self, certificate: Pair) -> None:
        super().__init__(("127.0.0.1", 0), KeyHandler)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(*certificate)
        self.socket = tls.wrap_socket(self.socket, server_side=True)

        self.url = f"https://localhost:{self.server_port}"
        self.keys = [SigningKey.generate()]
        self.other_keys: list[dict[str, str]] = []
        self.is_down = False

    def token(self, sub: str, header: Any = None, sign: Callable[[bytes], bytes] | None = None, **changes: Any) -> str:
        claims = {"iss": self.url, "aud": "app", "sub": sub, "exp": time.time() + 600} | changes
        text = ".".join(encoded(json.dumps(part).encode()) for part in (header or {"alg": "EdDSA"}, claims))
        signature = sign(text.encode()) if sign else self.keys[0].sign(text.encode()).signature
        return f"{text}.{encoded(signature)}"


class KeyHandler(BaseHTTPRequestHandler):
    server: Provider

    def do_GET(self) -> None:
        keys = [{"kty": "OKP", "crv": "Ed25519", "x": encoded(bytes(key.verify_key))} for key in self.server.keys]
        documents = {
            "/.well-known/openid-configuration": {"issuer": self.server.url, "jwks_uri": f"{self.server.url}/keys"},
            "/keys": {"keys": [{"kty": "oct", "k": encoded(b"shared")}, *keys]},
            "/other": {"keys": self.server.other_keys},
        }
        body = json.dumps(documents[self.path]).encode()

        self.send_response(503 if self.server.is_down else 200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: Any, **__: Any) -> None:
        pass


def add_lines(node: Node, *lines: str) -> None:
    (node.home / "list").write_bytes(sinew(node.home, "acl").stdout + "\n".join(lines).encode())
    sinew(node.home, "acl", "apply", node.home / "list", "--yes")


def get(node: Node, path: str, token: str, tls: ssl.SSLContext | None = None) -> Any:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))
    request = urllib.request.Request(node.url("https" if tls else "http") + path, headers={"Authorization": f"Bearer {token}"})
    return opener.open(request, timeout=PATIENCE)


def whoami(node: Node, token: str, tls: ssl.SSLContext | None = None) -> str:
    """The login, or the status and text of the refusal."""
    try:
        return str(json.load(get(node, "/whoami", token, tls))["name"])
    except urllib.error.HTTPError as error:
        return f"{error.code} {error.read().decode()}"


def nats_admits(node: Node, tls: ssl.SSLContext | None = None, **login: str) -> bool:
    with socket.create_connection(("127.0.0.1", node.port("nats+tls" if tls else "nats")), PATIENCE) as plain:
        plain.makefile().readline()
        with tls.wrap_socket(plain, server_hostname="localhost") if tls else plain as stream:
            stream.sendall(f"CONNECT {json.dumps({'verbose': False, **login})}\r\nPING\r\n".encode())
            return stream.makefile().readline() == "PONG\n"


def pin(node: Node) -> str:
    return str(sinew(node.home, "realm", "pin").stdout.decode().strip())
