"""A certificate for the peers that speak TLS."""

import atexit
import functools
import pathlib
import shutil
import subprocess
import tempfile


@functools.cache
def pem_file() -> pathlib.Path:
    """A file with a self-signed certificate for 127.0.0.1 and its key. It is removed at exit."""
    directory = pathlib.Path(tempfile.mkdtemp(prefix="sinew-bench-"))
    atexit.register(shutil.rmtree, directory)
    made = subprocess.run(
        ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2", "-subj", "/CN=bench",
         "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:FALSE", "-keyout", "-"],
        check=True, capture_output=True)
    path = directory / "server.pem"
    path.write_bytes(made.stdout)
    return path
