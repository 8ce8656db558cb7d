"""Builds an index through one URL while documents change through another, and checks the queries that use it."""

import json
import os
import random
import subprocess
import sys
import time
import urllib.request
from collections import Counter

ADMIN, CLIENT = sys.argv[1:]
TROUPE = [os.environ["TROUPE_BIN"], "--url", ADMIN, "--output", "json"]
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))
KEYS = [f"user/{number:04}" for number in range(3000)]
CITIES = ["Accra", "Cairo", "Kyoto", "Lima", "Oslo", "Perth", "Quito", "Rome"]
FILTER = {"where": "json.city == 'Oslo' && json.age >= 80", "select": "key"}
users = {}


def troupe(*arguments):
    return json.loads(subprocess.check_output([*TROUPE, *arguments]))


def post(path, body):
    with OPENER.open(f"{CLIENT}{path}?timeout=25s", json.dumps(body).encode(), timeout=60) as response:
        return json.load(response)


def put(keys):
    users.update({key: {"city": random.choice(CITIES), "age": random.randrange(100)} for key in keys})
    post("/v1/kv/put", {"items": [{"key": key, "value": {"json": users[key]}} for key in keys]})


def delete_one():
    key = random.choice(list(users))
    del users[key]
    post("/v1/kv/delete", {"keys": [key]})


def check(query, expected):
    """Compares the rows of a query, and returns its `explain`."""
    result = post("/v1/query", {"from": {"prefix": "user/"}, "explain": True, **query})
    assert result["rows"] == expected, f"{query}: {result['rows'][:9]} instead of {expected[:9]}"
    return result["explain"]


def check_filter():
    return check(FILTER, sorted([key] for key, it in users.items() if it["city"] == "Oslo" and it["age"] >= 80))


def wait_until(what, condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.1)


def build():
    for start in range(0, len(KEYS), 500):
        put(KEYS[start : start + 500])
    create = "index create by-city --prefix user/ --field json.city --field json.age --wait"
    with subprocess.Popen([*TROUPE, *create.split()], stdout=subprocess.DEVNULL) as command:
        while command.poll() is None:
            put(random.sample(KEYS, 3))
            delete_one()
            time.sleep(0.02)
    assert command.returncode == 0 and troupe("index", "get", "by-city")["state"] == "ready"


def check_plans():
    wait_until("the other node uses the index", lambda: check_filter()["index"] == "by-city")
    ages = sorted([it["age"]] for it in users.values() if it["city"] == "Lima")
    youngest = {"where": "json.city == 'Lima'", "select": "json.age", "order_by": "json.age", "limit": 5}
    for explain in check_filter(), check(youngest, ages[:5]):
        assert explain["index"] == "by-city" and explain["rows_scanned"] < len(users) / 10, explain

    counts = sorted(map(list, Counter(it["city"] for it in users.values()).items()))
    explain = check({"group_by": "json.city", "agg": [{"count": {}}], "index": "by-city"}, counts)
    assert {"index_scan", "stream_aggregate"} <= {it["name"] for it in explain["executors"]}, explain

    plain = troupe("query", "--prefix", "user/", "--where", FILTER["where"], "--no-index", "--no-cache", "--explain")
    assert (plain["explain"]["index"], plain["explain"]["rows_scanned"]) == (None, len(users)), plain["explain"]


def check_cache():
    def is_cached():
        explain = check({"agg": [{"count": {}}], "index": False}, [[len(users)]])
        return explain["cached_tasks"] == explain["tasks"]

    wait_until("a repeated query hits the cache", is_cached)
    delete_one()
    assert not is_cached(), "the cache survived a write"


def drop():
    troupe("index", "drop", "by-city")
    assert all(it["state"] == "dropping" for it in troupe("index", "list")["items"])
    wait_until("the other node stops using the index", lambda: check_filter()["index"] is None)
    # The rest of the scenario expects only the Unicode characters.
    post("/v1/kv/delete-range", {"prefix": "user/"})


random.seed(1)
build()
check_plans()
check_cache()
drop()
