"""The `sinew` command."""

import signal
import sys

from . import _native


def main() -> int:
    # Python's own handler would never run, because the command does not return to the interpreter.
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    return _native.command(["sinew", *sys.argv[1:]], sys.executable, sys.orig_argv[1:])


if __name__ == "__main__":
    sys.exit(main())
