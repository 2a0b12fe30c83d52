"""The monitoring port of a node in a cluster. The suites poll it to learn that the cluster has formed."""

import json
import threading
import urllib.request
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, HTTPServer


def serve(port: int, ready: dict, routes: int, peers: Callable[[], list[str]], prepare: Callable[[], None]) -> int:
    """Passes requests on to the node's admin server, except /jsz, which Sinew lacks. Returns the port."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            if self.path == "/jsz":
                # nats.js waits until all servers name the same leader. A mesh has none, so a complete one gives its first name.
                names = {ready["name"], *peers()}
                body = json.dumps({"meta_cluster": {"leader": min(names) if len(names) > routes else ""}}).encode()
            else:
                with urllib.request.urlopen(ready["admin"] + self.path) as response:
                    body = response.read()
            self.send_response(200)
            self.end_headers()
            self.wfile.write(body)

    server = HTTPServer(("127.0.0.1", port), Handler)
    # Requests wait meanwhile. If they were refused, nats-py would begin its test after 10 s, ready or not.
    prepare()
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port
