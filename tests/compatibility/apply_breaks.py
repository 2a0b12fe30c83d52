"""apply_breaks.py DIR: applies the upgrade steps of breaks.toml to the last release's manual in that directory."""

import pathlib
import sys
import tomllib

HERE = pathlib.Path(__file__).resolve().parent
REPOSITORY = HERE.parents[1]


def changelog_entry(version: str) -> str:
    entries = (REPOSITORY / "CHANGELOG.md").read_text().split("\n## ")
    return next((entry for entry in entries if entry.split()[0] == version), "")


def main(manual: pathlib.Path) -> None:
    version = tomllib.loads((REPOSITORY / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    entry = changelog_entry(version)

    for step in tomllib.loads((HERE / "breaks.toml").read_text()).get("break", []):
        path = manual / step["file"]
        if not step["old"] or not path.is_file() or step["old"] not in path.read_text():
            sys.exit(f"breaks.toml: the last release has no {step['old']!r} in {step['file']}")
        if not step["changelog"] or step["changelog"] not in entry:
            sys.exit(f"breaks.toml: the entry of {version} in CHANGELOG.md lacks the phrase {step['changelog']!r}")

        path.write_text(path.read_text().replace(step["old"], step["new"]))


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]))
