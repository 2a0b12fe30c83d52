"""Finds the member of a union that fits a value best, in a time in proportion to the value's size."""

from __future__ import annotations

import dataclasses
import pathlib
import reprlib
from collections.abc import Callable
from typing import Any, NamedTuple, TypeAlias

from ._arrays import Array, is_ndarray
from ._kinds import Ambiguous
from ._plain import plain

Convert: TypeAlias = Callable[[Any, "Trial | None"], Any]
"""Builds a value from parsed JSON. It gets a trial while a union around it tries its members."""

_COLLECTIONS = (list, tuple, set, frozenset)
_BUILT_IN = (str, int, float, dict, *_COLLECTIONS)


class _Changes(NamedTuple):
    """What a conversion has done to parsed JSON, in numbers of parts."""

    lost: int = 0
    added: int = 0
    """Filled in, or respelled."""
    is_equal: bool = True


class Trial:
    """What is known of one value while the members of its unions are tried.

    Each member of a recursive union converts and compares all that lies below it. That would take exponential time, so
    this does each piece of work once. Parts are known by their `id`, and kept, so that no other object gets that id.
    """

    def __init__(self) -> None:
        self._results: dict[tuple[int, int], tuple[Any, Exception | None, object]] = {}
        self._choices: dict[tuple[int, int], tuple[Convert, object]] = {}
        self._known_changes: dict[tuple[int, int], tuple[_Changes, object]] = {}
        self._known_guesses: dict[tuple[int, int], tuple[bool, object]] = {}
        self._has_shared = self._is_repeating = False

    def once(self, convert: Convert, value: Any) -> Any:
        """Call it wherever a type can contain itself."""
        if self._is_repeating or not isinstance(value, (dict, list, Array)):
            return convert(value, self)

        key = id(convert), id(value)
        if key in self._results:
            read, problem, _ = self._results[key]
            if problem is not None:
                raise problem.with_traceback(None)
            self._has_shared = True
            return read

        try:
            read = convert(value, self)
        except Exception as problem:
            self._results[key] = None, problem, (convert, value)
            raise
        self._results[key] = read, None, (convert, value)
        return read

    def must_repeat(self) -> bool:
        """Ends the trying. If members have shared a part, the value is built again with only the chosen ones.

        The constructor of a member that has lost may have changed that part, for example to become its parent.
        """
        self._is_repeating = self._has_shared
        return self._is_repeating

    def chosen(self, union: object, value: Any) -> Convert | None:
        known = self._choices.get((id(union), id(value))) if self._is_repeating else None
        return known[0] if known else None

    def is_unchanged(self, sent: Any, read: Any) -> bool:
        return (isinstance(read, (dict, list)) or type(sent) is Array) and self._changes(sent, read) == (0, 0, True)

    def choose(self, union: object, value: Any, fits: list[tuple[Convert, Any]]) -> Any:
        """Takes the reading that changes the value least, and of several the first."""
        chosen, best = fits[0]
        rivals: list[Any] = []
        for convert, other in fits[1:]:
            if _is_fallback(other, best):
                continue

            changes, least = self._changes(value, other)[:2], self._changes(value, best)[:2]
            if changes < least:
                chosen, best = convert, other
                rivals.clear()
            elif changes == least and self._is_guess(best, other):
                rivals.append(other)

        if rivals:
            both = f"{type(best).__name__} and {type(rivals[0]).__name__}"
            raise Ambiguous(
                f"{reprlib.repr(value)} fits both {both}: use classes with a Literal field that tells them apart"
            )
        self._choices[id(union), id(value)] = chosen, (union, value)
        return best

    def _changes(self, sent: Any, read: Any) -> _Changes:
        if sent is read:
            return _NONE
        if known := self._known_changes.get((id(sent), id(read))):
            return known[0]

        (lost, added, is_equal), pairs = _own_changes(sent, read)
        for sent_part, read_part in pairs:
            if sent_part is read_part:
                continue
            inner = self._changes(sent_part, read_part)
            lost, added, is_equal = lost + inner.lost, added + inner.added, is_equal and inner.is_equal

        changes = _Changes(lost, added, is_equal)
        self._known_changes[id(sent), id(read)] = changes, (sent, read)
        return changes

    def _is_guess(self, first: Any, other: Any) -> bool:
        """Whether two readings differ in meaning, as two classes do. A UUID and its text differ only in form."""
        if first is other:
            return False
        if known := self._known_guesses.get((id(first), id(other))):
            return known[0]

        both = (first, other)
        if isinstance(first, dict) and isinstance(other, dict):
            is_guess = any(map(self._is_guess, first.values(), other.values()))
        elif all(isinstance(one, _COLLECTIONS) for one in both):
            are_equal_sets = isinstance(first, (set, frozenset)) and first == other
            is_guess = not are_equal_sets and any(map(self._is_guess, first, other))
        else:
            is_opaque = any(isinstance(one, bytes | bytearray | pathlib.PurePath) for one in both)
            is_guess = (is_opaque or all(map(_is_record, both))) and not first == other

        self._known_guesses[id(first), id(other)] = is_guess, both
        return is_guess


_NONE, _CONVERTED, _RESPELLED = _Changes(), _Changes(is_equal=False), _Changes(added=1, is_equal=False)


def _own_changes(sent: Any, read: Any) -> tuple[_Changes, list[tuple[Any, Any]]]:
    """The changes at the top level, and the pairs of parts below it."""
    if type(sent) is Array:
        return _NONE if is_ndarray(read) and read.dtype == sent.dtype else _RESPELLED, []
    is_built_in = isinstance(read, _BUILT_IN)
    if not is_built_in and is_ndarray(read):
        # Lists that fit are closer to what was sent, even if each of their numbers is respelled.
        return _Changes(added=read.size + 1, is_equal=False), []

    try:
        again = read if is_built_in else plain(read)
    except (TypeError, ValueError):
        return _CONVERTED, []

    if isinstance(sent, list) and isinstance(again, (list, tuple)):
        return _Changes(0, abs(len(again) - len(sent)), isinstance(read, list)), list(zip(sent, again, strict=False))
    if isinstance(sent, dict) and isinstance(again, dict):
        if not all(isinstance(key, str) for key in again):
            return _CONVERTED, list(zip(sent.values(), again.values(), strict=False))
        pairs = [(sent[key], again[key]) for key in sent.keys() & again.keys()]
        return _Changes(len(sent) - len(pairs), len(again) - len(pairs), again is read), pairs
    if isinstance(sent, (dict, list)):
        return _CONVERTED, []
    return _Changes(0, int(again != sent or not isinstance(again, type(sent))), read == sent), []


def _is_record(value: Any) -> bool:
    return dataclasses.is_dataclass(value) or hasattr(value, "model_dump") or hasattr(value, "__struct_fields__")


def _is_fallback(later: Any, earlier: Any) -> bool:
    """A dict or a str fits everything of its form, so after a stricter type it is only for what that refuses."""
    if type(later) is str:
        return not isinstance(earlier, bytes | bytearray | pathlib.PurePath)
    return isinstance(later, dict) and not isinstance(earlier, dict)
