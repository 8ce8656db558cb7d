"""Rows, and the iterator that reads them page by page."""

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from .encoding import Json


@dataclass(frozen=True)
class Row:
    key: bytes
    value: bytes
    version: int | None
    """The commit timestamp; None for a transaction's own writes."""


def found(item: Json) -> Row | None:
    return None if item.get("missing") else Row(item["key"], item["value"], version_of(item))


def version_of(item: Json) -> int | None:
    return int(item["version"]) if "version" in item else None


class Scan(Iterator[Row]):
    """The rows of a range, all from one snapshot. After `TimedOut`, iterating again continues the scan."""

    def __init__(self, read_page: Callable[[str | None], Json]) -> None:
        self._read_page = read_page
        self._rows: deque[Row] = deque()
        self._cursor: str | None = None
        self._has_more = True

    def __next__(self) -> Row:
        # An empty page need not be the last.
        while not self._rows and self._has_more:
            page = self._read_page(self._cursor)
            self._rows.extend(filter(None, map(found, page["items"])))
            self._cursor = page.get("next_cursor")
            self._has_more = self._cursor is not None
        if not self._rows:
            raise StopIteration
        return self._rows.popleft()
