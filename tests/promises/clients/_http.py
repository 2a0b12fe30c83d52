"""What the HTTP clients share."""

import contextlib
import http.client

from ..rig.host import PATIENCE_SECS
from . import Client

TRANSIENT = (OSError, http.client.HTTPException)


def connect(client: Client) -> contextlib.closing[http.client.HTTPConnection]:
    connection = http.client.HTTPConnection(client.host.address("http"), timeout=PATIENCE_SECS)
    connection.connect()
    return contextlib.closing(connection)


def post(client: Client, connection: http.client.HTTPConnection, path: str, body: str) -> bool:
    connection.request("POST", path, body)
    response = connection.getresponse()
    text = response.read().decode()
    if response.status != 200:
        client.note(f"{response.status} {text}")

    return response.status == 200
