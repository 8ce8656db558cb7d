"""Watches that resume on any node, after the last event that they delivered."""

from collections.abc import Generator, Iterator
from dataclasses import dataclass
from typing import Any, Literal
from urllib.parse import urlencode

from .calls import check_cancelled
from .encoding import Json, loads, with_bytes
from .errors import Refused, TimedOut
from .nodes import NoReply
from .retries import Backoff, Sender, is_transient
from .rows import Row


@dataclass(frozen=True)
class Event:
    type: Literal["row", "put", "delete", "expire"]
    key: bytes
    value: bytes | None
    version: int
    old: bytes | None = None
    """The previous value, if the watch asked for it."""

    def json(self, *, decimals: bool = False) -> Any:
        """Like `Row.json`, but returns None if the key has no value now."""
        return None if self.value is None else loads(self.value, decimals=decimals)


class Watch(Iterator[Event]):
    """Every change once, ordered by version and then by key. After `TimedOut`, iterating again resumes."""

    def __init__(self, sender: Sender, query: Json, after: str, rows: Iterator[Row] | None) -> None:
        self._sender = sender
        # Frequent marks tell an idle watch from a dead node, and let `stop` take effect.
        self._query = query | {"kenc": "hex", "enc": "b64", "progress": "1s"}
        self._after = after
        self._rows = rows
        self._lines: Generator[Json] | None = None
        self._is_stopped = False

    @property
    def position(self) -> str | None:
        """What to pass as `after` to continue in another watch. None until the initial rows have ended."""
        return self._after if self._rows is None else None

    def stop(self) -> None:
        """Ends the iteration, usually within a second. Any thread may call it."""
        self._is_stopped = True

    def __next__(self) -> Event:
        if self._rows is not None and not self._is_stopped:
            if row := next(self._rows, None):
                return Event("row", row.key, row.value, row.version or 0)
            self._rows = None
        backoff = None
        while not self._is_stopped:
            check_cancelled()
            try:
                line = self._next_line()
            except (NoReply, Refused) as failure:
                if not is_transient(failure):
                    raise
                backoff = backoff or Backoff(self._sender.timeout)
                if not backoff.wait(failure):
                    raise TimedOut(f"the watch could not resume in {self._sender.timeout:g} s: {failure}") from failure
                continue
            if line.get("id", self._after) != self._after:
                self._after, backoff = line["id"], None
                if line["type"] != "resolved":
                    return Event(line["type"], line["key"], line.get("value"), int(line["ts"]), line.get("old"))
        self._lines = None
        raise StopIteration

    def _next_line(self) -> Json:
        path = "/v1/watch?" + urlencode(self._query | {"from": self._after})
        # A stream that has raised anything is finished, so only a success puts it back.
        lines, self._lines = self._lines or self._sender.nodes.stream(path, self._sender.attempt_timeout), None
        if (received := next(lines, None)) is None:
            # The next call resumes on a nearer node.
            return {}
        line: Json = with_bytes(received)
        self._lines = lines
        return line
