"""The nodes, with the networks and disks that events break."""

import subprocess

from suite.process import Failed


def shell(*words: object) -> str:
    done = subprocess.run(list(map(str, words)), stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise Failed(f"{' '.join(done.args)}: {done.stderr.strip()}")

    return done.stdout
