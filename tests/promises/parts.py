"""Finds the clients, events and checks. Each is a file in the folder of that name; helpers start with an underscore."""

import importlib
import pathlib
import types


def names(folder: str) -> list[str]:
    files = (pathlib.Path(__file__).parent / folder).glob("[a-z]*.py")
    return sorted(file.stem.replace("_", "-") for file in files)


def load(folder: str, name: str) -> types.ModuleType:
    """Imports it only now, so that a run needs only the libraries of its own clients."""
    return importlib.import_module(f"{__package__}.{folder}.{name.replace('-', '_')}")
