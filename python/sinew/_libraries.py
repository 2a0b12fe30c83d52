"""Lets pydantic and msgspec convert their own types. Neither is imported here: whoever has such a type has done so."""

from __future__ import annotations

import functools
import json
import sys
from collections.abc import Callable
from typing import Annotated, Any, get_args, get_origin

from . import _aliases
from ._kinds import field_types
from ._warnings import warn_once

# Bytes outside of a model are Base64, as in a dataclass.
_PYDANTIC_CONFIG = {"ser_json_bytes": "base64", "val_json_bytes": "base64"}
_MASK = "**********"


def dumper(value: Any) -> Callable[[], Any] | None:
    if hasattr(value, "model_dump"):
        return lambda: value.model_dump(mode="json", by_alias=True)
    if hasattr(value, "__struct_fields__"):
        return lambda: sys.modules["msgspec"].to_builtins(value)

    # A secret would arrive as asterisks.
    kind: Any = type(value)
    if _is_pydantic(kind) and not hasattr(value, "get_secret_value"):
        return lambda: _adapter_of_class(kind).dump_python((value,), mode="json", by_alias=True)[0]
    return None


def converter(kind: Any) -> Callable[[Any], Any] | None:
    """Builds a `kind` from parsed JSON. pydantic gets JSON again, because strict models take dates only from there."""
    origin = get_origin(kind) or kind
    notes = get_args(kind)[1:] if origin is Annotated else ()
    packages = {type(note).__module__.partition(".")[0] for note in notes}

    if "msgspec" in packages or hasattr(origin, "__struct_fields__"):
        return functools.partial(_with_msgspec, kind)
    if hasattr(origin, "model_validate_json"):
        return _with_pydantic(kind, kind.model_validate_json)
    if _is_pydantic(origin) or ("pydantic" in sys.modules and packages & {"pydantic", "annotated_types"}):
        adapter = _adapter(kind)
        return _with_pydantic(kind, lambda text: adapter.validate_json(f"[{text}]")[0])
    return None


def _with_pydantic(kind: Any, validate: Callable[[str], Any]) -> Callable[[Any], Any]:
    # Looked up on first use: a model may name one that is defined later.
    needs_renaming = functools.cache(lambda: _aliases.has_unread_names(kind))

    def convert(value: Any) -> Any:
        text = json.dumps(_aliases.renamed(kind, value) if needs_renaming() else value, allow_nan=False)
        read = validate(text)
        if _MASK in text and _has_masked_secret(read):
            warn_once(
                f"pydantic has sent a secret in {type(read).__name__} as asterisks: "
                "use a str, or reveal it in a field_serializer"
            )
        return read

    return convert


def _has_masked_secret(value: Any) -> bool:
    if hasattr(value, "get_secret_value"):
        return value.get_secret_value() in (_MASK, _MASK.encode())
    if isinstance(value, dict):
        return any(map(_has_masked_secret, value.values()))
    if isinstance(value, list | tuple | set | frozenset):
        return any(map(_has_masked_secret, value))
    return any(_has_masked_secret(getattr(value, name, None)) for name in field_types(type(value)))


def _is_pydantic(kind: Any) -> bool:
    has_schema = hasattr(kind, "__get_pydantic_core_schema__") or hasattr(kind, "__pydantic_validator__")
    return has_schema and "pydantic" in sys.modules


def _adapter(kind: Any) -> Any:
    """For a tuple of one, because the adapter of a class takes no configuration."""
    return sys.modules["pydantic"].TypeAdapter(tuple[kind], config=_PYDANTIC_CONFIG)


_adapter_of_class = functools.lru_cache(maxsize=1024)(_adapter)


def _with_msgspec(kind: Any, value: Any) -> Any:
    msgspec = sys.modules["msgspec"]
    try:
        return msgspec.convert(value, kind, str_keys=True)
    except msgspec.ValidationError as problem:
        raise ValueError(str(problem)) from None
