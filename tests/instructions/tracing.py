#!/usr/bin/env python3
"""Counts the instructions that tracing and the history of figures add to each kind of request.

Usage: tracing.py TROUPE UNTRACED. The second binary has the feature `troupe-actors/untraced`.
Exits with 1 if any kind exceeds the budget.
"""
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
from count import count

BUDGET = 0.02
# One request in 1,000 is traced, and so many rounds include such requests.
ROUNDS = 100
# Far apart, or one demo could take the ports of the node that the other is restarting.
PORTS = [24100, 24500]


def mean_cost(node, operations, run):
    """Returns the mean, because a cheap round would have neither a trace nor a sample for the history."""
    run()
    before = node.executed()
    for _ in range(ROUNDS):
        run()
    return (node.executed() - before) // (ROUNDS * operations)


def counts_of(troupe, port):
    with tempfile.TemporaryDirectory() as folder, Path(folder, "log").open("a") as log:
        try:
            return count(troupe, folder, log, mean_cost, [f"--http-port={port}", f"--grpc-port={port + 20}"])
        except Exception:
            print(Path(log.name).read_text()[-5000:], file=sys.stderr)
            raise


def main(traced, untraced):
    # Timers add instructions while time passes, so both builds must meet the same load on the machine.
    with ThreadPoolExecutor() as threads:
        counts, bare = threads.map(counts_of, [traced, untraced], PORTS)
    added = {name: counts[name] / bare[name] - 1 for name in counts}
    print(f"{'OPERATION':22}{'INSTRUCTIONS':>13}{'UNTRACED':>11}{'ADDED':>8}")
    for name, share in added.items():
        print(f"{name:22}{counts[name]:13,}{bare[name]:11,}{share:+8.1%}")
    if costly := [name for name, share in added.items() if share > BUDGET]:
        sys.exit(f"over {BUDGET:.0%}: {', '.join(costly)}")


if __name__ == "__main__":
    main(*sys.argv[1:])
