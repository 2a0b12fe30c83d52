"""The files of the package import each other in no circle."""

import ast
import graphlib
from collections.abc import Iterator
from pathlib import Path

import pytest

import sinew


def named_modules(source: str) -> Iterator[str]:
    """Also those in functions, under `TYPE_CHECKING`, and behind `Module`."""
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Import(names):
                yield from (alias.name for alias in names)
            case ast.ImportFrom(module, names, level):
                parent = ".".join(filter(None, ["sinew" * bool(level), module]))
                yield from (f"{parent}.{alias.name}" for alias in names)
            case ast.Call(ast.Name("Module"), [ast.Constant(str(name))]):
                yield f"sinew{name}" if name.startswith(".") else name


def check(sources: dict[str, str]) -> None:
    def imported(source: str) -> set[str]:
        paths = [f"{name}.".split(".") for name in named_modules(source)]
        return {path[1] if path[1] in sources else "__init__" for path in paths if path[0] == "sinew"}

    graphlib.TopologicalSorter({name: imported(source) for name, source in sources.items()}).prepare()


def test_the_package_has_no_circle() -> None:
    package = Path(sinew.__file__).parent
    files = [*package.rglob("*.py"), *package.rglob("*.pyi")]
    assert {file.parent for file in files} == {package}, "teach this test about subpackages"
    check({file.stem: file.read_text() for file in files})


@pytest.mark.parametrize(
    "way_back",
    [
        "from . import a",
        "from .a import Name",
        "from . import Name",
        "from sinew.a import Name",
        "import sinew",
        "import sinew.a",
        "def later(): from . import a",
        "if TYPE_CHECKING: from .a import Name",
        "a = Module('.a')",
    ],
)
def test_every_form_of_import_counts(way_back: str) -> None:
    sources = {"__init__": "from .a import Name", "a": "from . import b", "b": "import os"}
    check(sources)
    with pytest.raises(graphlib.CycleError):
        check(sources | {"b": way_back})
