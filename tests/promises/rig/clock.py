"""A wall clock for one process, from libfaketime. The machine's clock stays as it is."""

import glob
import pathlib

from suite.process import Failed

YEAR_SECS = 365 * 86400


def faked_by(file: pathlib.Path) -> list[str]:
    """The environment of a process that follows `set_clock` within a second or two."""
    libraries = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
    if not libraries:
        raise Failed("libfaketime is not installed")

    only_the_wall_clock = ["FAKETIME_DONT_FAKE_MONOTONIC=1", "FAKETIME_FORCE_MONOTONIC_FIX=0", "NO_FAKE_STAT=1"]
    return [f"LD_PRELOAD={libraries[0]}", f"FAKETIME_TIMESTAMP_FILE={file}", "FAKETIME_CACHE_DURATION=1", *only_the_wall_clock]


def set_clock(file: pathlib.Path, offset_secs: int) -> None:
    draft = file.with_suffix(".new")
    draft.write_text(f"{offset_secs:+}")
    draft.replace(file)
