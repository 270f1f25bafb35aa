"""Reconnects in simulated time after all connections have closed at once."""

import unittest
from collections import Counter
from math import ceil

from rollcall._round_trips import MAX_TIMEOUT_S
from test_session import Play


class Cut(Play):
    """A session that has lost its three connections and has begun its first attempt."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed=seed)
        for node in (1, 2, 3):
            self.welcome(node)
        self.wait(6)
        self.opened.clear()
        self.lose_all()
        self.next_attempt_s()

    def lose_all(self) -> None:
        for url in list(self.links):
            self.session.lost(self.now, self.links.pop(url), 1006, "")
        self.settle()

    def next_attempt_s(self) -> float:
        """Runs until the session opens a connection, and returns how long that took."""
        began = self.now
        before = len(self.opened)
        while len(self.opened) == before and self.now < began + 60:
            self.wait(self.session.deadline() - self.now)
        return round(self.now - began, 6)

    def finish(self, url: str, step_s: float, round_trip_s: float = 0) -> None:
        """Completes an attempt, and answers its first `Ping` after a round trip."""
        link = self.links[url]
        self.wait(step_s)
        self.session.greet(self.now, link, None)
        self.settle()
        self.wait(step_s)
        self.answer(link, "Hello", "Welcome", {**self.session.welcome, "node": int(url[-1])})
        self.now += round_trip_s
        self.pong(link)


def returned(seed: int, step_s: float, round_trip_s: float = 0) -> Cut:
    """A session that has returned on its first attempt, whose socket and `Welcome` have each taken `step_s`."""
    play = Cut(seed)
    [url] = play.links
    play.finish(url, step_s, round_trip_s)
    return play


class StormTest(unittest.TestCase):
    def test_a_busy_server_causes_no_further_attempt(self) -> None:
        self.assertEqual({len(returned(seed, 2.9).opened) for seed in range(50)}, {1})

    def test_first_attempts_spread_over_the_servers(self) -> None:
        clients = Counter(Cut(seed).opened[0] for seed in range(300))
        self.assertGreater(min(clients[f"ws://{node}"] for node in (1, 2, 3)), 70)

    def test_the_second_place_passes_silent_servers(self) -> None:
        play = Cut(1)
        self.assertEqual([play.next_attempt_s(), play.next_attempt_s()], [3, 5])
        self.assertEqual((len(set(play.opened)), list(play.links)), (3, play.opened[::2]))

    def test_a_failed_attempt_or_a_single_loss_restores_the_usual_interval(self) -> None:
        for play in (Cut(1), returned(1, 1)):
            play.lose_all()
            self.assertLessEqual(play.next_attempt_s(), 0.25)

    def test_standbys_spread_over_a_minute_only_after_a_slow_reconnect(self) -> None:
        for step_s, first_s, last_s in ((0.2, 2, 3), (0.3, 11, 60)):
            seconds = {ceil(returned(seed, step_s).next_attempt_s()) for seed in range(200)}
            self.assertEqual(seconds, set(range(first_s, last_s + 1)))

    def test_a_new_client_delays_its_standbys_only_if_the_server_is_busy(self) -> None:
        for seed in range(20):
            quiet = Play(seed=seed)
            quiet.welcome(1)
            self.assertEqual(len(quiet.opened), 3)

            busy = Play(seed=seed)
            busy.pong(busy.welcome(1, busy=True))
            busy.wait(0.99)
            self.assertEqual(len(busy.opened), 1)
            while len(busy.opened) == 1 and busy.now < 103:
                busy.wait(0.01)
            self.assertCountEqual(busy.opened, ["ws://1", "ws://2", "ws://3"])

    def test_a_return_that_the_round_trip_explains_is_not_slow(self) -> None:
        cases = ((0.2, 0.55, 1, 3), (0.6, 1.2, 1, 3), (0.2, 0.65, 9, 60), (0.9, 2, 9, 60))
        for round_trip_s, step_s, first_s, last_s in cases:
            for seed in range(20):
                play = returned(seed, step_s, round_trip_s)
                play.lose_all()
                play.next_attempt_s()
                play.finish(play.opened[-1], step_s, round_trip_s)
                waited_s = play.next_attempt_s()
                self.assertTrue(first_s <= waited_s <= last_s, (round_trip_s, step_s, seed, waited_s))

    def test_a_round_trip_that_was_short_before_the_outage_explains_nothing(self) -> None:
        self.assertGreaterEqual(min(returned(seed, 1, 0.5).next_attempt_s() for seed in range(20)), 9)

    def test_a_late_response_opens_the_standbys_at_once(self) -> None:
        play = returned(1, 1)
        play.connect()
        self.assertEqual(play.next_attempt_s(), MAX_TIMEOUT_S)

    def test_a_late_heartbeat_opens_the_standbys(self) -> None:
        plays = [returned(seed, 1) for seed in range(20)]
        for play in plays:
            play.silent = frozenset(play.links.values())
        self.assertEqual(max(play.next_attempt_s() for play in plays), 7)

    def test_a_late_heartbeat_behind_a_load_balancer_ends_the_delay_too(self) -> None:
        members = [{"node": node, "url": "ws://1"} for node in (1, 2, 3)]
        for seed in range(20):
            play = Play(seed=seed)
            play.wait(0.6)
            link = play.welcome(1, members=members, busy=True)
            play.pong(link)

            play.silent = frozenset([link])
            play.wait(6.9)
            self.assertEqual(play.opened, ["ws://1"])
            play.wait(0.2)
            self.assertGreater(len(play.opened), 1)
