"""Converts Python's values to the API's JSON, and back."""

import base64
import json
import math
from collections.abc import Sequence
from typing import Any

Data = str | bytes
"""A key or value. A string stands for its UTF-8 bytes."""

Json = dict[str, Any]


def dumps(body: Json) -> bytes:
    """Encodes a request body, in which `bytes` may appear wherever the API takes a key or value."""
    return json.dumps(body, default=_tagged, ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode()


def _tagged(value: object) -> Json:
    if not isinstance(value, bytes):
        raise TypeError(f"cannot send a {type(value).__name__}: use str or bytes")
    return {"b64": base64.b64encode(value).decode()}


def with_bytes(reply: Any) -> Any:
    """Decodes the keys and values in a reply that was requested with `enc=b64`."""
    if isinstance(reply, list):
        return [with_bytes(item) for item in reply]
    if not isinstance(reply, dict):
        return reply
    if "b64" in reply:
        return base64.b64decode(reply["b64"])
    return {name: with_bytes(field) for name, field in reply.items()}


def patch_step(key: Data, changes: Json | Sequence[Json], create: bool) -> Json:
    """Returns the step for fields to merge, or for a list of operations."""
    # Raises TypeError for bytes, which `dumps` would turn into an object inside the document.
    json.dumps(changes)
    return {"patch": {"key": key, "merge" if isinstance(changes, dict) else "ops": changes, "create": create}}


def to_bytes(data: Data) -> bytes:
    return data.encode() if isinstance(data, str) else data


def duration(seconds: float | None) -> str | None:
    return None if seconds is None else f"{math.ceil(seconds * 1000)}ms"


def given(**fields: object) -> Json:
    """Returns the fields that are not None."""
    return {name: value for name, value in fields.items() if value is not None}
