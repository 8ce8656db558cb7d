"""Rows, and the iterators that read them page by page."""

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


@dataclass(frozen=True)
class Folder:
    key: bytes
    """The prefix that the folder's keys share, including the delimiter."""


def found(item: Json) -> Row | None:
    return None if item.get("missing") else Row(item["key"], item["value"], version_of(item))


def rows_of(page: Json) -> list[Row]:
    return [Row(item["key"], item["value"], version_of(item)) for item in page["items"] if not item.get("missing")]


def pages(read_page: Callable[[str | None], Json]) -> Iterator[Json]:
    """Follows `next_cursor` from the first page to the last."""
    yield (page := read_page(None))
    while "next_cursor" in page:
        yield (page := read_page(page["next_cursor"]))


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
            self._rows.extend(rows_of(page))
            self._cursor = page.get("next_cursor")
            self._has_more = self._cursor is not None
        if not self._rows:
            raise StopIteration
        return self._rows.popleft()
