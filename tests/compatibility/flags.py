"""flags.py SINEW PAGE: checks that the binary has every command and flag of a reference page, docs/reference/commands.md."""

import pathlib
import re
import subprocess
import sys

COMMAND = re.compile(r"^## sinew(.*)\n\n```text\n((?s:.*?))^```", re.MULTILINE)
FLAG = re.compile(r"^(?:  (-\w), | {6})(--[\w-]+)", re.MULTILINE)


def flags_in(text: str) -> set[str]:
    return {flag for pair in FLAG.findall(text) for flag in pair if flag}


def ask_for_help(sinew: str, *words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([sinew, *words, "--help"], capture_output=True, text=True, timeout=60, check=False)


def main(sinew: str, page: str) -> None:
    commands = COMMAND.findall(pathlib.Path(page).read_text())
    count = sum(len(flags_in(text)) for _, text in commands)
    if len(commands) < 50 or count < 200:
        sys.exit(f"found only {len(commands)} commands and {count} flags in {page}")

    missing = []
    for command, text in commands:
        shown = ask_for_help(sinew, *command.split())
        if shown.returncode:
            missing.append(f"sinew{command}")
            continue

        # A renamed flag may live on as an alias, which the help does not show.
        for flag in sorted(flags_in(text) - flags_in(shown.stdout)):
            if "unexpected argument" in ask_for_help(sinew, *command.split(), flag).stderr:
                missing.append(f"sinew{command} {flag}")

    if missing:
        sys.exit("these are gone:\n" + "\n".join(missing))
    print(f"{len(commands)} commands and their {count} flags exist")


if __name__ == "__main__":
    main(*sys.argv[1:])
