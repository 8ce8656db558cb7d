"""Users of a session cache, for the sessions scenario.

    sessions.py DIR URL…     logs users in, keeps their sessions alive until DIR/stop exists, then falls silent
                             and waits until all sessions are gone; once DIR/crash exists, a random half of the
                             users stop early, each at a random moment
"""

import os
import random
import sys
import threading
import time

from transactions import Journal, Node

USERS = 12
TTL = 6
# The documented expiry delay is about two seconds, plus a full time to live after a failover.
LATEST = 8
NAMES = ("profile", "cart", "token")


class User(threading.Thread):
    """One user: a session with a time to live, and keys attached to the login's lease."""

    def __init__(self, number, urls, folder, journal, crashes):
        super().__init__(daemon=True)
        self.nodes = [Node(url) for url in urls]
        self.rng = random.Random(number)
        self.folder, self.journal = folder, journal
        self.session = f"session/{number:02}"
        self.keys = [f"{chr(0x61 + number * 2)}/{name}/{number:02}" for name in NAMES]
        self.crashes = crashes
        self.lease = None
        self.errors = []

    def ask(self, method, path, body=None):
        return self.rng.choice(self.nodes).ask(method, path + "timeout=2s", body)

    def log_in(self):
        while True:
            status, reply = self.ask("POST", "/v1/leases?", {"ttl": f"{TTL}s"})
            if status != 201:
                continue
            lease = reply["lease"]
            steps = [{"put": {"key": key, "value": "x", "lease": lease}} for key in self.keys]
            steps.append({"put": {"key": self.session, "value": "x", "ttl": f"{TTL}s"}})
            began = time.monotonic()
            status, _ = self.ask("POST", "/v1/txn?", {"then": steps})
            if status == 200:
                self.lease, self.lease_sure, self.session_sure = lease, began, began
                return

    def use(self):
        """Sends keep-alives and checks that no key expires within TTL of an acknowledged one."""
        began = time.monotonic()
        if self.ask("POST", f"/v1/leases/{self.lease}/keepalive?")[0] == 200:
            self.lease_sure = began
        began = time.monotonic()
        if self.ask("PATCH", f"/v1/kv/keys/{self.session}?ttl={TTL}s&")[0] == 200:
            self.session_sure = began
        status, reply = self.ask("POST", "/v1/kv/get?", {"keys": [self.session, *self.keys]})
        now = time.monotonic()
        if status != 200:
            return
        sure = [self.session_sure] + [self.lease_sure] * len(self.keys)
        for row, since in zip(reply["items"], sure):
            if "missing" in row and now < since + TTL:
                self.errors.append(f"{row['key']} was gone {now - since:.1f} s after a keep-alive")
        self.journal.note("used", self.session)

    def fall_silent(self):
        """Waits until all of the user's keys have expired."""
        silent = time.monotonic()
        while True:
            status, reply = self.ask("POST", "/v1/kv/get?", {"keys": [self.session, *self.keys]})
            late = time.monotonic() - silent
            if status == 200 and all("missing" in row for row in reply["items"]):
                self.journal.note("gone", f"{late:.1f}")
                return
            if late > TTL + LATEST:
                self.errors.append(f"{late:.1f} s after the last keep-alive: {reply}")
                return
            time.sleep(0.1)

    def has_signal(self, name):
        return os.path.exists(os.path.join(self.folder, name))

    def run(self):
        self.log_in()
        while not self.has_signal("stop"):
            if self.crashes and self.has_signal("crash") and self.rng.random() < 0.4:
                break
            self.use()
            time.sleep(0.2 + self.rng.random() * 0.3)
        self.fall_silent()


def main():
    folder, urls = sys.argv[1], sys.argv[2:]
    journal = Journal(folder, "sessions")
    victims = random.sample(range(USERS), USERS // 2)
    users = [User(number, urls, folder, journal, number in victims) for number in range(USERS)]
    for user in users:
        user.start()
    for user in users:
        user.join()
    errors = [error for user in users for error in user.errors]
    if errors:
        sys.exit("\n".join(errors[:10]))


if __name__ == "__main__":
    main()
