"""Workers for the queue scenario.

    workers.py fill DIR URL        stores the jobs
    workers.py work DIR URL…       processes jobs until the queue is empty
    workers.py check DIR URL       checks that each job was done once and the queue is empty
"""

import collections
import random
import sys
import time

from transactions import Journal, Node, insist

JOBS = 300


def job(number):
    """Returns the zero-padded name of a job."""
    return f"{number:03}"


def fill(nodes):
    items = [{"key": f"jobs/{job(number)}", "value": "to do"} for number in range(JOBS)]
    insist(nodes, "POST", "/v1/kv/put", {"items": items})


def commit(nodes, path):
    """Retries a commit until its outcome is known. A commit is safe to repeat on any node."""
    for attempt in range(200):
        status, reply = nodes[attempt % len(nodes)].ask("POST", path + "/commit")
        if status not in (0, 503, 504):
            return status, reply
        time.sleep(0.05)
    sys.exit(f"no response to the commit of {path}")


def do_one(nodes, rng, journal):
    """Takes a job and stores its result in one transaction. Returns False if the queue is empty."""
    node = rng.choice(nodes)
    status, reply = node.ask("POST", "/v1/txns", {"ttl": "2s"})
    if status != 201:
        return True
    path = f"/v1/txns/{reply['txn']}"
    take = {"ops": [{"take": {"prefix": "jobs/", "limit": 1}}]}
    status, reply = node.ask("POST", path + "/ops", take)
    if status == 200 and not reply["results"][0]["items"]:
        node.ask("DELETE", path)
        time.sleep(0.02)
        return reply["results"][0]["stopped_by"] != "end"
    if status == 200:
        name = reply["results"][0]["items"][0]["key"].removeprefix("jobs/")
        time.sleep(rng.random() * 0.02)
        status, reply = node.ask("POST", path + "/ops", {"ops": [{"add": {"key": f"done/{name}", "by": 1}}]})
    if status == 200:
        status, reply = commit(nodes, path)
    if status == 200 and reply["state"] == "committed":
        journal.note("done", name)
    elif status == 409:
        journal.note("race", reply["code"])
    return True


def work(folder, nodes):
    rng = random.Random()
    journal = Journal(folder, f"worker-{rng.getrandbits(64):016x}")
    while do_one(nodes, rng, journal):
        pass


def check(nodes):
    rows = insist(nodes, "GET", "/v1/kv/scan?prefix=done/&limit=1000")["items"]
    counts = collections.Counter(row["value"] for row in rows)
    if counts != {"1": JOBS}:
        sys.exit(f"expected {JOBS} jobs done once each; jobs by times done: {dict(counts)}")
    left = insist(nodes, "GET", "/v1/kv/scan?prefix=jobs/")["items"]
    if left:
        sys.exit(f"jobs left in the queue: {left}")


def main():
    command, folder, urls = sys.argv[1], sys.argv[2], sys.argv[3:]
    nodes = [Node(url) for url in urls]
    if command == "work":
        work(folder, nodes)
    else:
        {"fill": fill, "check": check}[command](nodes)


if __name__ == "__main__":
    main()
