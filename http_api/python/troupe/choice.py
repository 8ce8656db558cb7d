"""Chooses the node for each attempt: the same one until it fails, or until a healthy one is clearly nearer.

Requests never wait for a measurement. They start the probes that are due and collect the finished ones, so an
idle client does nothing. While all nodes are equally near, the measurements change nothing: a failure leads to
the next node in the given order, whether that is healthy or not.
"""

import math
import os
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from .probe import NEAR, Measurement, Probe, stop, stop_all

# A client that is created for one request gains nothing from probes. Many such clients would use up the anonymous
# requests that a node allows their address, and the node would then refuse their connections too.
FIRST_PROBE_DELAY = 1.0
HEALTHY_INTERVAL = 60.0
UNHEALTHY_INTERVAL = 5.0
# A node's distance is the least of this many measurements, so that a busy moment does not make it far.
HISTORY = 3
# After failing a request, a node counts as unhealthy for at least this long. It may be ready and still fail
# requests, so the time doubles whenever it fails again within `PROBATION` of the end of its quarantine.
FIRST_QUARANTINE = 10.0
MAX_QUARANTINE = 120.0
PROBATION = 60.0

# One for all clients, so that a fork can hold it. Probes never take it.
_mutex = threading.RLock()


def _before_fork() -> None:
    """A child would inherit the sockets of running probes, and their locks in the resolver and the TLS library."""
    _mutex.acquire()
    stop_all()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_mutex.release, after_in_child=_mutex.release)


@dataclass
class _Candidate:
    """What is known about one node."""

    new_probe: Callable[[], Probe]
    probe_at: float
    """When the next probe is due. Infinite while the running one is to decide whether the node is healthy."""
    probe: Probe | None = None
    round_trips: deque[float] = field(default_factory=lambda: deque(maxlen=HISTORY))
    distance: float | None = None
    jitter: float = 0
    is_healthy: bool = False
    quarantine: float = FIRST_QUARANTINE
    probation_ends_at: float = -math.inf

    def is_farther_than(self, other: _Candidate) -> bool:
        if self.distance is None or other.distance is None:
            return False
        return self.distance - self.jitter - other.distance > NEAR

    def differs_from(self, other: _Candidate) -> bool:
        return self.is_farther_than(other) or other.is_farther_than(self)

    def refresh(self, now: float) -> None:
        if self.probe and not self.probe.is_alive():
            self._record(self.probe.result, now)
            self.probe = None
        if not self.probe and now >= self.probe_at:
            probe = self.new_probe()
            try:
                probe.start()
            except RuntimeError:
                # The process is exiting, or has no thread to spare. The request can still succeed.
                self.probe_at = now + UNHEALTHY_INTERVAL
            else:
                self.probe, self.probe_at = probe, math.inf

    def fail(self, now: float) -> None:
        if now >= self.probation_ends_at:
            self.quarantine = FIRST_QUARANTINE
        elif self.is_healthy:
            self.quarantine = min(2 * self.quarantine, MAX_QUARANTINE)
        self.is_healthy = False
        self.probe_at = now + self.quarantine
        self.probation_ends_at = self.probe_at + PROBATION

    def _record(self, result: Measurement | None, now: float) -> None:
        if result and result.round_trip is not None:
            self.round_trips.append(result.round_trip)
            self.distance, self.jitter = min(self.round_trips), result.jitter
        if self.probe_at != math.inf:
            # A request has failed since the probe began.
            return
        self.probe_at = now
        if result:
            self.is_healthy = result.is_ready
            self.probe_at += HEALTHY_INTERVAL if result.is_ready else UNHEALTHY_INTERVAL


class Choice:
    """Chooses among nodes by their index. `new_probes` has a function for each node."""

    def __init__(self, new_probes: Sequence[Callable[[], Probe]], clock: Callable[[], float] = time.monotonic) -> None:
        self._nodes = [_Candidate(new_probe, clock() + FIRST_PROBE_DELAY) for new_probe in new_probes]
        self._clock = clock
        self._current = 0

    def pick(self) -> int:
        """Returns the node for the next attempt."""
        if len(self._nodes) == 1:
            return 0
        with _mutex:
            if self.is_far(self._current):
                self._current = next(index for index in self._near_nodes() if self._nodes[index].is_healthy)
            return self._current

    def is_far(self, index: int) -> bool:
        """Returns whether a healthy node is clearly nearer than this one."""
        if len(self._nodes) == 1:
            return False
        with _mutex:
            now = self._clock()
            for node in self._nodes:
                node.refresh(now)
            best = self._best()
            return best is not None and self._nodes[index].is_farther_than(best)

    def leave(self, index: int) -> None:
        """Notes that a node has failed a request, and moves on from it."""
        if len(self._nodes) == 1:
            return
        with _mutex:
            self._nodes[index].fail(self._clock())
            # Threads that fail together must not skip the next node.
            if self._current == index:
                self._current = self._near_nodes()[0]

    def close(self) -> None:
        """Ends the running probes. A later request starts them again."""
        with _mutex:
            probes = [node.probe for node in self._nodes if node.probe]
        stop(probes)

    def _best(self) -> _Candidate | None:
        """Returns the nearest healthy node."""
        return min((node for node in self._nodes if node.is_healthy), key=lambda node: node.distance or 0, default=None)

    def _near_nodes(self) -> list[int]:
        """Returns the nodes that are as near as the best healthy one, in order from the one after the current.

        That leaves out much nearer nodes too: all of those are unhealthy, and would use up a request's time.
        """
        best, count = self._best(), len(self._nodes)
        order = [(self._current + step) % count for step in range(1, count + 1)]
        near = [index for index in order if best is None or not self._nodes[index].differs_from(best)]
        if len(near) == count:
            # The cluster seems to be in one place, so a node that has never answered is probably there too.
            return order
        return [index for index in near if self._nodes[index].distance is not None]
