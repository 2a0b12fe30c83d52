"""`sinew stream import` from a server that needs TLS and an nkey."""

import asyncio
import os
import ssl
from pathlib import Path
from typing import Any

import nkeys
import pytest
from nats.js import api

from jetstream_support import Connect, fill, numbers, puller, take
from nodes import PATIENCE, Nodes
from test_import import NATS_SERVER, running


@pytest.mark.parametrize("first", [False, True])
async def test_all_is_carried_over_tls(nodes: Nodes, certificate: tuple[Path, Path], connect: Connect, jetstream: Connect, first: bool) -> None:
    cert, key = certificate
    seed = nkeys.encode_seed(os.urandom(32), nkeys.PREFIX_BYTE_USER)
    (nodes.home / "seed").write_bytes(seed + b"\n")
    (nodes.home / "nats.conf").write_text(f"""
        listen: 127.0.0.1:14931, max_payload: 4MB, jetstream {{ store_dir: "{nodes.home}/old" }}
        tls {{ cert_file: "{cert}", key_file: "{key}", ca_file: "{cert}", verify: true, handshake_first: {first}, timeout: {PATIENCE} }}
        authorization {{ timeout: {PATIENCE}, users: [{{ nkey: {nkeys.from_seed(seed).public_key.decode()} }}] }}
    """)
    url = "tls://localhost:14931"
    node = nodes.node("--set=limits.max_message_bytes=4MiB")
    tls = ssl.create_default_context(cafile=cert)
    tls.load_cert_chain(cert, key)

    async def run(*flags: Any) -> Any:
        own = ["--tlscert", cert, "--tlskey", key, *["--tlsfirst"] * first]
        return await asyncio.to_thread(node.sinew, "stream", "import", url, "--finish", *own, *flags, check=False)

    with running(NATS_SERVER, nodes.home / "nats.conf", 14931):
        client = await connect(url, tls=tls, tls_handshake_first=first, nkeys_seed_str=seed.decode())
        before = client.jetstream(timeout=PATIENCE)
        await fill(before, "scans", "a")
        await puller(before, "scans", deliver_policy=api.DeliverPolicy.LAST_PER_SUBJECT, filter_subject="scans.>")
        await before.publish("scans.a", bytes(2 * 2**20))
        await client.close()

        assert b"--tlsca" in (await run("--nkey", nodes.home / "seed")).stderr
        assert b"--nkey" in (await run("--tlsca", cert)).stderr
        assert b"no seed" in (await run("--tlsca", cert, "--nkey", key)).stderr
        done = await run("--tlsca", cert, "--nkey", nodes.home / "seed")
        assert b"imported 2 messages" in done.stdout, done

    assert numbers(await take(await (await jetstream(node)).pull_subscribe_bind("worker", "scans"), 2)) == [1, 2]
