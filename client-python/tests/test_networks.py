"""The session on slow connections, behind load balancers and under bursts, with scripted servers."""

import unittest
from typing import Any

from rollcall import Failover
from rollcall._calls import MOST_CALLS
from rollcall._feed import Cursor
from test_session import Play, code

ANN = {"username": "ann", "device": "d"}


def connected() -> tuple[Play, int, list[int]]:
    """Returns a session with three servers, its primary connection, and the others."""
    play = Play()
    links = [play.welcome(node) for node in (1, 2, 3)]
    play.connect()
    [home] = [link for link in links if play.asked(link, "ConnectUser")]
    play.answer(home, "ConnectUser", "Connected", {"revision": 1})
    return play, home, [link for link in links if link != home]


def update(play: Play, i: int) -> int:
    return play.call("ConnectUser", {**ANN, "meta": {"i": i}})


def welcome_through_balancer(play: Play, node: int) -> int:
    link = play.links[f"ws://{node}"] = play.links.pop("ws://1")
    play.welcome(node, members=[{"node": it, "url": "ws://1"} for it in (2, 3, 4)])
    return link


class NetworkTest(unittest.TestCase):
    def test_a_standby_connection_is_opened_through_the_same_url(self) -> None:
        play = Play()
        first = welcome_through_balancer(play, 2)
        play.wait(1)
        second = welcome_through_balancer(play, 3)
        play.wait(100)
        self.assertEqual(play.opened, ["ws://1"] * 2)
        play.connect()
        home, standby = (first, second) if play.asked(first, "ConnectUser") else (second, first)
        play.say(home, "GoingAway", {"reason": "drain", "retry_after_ms": 60_000})
        self.assertTrue(play.asked(standby, "ConnectUser"))
        self.assertEqual(play.events[-1], Failover("ws://1", "ws://1", "the server is shutting down"))

    def test_failing_discovery_attempts_back_off(self) -> None:
        play = Play()
        welcome_through_balancer(play, 2)
        play.wait(600)
        self.assertIn(len(play.opened), range(10, 25))

    def test_a_download_is_repeated_only_once_it_stalls(self) -> None:
        play, home, others = connected()
        call, _ = play.session.subscribe(play.now, {"all": True})
        play.settle()
        [request] = play.asked(home, "Subscribe")
        play.granted(home, 1, more=True)
        for _ in range(10):
            play.wait(2)
            play.say(home, "Users", {"users": [], "more": True}, request["id"])
        self.assertFalse(any(play.asked(link, "Subscribe") for link in others))
        play.wait(3)
        [other] = [link for link in others if play.asked(link, "Subscribe")]
        play.granted(other, 1)
        self.assertEqual(play.done[call], {})

    def test_superseded_updates_succeed_and_do_not_count_as_pending(self) -> None:
        play, home, _ = connected()
        calls = [update(play, i) for i in range(MOST_CALLS + 10)]
        play.answer(home, "ConnectUser", "Connected", {"revision": 2})
        self.assertEqual([it["payload"]["meta"] for it in play.asked(home, "ConnectUser")], [{"i": len(calls) - 1}])
        play.answer(home, "ConnectUser", "Connected", {"revision": 3})
        self.assertEqual({play.done[call]["revision"] for call in calls[1:]}, {3})

    def test_an_invalid_update_does_not_fail_those_it_superseded(self) -> None:
        play, home, _ = connected()
        *valid, invalid = (update(play, i) for i in range(4))
        play.answer(home, "ConnectUser", "Connected", {"revision": 2})
        play.refuse(home, "ConnectUser", "too_large", retry=False)
        self.assertEqual(play.asked(home, "ConnectUser")[0]["payload"]["meta"], {"i": 2})
        play.answer(home, "ConnectUser", "Connected", {"revision": 3})
        self.assertEqual([play.done[call]["revision"] for call in valid], [2, 3, 3])
        self.assertEqual(code(play.done[invalid]), "too_large")

    def test_a_message_waits_for_a_rate_limited_predecessor(self) -> None:
        play, home, _ = connected()
        play.call("SendMessage", {**ANN, "data": 1})
        play.refuse(home, "SendMessage", "rate_limited", retry=True)
        play.call("SendMessage", {**ANN, "data": 2})
        play.call("DisconnectUser", ANN)
        self.assertEqual(play.sent[home], [])
        play.wait(0.25)
        first, second = play.sent[home]
        self.assertEqual((first["payload"]["data"], second["after"]), (1, first["id"]))

    def test_a_replay_moves_the_cursor_but_not_the_users(self) -> None:
        play, home, _ = connected()
        wanted: dict[str, Any] = {"all": True}
        _, feed = play.session.subscribe(play.now, wanted, Cursor(None, 10))
        play.settle()
        play.granted(home, 12)
        play.granted(home, 10, recovered=True)
        for revision, name in ((11, "gone"), (13, "new"), (14, "unread")):
            play.change(home, 1, revision, name)
        feed.read()
        self.assertEqual((str(feed.cursor), feed.here), ("c:11", {}))
        feed.read()
        feed.discard()
        self.assertEqual((str(feed.cursor), list(feed.here)), ("c:13", [("new", "d")]))
