"""What cargo builds for the benchmarks, and where it puts it."""

import json
import os
import pathlib
import subprocess

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent
SINEW = ROOT / "Cargo.toml"
PEERS = ROOT / "benches/peers/Cargo.toml"


def profile(manifest: pathlib.Path) -> str:
    """Sinew is measured with the profile of its packages, which the other workspaces lack."""
    return "dist" if manifest == SINEW else "release"


def binaries(manifest):
    """The directory of a package's release binaries."""
    metadata = subprocess.run(["cargo", "metadata", "--no-deps", "--format-version", "1", "--manifest-path", manifest],
                              check=True, capture_output=True, text=True)
    return pathlib.Path(json.loads(metadata.stdout)["target_directory"]) / profile(manifest)


def like_release():
    """The environment for a build without the flags of .cargo/config.toml, which are for the tests."""
    return {"RUSTFLAGS": "", **os.environ}


def build(manifest, *arguments):
    """Builds a package; returns the directory of its binaries."""
    subprocess.run(["cargo", "build", "--profile", profile(manifest), "--quiet", "--manifest-path", manifest, *arguments],
                   env=like_release(), check=True)
    return binaries(manifest)


def sinew(options):
    """The program to measure: the one that was named, the one built before, or one built now."""
    if options.sinew:
        return options.sinew
    return (binaries(SINEW) if options.no_build else build(SINEW)) / "sinew"


def driver(name, options):
    """A program of benches/Cargo.toml that a benchmark starts: the one that was named, the one built before, or one built now."""
    if options.driver:
        return options.driver
    before = [path for path in binaries(SINEW).glob(f"deps/{name}-*") if not path.suffix]
    if options.no_build and before:
        return max(before, key=lambda path: path.stat().st_mtime)
    command = ["cargo", "bench", "--profile", profile(SINEW), "--quiet", "--package", "sinew-benches", "--bench", name,
               "--no-run", "--message-format", "json"]
    messages = subprocess.run(command, cwd=ROOT, env=like_release(), check=True, stdout=subprocess.PIPE, text=True).stdout.splitlines()
    built = [json.loads(line) for line in messages if '"compiler-artifact"' in line]
    return next(one["executable"] for one in built if one["target"]["name"] == name)
