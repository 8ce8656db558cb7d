"""Which node a client chooses, given made-up measurements and a clock that only the test moves."""

import random
import unittest
from functools import partial

from troupe.choice import (
    FIRST_PROBE_DELAY,
    FIRST_QUARANTINE,
    HEALTHY_INTERVAL,
    HISTORY,
    MAX_QUARANTINE,
    PROBATION,
    UNHEALTHY_INTERVAL,
    Choice,
)
from troupe.probe import Measurement

DEAD = Measurement(None, False)


def ready(milliseconds):
    return Measurement(milliseconds / 1000, True)


def unready(milliseconds):
    return Measurement(milliseconds / 1000, False)


class FakeProbe:
    def __init__(self, world, index):
        self.world, self.index, self.result = world, index, world.nodes[index]

    def start(self):
        if self.world.is_out_of_threads:
            raise RuntimeError("can't start new thread")
        self.world.probed.append(self.index)

    def is_alive(self):
        return self.index in self.world.stuck


class World:
    def __init__(self, *nodes):
        self.nodes, self.now, self.probed, self.stuck, self.is_out_of_threads = list(nodes), 0, [], set(), False
        self.choice = Choice([partial(FakeProbe, self, index) for index in range(len(nodes))], lambda: self.now)

    def after(self, seconds):
        """Returns the choice once the probes that are due after `seconds` have ended."""
        self.now += seconds
        self.choice.pick()
        return self.choice.pick()

    def begin(self):
        return self.after(FIRST_PROBE_DELAY)

    def fail(self, times=1):
        """Fails attempts, and returns the node that follows each."""
        chosen = []
        for _ in range(times):
            self.choice.leave(self.choice.pick())
            chosen.append(self.choice.pick())
        return chosen

    def seconds_until(self, index):
        return next(seconds for seconds in range(1, 1000) if self.after(1) == index)


class Choosing(unittest.TestCase):
    def test_the_first_of_the_nearest_healthy_nodes_is_chosen(self):
        self.assertEqual(World(ready(200), ready(80), DEAD, unready(1), ready(9), ready(1)).begin(), 4)

    def test_only_more_than_ten_milliseconds_count(self):
        self.assertEqual(World(ready(89), ready(80)).begin(), 0)
        self.assertEqual(World(ready(91), ready(80)).begin(), 1)

    def test_a_difference_that_jitter_can_explain_does_not_count(self):
        self.assertEqual(World(Measurement(0.025, True, jitter=0.020), ready(1)).begin(), 0)
        self.assertEqual(World(Measurement(0.090, True, jitter=0.020), ready(1)).begin(), 1)
        self.assertEqual(World(ready(80), Measurement(0.080, True, jitter=0.020)).begin(), 0)

    def test_a_node_that_has_never_answered_comes_last_if_distances_differ(self):
        world = World(ready(1), DEAD, ready(100))
        self.assertEqual([world.begin(), *world.fail(3)], [0, 2, 0, 1])

    def test_a_cluster_in_one_place_keeps_the_given_order_whatever_happens(self):
        for seed in range(50):
            seeded, world, expected = random.Random(seed), World(*[DEAD] * 4), 0
            for _ in range(200):
                trip = seed * 3 + seeded.uniform(0, 9.9)
                world.nodes[seeded.randrange(4)] = seeded.choice([ready(trip), unready(trip), DEAD])
                if seeded.random() < 0.5:
                    world.choice.leave(failed := seeded.randrange(4))
                    expected = (expected + (failed == expected)) % 4
                self.assertEqual(world.after(seeded.choice([0, 1, 100])), expected, seed)

    def test_a_failover_tries_each_near_node_once_and_then_the_far_ones(self):
        world = World(ready(100), ready(1), ready(200), ready(2))
        self.assertEqual([world.begin(), *world.fail()], [1, 3])
        self.assertEqual(world.after(HEALTHY_INTERVAL), 3)
        self.assertEqual(world.fail(7), [1, 0, 2, 3, 0, 1, 2])

    def test_a_node_that_serves_is_not_left_because_of_its_probes(self):
        for verdict in unready(1), DEAD:
            world = World(ready(1), ready(100))
            world.begin()
            world.nodes[0] = verdict
            self.assertEqual(world.after(HEALTHY_INTERVAL), 0)

    def test_a_near_node_is_used_again_once_it_is_ready(self):
        world = World(ready(1), ready(100))
        self.assertEqual([world.begin(), *world.fail()], [0, 1])
        for world.nodes[0] in DEAD, unready(1):
            self.assertEqual(world.after(FIRST_QUARANTINE), 1)
        world.nodes[0] = ready(1)
        self.assertEqual(world.seconds_until(0), UNHEALTHY_INTERVAL)

    def test_a_ready_node_that_keeps_failing_is_avoided_for_longer_each_time(self):
        world, absences = World(ready(1), ready(100)), []
        world.begin()
        for served in 0, 0, 0, 0, 0, 0, PROBATION:
            world.after(served)
            # Threads that fail together count once.
            for _ in range(3):
                world.choice.leave(0)
            absences.append(world.seconds_until(0))
        self.assertEqual(absences, [10, 20, 40, 80, MAX_QUARANTINE, MAX_QUARANTINE, 10])

    def test_a_probe_from_before_a_failure_does_not_vouch_for_the_node(self):
        world = World(ready(1), ready(100))
        world.begin()
        world.stuck = {0}
        world.after(HEALTHY_INTERVAL)
        world.fail()
        world.stuck = set()
        self.assertEqual(world.seconds_until(0), FIRST_QUARANTINE)

    def test_a_node_is_far_only_after_several_slow_measurements(self):
        world = World(ready(1), ready(2))
        world.begin()
        world.nodes[0] = ready(100)
        self.assertEqual([world.after(HEALTHY_INTERVAL) for _ in range(HISTORY)], [0] * (HISTORY - 1) + [1])

    def test_a_stuck_probe_holds_up_nothing_and_gets_no_company(self):
        world = World(ready(100), DEAD, ready(1))
        world.stuck = {1}
        self.assertEqual([world.begin(), world.after(HEALTHY_INTERVAL)], [2, 2])
        self.assertEqual(world.probed.count(1), 1)

    def test_a_probe_that_is_cancelled_or_cannot_start_is_repeated(self):
        world = World(ready(100), None)
        world.is_out_of_threads = True
        self.assertEqual(world.begin(), 0)
        world.is_out_of_threads = False
        self.assertEqual(world.after(UNHEALTHY_INTERVAL), 0)
        world.nodes[1] = ready(1)
        self.assertEqual(world.after(0), 1)

    def test_probes_are_rare(self):
        single, several = World(ready(100)), World(ready(100), ready(1))
        self.assertEqual([single.begin(), *single.fail(), single.after(1000), single.probed], [0, 0, 0, []])
        self.assertEqual([several.after(0), several.probed], [0, []])
        for _ in range(int(HEALTHY_INTERVAL)):
            several.after(1)
        self.assertEqual(several.probed, [0, 1])
