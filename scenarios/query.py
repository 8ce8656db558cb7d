"""Sends queries about the Unicode characters to each URL, and compares the results with its own."""

import json
import re
import sys
import urllib.request
from collections import Counter
from decimal import Decimal, getcontext

sys.dont_write_bytecode = True
import unicode

getcontext().prec = 100
DOCUMENTS = [json.loads(text, parse_float=Decimal) for _, text in unicode.source()]
NUMBERS = [it["numeric"] for it in DOCUMENTS if it["numeric"] is not None]

CASES = [
    (
        {"group_by": ["json.bidirectional", "json.mirrored"], "agg": [{"count": {}}]},
        sorted([*group, n] for group, n in Counter((it["bidirectional"], it["mirrored"]) for it in DOCUMENTS).items()),
    ),
    (
        {"select": ["key", "size(json.name)"], "order_by": [{"desc": "size(json.name)"}], "limit": 10},
        sorted(([it["char"], len(it["name"])] for it in DOCUMENTS), key=lambda row: -row[1])[:10],
    ),
    (
        {"where": r"json.name.matches(r'\b(CAT|DOG)S?\b')", "select": "json.name"},
        [[it["name"]] for it in DOCUMENTS if re.search(r"\b(CAT|DOG)S?\b", it["name"])],
    ),
    (
        {"agg": [{function: "json.numeric"} for function in ["count", "distinct", "min", "max", "sum"]]},
        [[len(NUMBERS), len(set(NUMBERS)), min(NUMBERS), max(NUMBERS), sum(NUMBERS)]],
    ),
    (
        {"from": {"start": "Ā", "end": "一"}, "where": "json.combining == 0", "select": ["key", "json"]},
        [[it["char"], it] for it in DOCUMENTS if "Ā" <= it["char"] < "一" and it["combining"] == 0],
    ),
]


def rows(url, query):
    """Returns the rows of a streamed result."""
    request = urllib.request.Request(url, json.dumps(query).encode(), {"Accept": "application/x-ndjson"})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60) as response:
        _, *lines, last = (json.loads(line, parse_float=Decimal) for line in response)
    lines = [line for line in lines if isinstance(line, list)]
    assert last == {"done": True, "rows": len(lines)}, last
    return lines


for url in sys.argv[1:]:
    for query, expected in CASES:
        actual = rows(url, query)
        assert expected and actual == expected, f"{query} at {url}: {actual[:5]} instead of {expected[:5]}"
