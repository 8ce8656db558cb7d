"""Converts Python's values to the API's JSON, and back."""

import base64
import json
import math
import warnings
from collections.abc import Mapping, Sequence
from contextlib import suppress
from decimal import Decimal, InvalidOperation
from pathlib import Path
from typing import Any

Data = str | bytes
"""A key or value. A string stands for its UTF-8 bytes."""

Json = dict[str, Any]

Value = Data | Mapping[str, object] | list[Any] | tuple[Any, ...] | int | float | Decimal
"""What a put stores. Everything but `Data` is stored as JSON."""


class LongFloat(float):
    """A number with more digits than a float holds. It computes as a float, but prints and is sent with all."""

    # Libraries such as `statistics` make their results from the type of their input, without digits.
    digits = ""

    def __repr__(self) -> str:
        return self.digits or super().__repr__()


def loads(text: bytes, *, decimals: bool = False) -> Any:
    """Decodes JSON, so that `Decimal(str(number))` is exact for each number. With `decimals`, fractions are `Decimal`."""
    return json.loads(text, parse_float=Decimal if decimals else _number)


def document(value: object) -> str:
    """Returns the JSON text of any document. Unlike `json.dumps`, it keeps all digits of each number."""
    return _text(value, _DOCUMENT)


def storable(value: Value) -> Value:
    """Returns what a request must hold to store `value`."""
    if isinstance(value, dict) and len(value) == 1 and value.keys() <= {"hex", "b64", "json"}:
        # Programs for version 0.3.0 could pass the JSON API's encodings.
        message = f"a dict with only {next(iter(value))!r} is an encoding of a value; to store it as it is, use troupe.document()"
        warnings.warn(message, skip_file_prefixes=(str(Path(__file__).parent),))
        return value
    return value if value is None or isinstance(value, str | bytes) else document(value)


def _number(digits: str) -> float:
    number = float(digits)
    # Decimal cannot hold every exponent that JSON can.
    with suppress(InvalidOperation):
        if repr(number) == digits or Decimal(repr(number)) == Decimal(digits):
            return number
    long = LongFloat(number)
    long.digits = digits
    return long


def dumps(body: Json) -> bytes:
    """Encodes a request body, in which `bytes` may appear wherever the API takes a key or value."""
    return _text(body, _BODY).encode()


def _text(value: object, encoder: json.JSONEncoder) -> str:
    """Writes what holds numbers itself, because `json` can only write a fraction as a float."""
    if isinstance(value, Mapping):
        fields = (f"{_name(name)}:{_text(field, encoder)}" for name, field in value.items())
        return "{" + ",".join(fields) + "}"
    if isinstance(value, list | tuple):
        return "[" + ",".join(_text(item, encoder) for item in value) + "]"
    if isinstance(value, Decimal) and not value.is_finite():
        raise ValueError(f"cannot send {value}: JSON has only finite numbers")
    return str(value) if isinstance(value, Decimal | LongFloat) else encoder.encode(value)


def _name(name: object) -> str:
    # `json` makes strings of the names that are numbers, booleans or None.
    return _DOCUMENT.encode(name if isinstance(name, str) else next(iter(json.loads(_DOCUMENT.encode({name: 0})))))


def _tagged(value: object) -> Json:
    if not isinstance(value, bytes):
        raise TypeError(f"cannot send a {type(value).__name__}: use str or bytes")
    return {"b64": base64.b64encode(value).decode()}


_BODY = json.JSONEncoder(default=_tagged, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
_DOCUMENT = json.JSONEncoder(ensure_ascii=False, allow_nan=False)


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
    document(changes)
    return {"patch": {"key": key, "merge" if isinstance(changes, dict) else "ops": changes, "create": create}}


def to_bytes(data: Data) -> bytes:
    return data.encode() if isinstance(data, str) else data


def duration(seconds: float | None) -> str | None:
    return None if seconds is None else f"{math.ceil(seconds * 1000)}ms"


def given(**fields: object) -> Json:
    """Returns the fields that are not None."""
    return {name: value for name, value in fields.items() if value is not None}
