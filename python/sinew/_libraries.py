"""Lets pydantic and msgspec convert their own types. Neither is imported here: whoever has such a type has done so."""

from __future__ import annotations

import functools
import json
import sys
from collections.abc import Callable
from typing import Annotated, Any, get_args, get_origin

# Bytes outside of a model are Base64, as in a dataclass.
_PYDANTIC_CONFIG = {"ser_json_bytes": "base64", "val_json_bytes": "base64"}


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
        return lambda value: kind.model_validate_json(json.dumps(value, allow_nan=False))
    if _is_pydantic(origin) or ("pydantic" in sys.modules and packages & {"pydantic", "annotated_types"}):
        adapter = _adapter(kind)
        return lambda value: adapter.validate_json(json.dumps([value], allow_nan=False))[0]
    return None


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
