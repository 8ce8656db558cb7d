"""Rows, and the iterators that read them page by page."""

import math
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from .encoding import Json, loads


@dataclass(frozen=True)
class Row:
    key: bytes
    value: bytes
    version: int | None
    """The commit timestamp; None for a transaction's own writes."""

    def json(self, *, decimals: bool = False) -> Any:
        """Returns the value as a document. With `decimals`, fractions are `Decimal`. Raises `ValueError` if it is not JSON."""
        return loads(self.value, decimals=decimals)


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


def page_limit(page_size: int, limit: int | None) -> int:
    """Returns the size of a page, so that a short scan reads no more rows than it returns."""
    if limit is not None and limit < 0:
        raise ValueError(f"limit cannot be negative: {limit}")
    return page_size if limit is None else min(page_size, limit)


class Scan(Iterator[Row]):
    """The rows of a range, all from one snapshot. After `TimedOut`, iterating again continues the scan."""

    def __init__(self, read_page: Callable[[str | None], Json], limit: int | None = None) -> None:
        self._read_page = read_page
        self._left = math.inf if limit is None else limit
        self._rows: deque[Row] = deque()
        self._cursor: str | None = None
        self._has_more = True

    def __next__(self) -> Row:
        if self._left < 1:
            raise StopIteration
        # An empty page need not be the last.
        while not self._rows and self._has_more:
            page = self._read_page(self._cursor)
            self._rows.extend(rows_of(page))
            self._cursor = page.get("next_cursor")
            self._has_more = self._cursor is not None
        if not self._rows:
            raise StopIteration
        self._left -= 1
        return self._rows.popleft()
