"""A realm with an access list, to measure what the checks cost."""

import functools
import pathlib
import tempfile

from .process import Run, free_port


@functools.cache
def realm(binary):
    return Realm(binary)


class Realm:
    """A `join_file` for nodes, and an `identity` with a certificate, which is the most expensive login. Its role has a deny."""

    def __init__(self, binary):
        self.directory = tempfile.TemporaryDirectory(prefix="sinew-realm-")
        home, address = pathlib.Path(self.directory.name), f"tls://127.0.0.1:{free_port()}"
        self.join_file, self.identity = home / "last/join", home / "dev-1.id"
        with Run() as run:
            sinew = lambda *words: run.start(["env", f"--chdir={home}", f"HOME={home}", f"XDG_CONFIG_HOME={home}", binary, *words])
            sinew("realm", "new", "default", "--dir=first", "--at", address).end(30)
            sinew("up", "--set=join_file=first/join", "--data-dir=node", "--listen", address, "--mesh=off", "--admin=127.0.0.1:0").wait_for("^ready")
            sinew("role", "bench", "--everything", "--deny=publish=secret.>", "--deny=subscribe=secret.>").end(30)
            sinew("invite", "dev", "--role=bench").end(30)
            sinew("grant", "dev-1", "--invite=dev.invite").end(30)
            sinew("invite", "--dir=last").end(30)
