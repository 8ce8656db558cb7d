"""The contenders of `troupe-bench query` that run in Python. The argument is a node's host:port.

Reads one document per line up to an empty line, and prints the version of each available contender.
Then reads one contender's name per line, and prints its answer. All of these are JSON.
Both databases keep the documents in memory as text, and parse them in every query.
"""

import gc
import http.client
import json
import platform
import sqlite3
import sys
import tempfile
from collections import defaultdict
from contextlib import closing

# SQLite has no decimal type, so it adds cents.
SQLITE = """
    SELECT json_extract(doc, '$.country'), count(*), sum(CAST(json_extract(doc, '$.price') * 100 + 0.5 AS INTEGER))
    FROM orders WHERE json_extract(doc, '$.status') = 'delivered' GROUP BY 1"""
# This is at least as fast as extracting all fields at once, with `from_json` or a list of paths.
DUCKDB = """
    SELECT doc->>'country', count(*), CAST(sum(CAST(doc->>'price' AS DECIMAL(9, 2))) * 100 AS BIGINT)
    FROM orders WHERE (doc->>'status') = 'delivered' GROUP BY 1"""


def scan():
    request = {"prefix": "order/", "limit": 10_000, "enc": "json"}
    totals, received = defaultdict(lambda: [0, 0]), 0
    with closing(http.client.HTTPConnection(sys.argv[1])) as connection:
        while True:
            connection.request("POST", "/v1/kv/scan", json.dumps(request), {"Content-Type": "application/json"})
            response = connection.getresponse()
            body = response.read()
            if response.status != 200:
                sys.exit(f"/v1/kv/scan returned {response.status}: {body.decode()}")
            received += len(body)
            page = json.loads(body)
            for item in page["items"]:
                order = item["value"]["json"]
                if order["status"] == "delivered":
                    total = totals[order["country"]]
                    total[0] += 1
                    total[1] += round(order["price"] * 100)
            if "next_cursor" not in page:
                return {"totals": totals, "bytes": received}
            request["cursor"] = page["next_cursor"]


def select(database, sql):
    return {"totals": {country: total for country, *total in database.execute(sql).fetchall()}, "bytes": 0}


def load_sqlite(path):
    database = sqlite3.connect(":memory:")
    database.execute("PRAGMA temp_store = MEMORY")
    database.execute("CREATE TABLE orders (doc TEXT)")
    with database, open(path) as lines:
        database.executemany("INSERT INTO orders VALUES (?)", ([line.rstrip()] for line in lines))
    return sqlite3.sqlite_version, lambda: select(database, SQLITE)


def load_duckdb(path):
    import duckdb

    database = duckdb.connect()
    database.execute("SET enable_progress_bar = false")
    database.execute("CREATE TABLE orders AS SELECT json::VARCHAR AS doc FROM read_ndjson_objects(?)", [path])
    return duckdb.__version__, lambda: select(database, DUCKDB)


def main():
    # Parsed pages have no cycles, and looking for them would slow the scan.
    gc.disable()
    contenders = {"python_scan": (platform.python_version(), scan)}
    with tempfile.NamedTemporaryFile("w") as file:
        while (line := sys.stdin.readline()).strip():
            file.write(line)
        file.flush()
        contenders["sqlite"] = load_sqlite(file.name)
        try:
            contenders["duckdb"] = load_duckdb(file.name)
        except ImportError:
            print("troupe-bench: skipping DuckDB, which Python cannot import (see --python)", file=sys.stderr)
    print(json.dumps({name: version for name, (version, _) in contenders.items()}), flush=True)
    for line in sys.stdin:
        _, answer = contenders[json.loads(line)]
        print(json.dumps(answer()), flush=True)


main()
