"""The files of a realm that names no hosts open as 0.1.6 has left them.

The archive is an operator's home directory with `node0`, and the backups `monday` and `tuesday`. The login `contractor`
was revoked between the two backups. `safe` is a copy of the realm key and its lists from before that revocation. With that
copy, two invites were signed without a node for the backup `monday`. The second invite is `restore/join`.
"""

import os
import shutil
import socket
import subprocess
import tempfile
from pathlib import Path

import pytest

from nodes import HERE, PATIENCE, SINEW, environment, sinew

# Files without hosts lead to the node on this host.
LOCAL = ("quic://127.0.0.1:4400",)
DENIED = 6


@pytest.fixture(autouse=True)
def unpack(nodes):
    subprocess.run(["tar", "-xf", HERE / "data/realm-0.1.6.tar.xz", "-C", nodes.home], check=True)


def run(nodes, line, **options):
    return sinew(nodes.home, *line.split(), cwd=nodes.home, **options)


def check_data(nodes):
    assert run(nodes, "kv get config/mode --identity=app.id").stdout.strip() == b"auto"
    assert run(nodes, "sub cmd.> --from=first --no-follow --quiet --identity=app.id").stdout.decode().split() == list("0123456789")
    assert run(nodes, "sub lamp --last --count=1 --stale --quiet --identity=app.id").stdout.strip() == b"on"


def test_a_node_has_its_data_and_its_revocation(nodes):
    nodes.node("--set=persist_retained=true", listen=LOCAL)

    check_data(nodes)
    assert run(nodes, "pub cmd.a x --identity=contractor.id", check=False).returncode == DENIED


def test_the_join_file_starts_a_node_that_obeys_the_realm_key(nodes):
    shutil.rmtree(nodes.home / "node0")
    # The join file has the first list, so the operator starts again from that list.
    for later in (nodes.home / ".config/sinew/realms/house.lists").glob("1-[234]-*"):
        later.unlink()
    nodes.node("--invite", nodes.home / "house.join", "--mesh=/ip4/127.0.0.1/tcp/4500", listen=LOCAL)

    run(nodes, "grant lamp --publish=lamp")
    run(nodes, "pub lamp on --identity=lamp.id")


def test_a_backup_is_restored_with_the_invite_that_was_signed_without_a_node(nodes):
    shutil.rmtree(nodes.home / "node0")
    run(nodes, "realm join restore/join --data-dir=node0")
    shutil.move(nodes.home / "monday/store", nodes.home / "node0")

    node = nodes.node(listen=(*LOCAL, f"unix://{nodes.home}/node0/sinew.sock"))
    run(nodes, f"store recover --force --realm=house --server={node.url('unix')}")
    run(nodes, f"realm --server={LOCAL[0]}")
    check_data(nodes)


def test_lists_that_were_signed_without_a_node_do_not_count_as_newer_than_a_backup(nodes):
    invite = "invite --realm-key=safe/house.key --dir=fresh --backup"

    assert b"may lack revocations" in run(nodes, f"{invite} tuesday", check=False).stderr
    run(nodes, f"{invite} monday")


@pytest.mark.skipif(Path("/var/lib/sinew").exists(), reason="the system service counts as a daemon too")
def test_check_knows_that_a_daemon_has_run(nodes):
    with tempfile.TemporaryDirectory() as runtime, socket.socket(socket.AF_UNIX) as embedded:
        # The admin socket of an embedded node whose program is too busy to answer.
        sockets = Path(runtime, f"sinew-mesh-{os.getuid()}")
        sockets.mkdir(mode=0o700)
        embedded.bind(f"{sockets}/{os.getpid()}-00000000.admin")
        embedded.listen()

        def misses_daemon():
            variables = environment(nodes.home) | {"TMPDIR": runtime}
            done = subprocess.run([SINEW, "check", "--timeout=1s"], env=variables, capture_output=True, timeout=PATIENCE)
            return b"the node of `sinew up` does not answer" in done.stdout + done.stderr

        assert misses_daemon()
        (nodes.home / ".local/share/sinew.daemon").unlink()
        assert not misses_daemon()
