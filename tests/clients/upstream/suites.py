"""What each JetStream suite needs installed, and the command that runs some of its tests."""

import json
import os
import shutil
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path

HERE = Path(__file__).resolve().parent
CACHE = Path(os.environ.get("SINEW_UPSTREAM_CACHE") or Path.home() / ".cache/sinew-upstream")
NAMES = ("test_js", "nats-jetstream", "nats-key-value", "nats.js", "faststream")
NPM = ("@nats-io/nkeys@2.0.3", "@nats-io/nuid@3.0.0", "@nats-io/jwt@0.0.11", "js-sha256@0.11.1")


@dataclass
class Suite:
    """A test is named `FILE::NAME`. `command` takes files, and reports as batch.py describes."""

    directory: Path
    command: list[str]
    files: list[str]
    # Has python3, and the reference server.
    programs: Path
    environment: dict[str, str] = field(default_factory=dict)


def need(program: str) -> str:
    return shutil.which(program) or sys.exit(f"this suite needs {program} on the PATH")


def venv(name: str, *more: str) -> Path:
    """Installs requirements-NAME.txt once, and returns the directory of the programs."""
    home, requirements = CACHE / f"venv-{name}", HERE / f"requirements-{name}.txt"
    stamp, wanted = home / "installed", requirements.read_text() + " ".join(more)
    if not stamp.exists() or stamp.read_text() != wanted:
        subprocess.run([need("python3.13"), "-m", "venv", "--clear", home], check=True)
        subprocess.run([home / "bin/pip", "-q", "--disable-pip-version-check", "install", "--no-compile", "-r", requirements, *more], check=True)
        stamp.write_text(wanted)
    return home / "bin"


def pytest(directory: Path, programs: Path, files: list[str], sources: list[Path], *options: str) -> Suite:
    command = [str(programs / "python"), "-m", "pytest", "-p", "pytest_events", "-p", "no:cacheprovider", "-qq", "--no-summary", "--tb=short"]
    command += ["--rootdir", ".", "-o", "addopts=", *options]
    return Suite(directory, command, files, programs, {"PYTHONPATH": os.pathsep.join(map(str, [*sources, HERE / "plugin"]))})


def nats_js(clone: Path) -> Suite:
    """Takes the clone's packages from the clone, and the others from npm or deno/std.ts, so that JSR is not needed."""
    imports = {package.rpartition("@")[0]: f"npm:{package}" for package in NPM}
    imports |= {f"@std/{name}": (HERE / "deno/std.ts").as_uri() for name in ("assert", "bytes", "io")}
    for folder in ("core", "jetstream", "kv", "obj", "transport-deno"):
        package = "@nats-io/" + ("nats-core" if folder == "core" else folder)
        imports[package] = (clone / folder / "src/mod.ts").as_uri()
        imports[f"{package}/internal"] = (clone / folder / "src/internal_mod.ts").as_uri()
    folders = [clone / name / "tests" for name in ("jetstream", "kv", "obj")]
    scopes = {f"{folder.as_uri()}/": {"nst": (folder / "nst.ts").as_uri()} for folder in folders}
    programs, import_map = venv("nats"), CACHE / "imports.json"
    import_map.write_text(json.dumps({"imports": imports, "scopes": scopes}))

    deno, options = need("deno"), ["--quiet", "--no-config", "--no-lock"]
    environment = {"DENO_DIR": str(CACHE / "deno"), "DENO_NO_PACKAGE_JSON": "1", "DENO_NO_UPDATE_CHECK": "1", "NO_COLOR": "1"}
    subprocess.run([deno, "cache", *options, *(f"npm:{package}" for package in NPM)], env=os.environ | environment, cwd=CACHE, check=True)
    command = [deno, "run", "-A", "--cached-only", *options, f"--import-map={import_map}", str(HERE / "deno/events.ts")]
    files = sorted(str(file.relative_to(clone)) for folder in folders for file in folder.glob("*_test.ts"))
    return Suite(clone, command, files, programs, environment)


def prepare(name: str, clone: Path) -> Suite:
    CACHE.mkdir(parents=True, exist_ok=True)
    if name == "nats.js":
        return nats_js(clone)
    if name == "faststream":
        # Installed from the clone, because it reads its own version from the package's metadata.
        files = [f"tests/{part}/nats" for part in ("brokers", "docs", "examples", "opentelemetry", "prometheus")]
        return pytest(clone, venv(name, str(clone)), files, [], "-m", "connected", "--start-server")
    if name == "test_js":
        return pytest(clone / "nats", venv("nats"), ["tests/test_js.py"], [clone / "nats/src"])
    sources = [clone / package / "src" for package in ("nats-core", "nats-server", "nats-jetstream", "nats-key-value")]
    return pytest(clone / name, venv("nats"), ["tests"], sources)
