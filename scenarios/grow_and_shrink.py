"""Documents, clients and the checker for the grow-and-shrink scenario.

    grow_and_shrink.py documents COUNT             prints the documents for an import
    grow_and_shrink.py among DIR COUNT URL…        runs clients that also write notes among the documents
    grow_and_shrink.py elsewhere DIR COUNT URL…    runs clients that only read the documents

Clients run until DIR/stop exists. Nothing is retried: any request that fails ends the run.
"""

import collections
import hashlib
import itertools
import json
import os
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from transactions import Journal, Node

# These sort before and after the documents, so a transfer spans Regions as soon as there are two.
ACCOUNTS = ["account/a", "wallet/z"]
# Seconds between a client's requests, which leaves most of the CPU to the import.
PAUSE = 0.02


def key_of(number):
    return f"doc/{number:07}/body"


def body_of(number):
    """Returns 100 characters that do not compress well."""
    return hashlib.blake2b(b"%d" % number, digest_size=50).hexdigest()


def documents(count):
    for number in range(int(count)):
        sys.stdout.write(f'{{"key":"{key_of(number)}","value":"{body_of(number)}"}}\n')


def check(holds, problem):
    if not holds:
        raise AssertionError(problem)


class Client:
    """Sends each request through a random node."""

    def __init__(self, urls, count):
        self.nodes, self.count = [Node(url) for url in urls], count
        self.requests = 0

    def ask(self, method, path, body=None):
        status, reply = random.choice(self.nodes).ask(method, path, body)
        check(status in (200, 201), f"{method} {path} {json.dumps(body)}: {status} {reply}")
        self.requests += 1
        return reply

    def values(self, keys):
        return [item.get("value") for item in self.ask("POST", "/v1/kv/get", {"keys": keys})["items"]]


def reader(client):
    """Reads documents from all over the range, and checks that money is conserved."""
    while True:
        numbers = random.sample(range(client.count), 8)
        for number, value in zip(numbers, client.values([key_of(number) for number in numbers])):
            check(value in (None, body_of(number)), f"{key_of(number)} holds {value}")
        balances = client.values(ACCOUNTS)
        check(sum(int(balance or 0) for balance in balances) == 0, f"the balances are {balances}")
        yield


def writer(client, notes):
    """Writes a key and reads it back. With `notes`, each key is new and lies beside a document."""
    for turn in itertools.count():
        key = f"doc/{random.randrange(client.count):07}/note-{turn}" if notes else "visits"
        client.ask("POST", "/v1/kv/put", {"items": [{"key": key, "value": str(turn)}]})
        check(client.values([key]) == [str(turn)], f"the write to {key} was lost")
        if notes:
            notes.note(key)
        yield


def banker(client):
    """Transfers money in every kind of transaction. Each transfer must take effect exactly once."""
    balance = int(client.values(ACCOUNTS)[1] or 0)
    steps = [{"add": {"key": ACCOUNTS[0], "by": -1}}, {"add": {"key": ACCOUNTS[1], "by": 1}}]
    kinds = itertools.product([False, True], [{}, {"mode": "pessimistic"}, {"commit": "two_phase"}])
    for interactive, settings in itertools.cycle(kinds):
        if interactive:
            path = "/v1/txns/" + client.ask("POST", "/v1/txns", settings)["txn"]
            client.ask("POST", path + "/ops", {"ops": steps})
            time.sleep(PAUSE)
            client.ask("POST", path + "/commit")
        else:
            client.ask("POST", "/v1/txn", {"then": steps, **settings})
        balance += 1
        found = client.values(ACCOUNTS)
        check(found == [str(-balance), str(balance)], f"after {balance} transfers: {found}")
        yield


def checker(client):
    """Checks that the Regions of each key space cover it without a gap or an overlap."""
    while True:
        spaces = collections.defaultdict(list)
        for region in client.ask("GET", "/v1/regions?limit=1000&enc=hex")["items"]:
            spaces[region["range"]["space"]].append(region["range"])
        for ranges in (spaces["kv"], spaces["raw"]):
            starts, ends = ([it[bound] for it in ranges] for bound in ("start", "end"))
            check(ranges and starts + [None] == [None] + ends, f"a gap or an overlap: {ranges}")
        yield


def run(folder, count, urls, notes):
    stop = os.path.join(folder, "stop")

    def repeat(role, *arguments):
        client = Client(urls, count)
        try:
            for _ in role(client, *arguments):
                if os.path.exists(stop):
                    return f"{role.__name__} {client.requests}"
                time.sleep(PAUSE)
        except AssertionError as error:
            print(f"{role.__name__}: {error}", file=sys.stderr, flush=True)
            os._exit(1)

    with ThreadPoolExecutor(4) as pool:
        roles = [(reader,), (writer, notes), (banker,), (checker,)]
        running = [pool.submit(repeat, *role) for role in roles]
        print("  every request succeeded:", ", ".join(role.result() for role in running))


def main(command, *arguments):
    if command == "documents":
        return documents(*arguments)
    folder, count, *urls = arguments
    run(folder, int(count), urls, Journal(folder, "notes") if command == "among" else None)


if __name__ == "__main__":
    main(*sys.argv[1:])
