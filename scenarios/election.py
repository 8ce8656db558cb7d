"""Candidates for the election scenario.

    election.py DIR URL…     elects five leaders in turn, letting each one die
"""

import sys
import threading
import time

from transactions import Journal, Node

CANDIDATES = 8
TERMS = 5
TTL = 3
# Maximum number of seconds from the expiry of a lease to the next leader.
LATEST = 5


class Election:
    """Records when each leader was elected. A leader dies as soon as it wins."""

    def __init__(self, journal):
        self.journal = journal
        self.terms = []

    def is_over(self, now=None):
        now = now or time.monotonic()
        return len(self.terms) >= TERMS or (self.terms and now > self.terms[-1] + TTL + LATEST)

    def won(self):
        now = time.monotonic()
        # A win after the deadline does not count, even if the attempt started before it.
        if self.is_over(now):
            return
        if self.terms:
            self.journal.note("replaced", f"{now - self.terms[-1]:.1f}")
        self.terms.append(now)


def stand(node, election):
    """Locks the leader key and claims it if there is no leader."""
    status, reply = node.ask("POST", "/v1/txns", {"mode": "pessimistic", "ttl": "5s"})
    if status != 201:
        return
    path = f"/v1/txns/{reply['txn']}"
    status, reply = node.ask("POST", path + "/ops", {"ops": [{"get": {"key": "leader", "for_update": True}}]})
    time.sleep(0.03)
    if status != 200 or "missing" not in reply["results"][0]:
        node.ask("DELETE", path)
        return
    lease = node.ask("POST", "/v1/leases", {"ttl": f"{TTL}s"})[1].get("lease")
    put = {"put": {"key": "leader", "value": "x", "lease": lease}}
    if node.ask("POST", path + "/ops", {"ops": [put]})[0] == 200 and node.ask("POST", path + "/commit")[0] == 200:
        election.won()


def candidate(url, election):
    node = Node(url)
    while not election.is_over():
        stand(node, election)


def main():
    folder, urls = sys.argv[1], sys.argv[2:]
    election = Election(Journal(folder, "terms"))
    args = [(urls[i % len(urls)], election) for i in range(CANDIDATES)]
    candidates = [threading.Thread(target=candidate, args=one) for one in args]
    for one in candidates:
        one.start()
    for one in candidates:
        one.join()
    if len(election.terms) < TERMS:
        sys.exit(f"leader {len(election.terms)} was not replaced within {TTL + LATEST} s")


if __name__ == "__main__":
    main()
