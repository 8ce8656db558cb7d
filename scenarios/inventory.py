"""A shop whose clerks are killed at random.

    inventory.py open URL…                 stocks the shelves
    inventory.py clerk NUMBER DIR URL…     takes orders and deliveries until DIR/stop exists
    inventory.py check DIR URL             checks that stock matches orders, each taken once

An order takes all of its items or none. A restarted clerk resumes the interrupted order by sending
the same request with the same Idempotency-Key.
"""

import json
import os
import random
import sys
import time

from transactions import Node, insist, lines, scan

ARTICLES = 16
OPENING = 40


def shelf(article):
    """Returns an item's key. The first character varies, to spread items across Regions."""
    return f"{chr(0x30 + article * 4)}/stock/{article:02}"


def request(clerk, count):
    """Builds a clerk's order number `count`, deterministically."""
    rng = random.Random(f"{clerk}/{count}")
    if rng.random() < 0.2:
        goods = {rng.randrange(ARTICLES): 20}
        row, conditions, sign = f"delivery/{clerk}/{count:05}", [], 1
    else:
        goods = {article: rng.randint(1, 4) for article in rng.sample(range(ARTICLES), rng.randint(1, 3))}
        conditions = [{"key": shelf(article), "value": {"ge_int": n}} for article, n in goods.items()]
        row, sign = f"order/{clerk}/{count:05}", -1
    steps = [{"add": {"key": shelf(article), "by": sign * n}} for article, n in goods.items()]
    # `insert` fails if the row exists, which exposes an order that is taken twice.
    steps.append({"insert": {"key": row, "value": {"json": goods}}})
    return row, {"if": conditions, "then": steps}


def clerk(number, folder, *urls):
    nodes, rng = [Node(url) for url in urls], random.Random()
    path = os.path.join(folder, f"clerk-{number}")
    open(path, "a", encoding="utf-8").close()
    count = len(lines(folder, f"clerk-{number}"))
    with open(path, "a", encoding="utf-8") as journal:
        while not os.path.exists(os.path.join(folder, "stop")):
            row, body = request(number, count)
            headers = {"Idempotency-Key": f'"{row}"'}
            status = 0
            while status != 200:
                status, reply = rng.choice(nodes).ask("POST", "/v1/txn?timeout=4s", body, headers)
                if reply.get("outcome") == "not_applied":
                    sys.exit(f"{row}: {status} {reply}")
                if status != 200:
                    time.sleep(0.02)
            journal.write(f"{row} {'taken' if reply['succeeded'] else 'refused'}\n")
            journal.flush()
            count += 1


def check(folder, url):
    nodes = [Node(url)]
    expected, found = dict.fromkeys(range(ARTICLES), OPENING), {}
    for prefix, sign in [("order/", -1), ("delivery/", 1)]:
        for row in scan(nodes, prefix):
            found[row["key"]] = "taken"
            for article, n in json.loads(row["value"]).items():
                expected[int(article)] += sign * n
    keys = [shelf(article) for article in range(ARTICLES)]
    rows = insist(nodes, "POST", "/v1/kv/get", {"keys": keys})["items"]
    stock = {article: int(row["value"]) for article, row in enumerate(rows)}
    if stock != expected:
        sys.exit(f"the stock is {stock}, but the orders imply {expected}")
    if min(stock.values()) < 0:
        sys.exit(f"items were oversold: {stock}")
    names = [name for name in os.listdir(folder) if name.startswith("clerk-")]
    answers = dict(line for name in names for line in lines(folder, name))
    taken = {row: "taken" for row, answer in answers.items() if answer == "taken"}
    if taken != found:
        sys.exit(f"clerks and shop disagree on {sorted(taken.items() ^ found.items())[:9]}")
    print(f"  {len(taken)} orders and deliveries were taken once each, {len(answers) - len(taken)} orders rejected")


def open_shop(*urls):
    rows = [{"key": shelf(article), "value": str(OPENING)} for article in range(ARTICLES)]
    insist([Node(url) for url in urls], "POST", "/v1/kv/put", {"items": rows})


if __name__ == "__main__":
    {"open": open_shop, "clerk": clerk, "check": check}[sys.argv[1]](*sys.argv[2:])
