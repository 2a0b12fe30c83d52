"""What the HTTP clients share."""

import base64
import contextlib
import http.client

from ..rig.host import PATIENCE_SECS, PORTS, Host
from . import Client

TRANSIENT = (OSError, http.client.HTTPException)


def connect(client: Client) -> contextlib.closing[http.client.HTTPConnection]:
    connection = http.client.HTTPConnection(client.ip, PORTS["http"], timeout=PATIENCE_SECS)
    connection.connect()
    return contextlib.closing(connection)


def login(client: Client) -> dict[str, str]:
    known = client.cluster.login
    return {"Authorization": "Basic " + base64.b64encode(f"{known.user}:{known.password}".encode()).decode()} if known.user else {}


def ask(client: Client, connection: http.client.HTTPConnection, method: str, path: str, body: str | None) -> bool:
    connection.request(method, path, body, login(client))
    response = connection.getresponse()
    text = response.read().decode()
    if response.status != 200:
        client.note(f"{response.status} {text}", "read" if method == "GET" else "write")

    return response.status == 200


def get(client: Client, host: Host, path: str) -> str:
    """Empty unless that node answers with 200."""
    connection = http.client.HTTPConnection(host.ip, PORTS["http"], timeout=PATIENCE_SECS)
    with contextlib.suppress(*TRANSIENT), contextlib.closing(connection):
        connection.request("GET", path, headers=login(client))
        response = connection.getresponse()
        if response.status == 200:
            return response.read().decode()

    return ""
