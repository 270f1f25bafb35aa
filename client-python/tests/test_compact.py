"""Decoding of the compact envelope."""

import unittest

from rollcall._compact import Decoder
from test_session import Play


class CompactTest(unittest.TestCase):
    def test_a_short_message_continues_from_the_previous_one(self) -> None:
        decoder = Decoder()
        transient = {"subscription": 1, "store": False}
        for array, username, device, revision, time, others in [
            ([1, "a/b/ann", 7, 5998, 70_100, "tv", {"store": False}], "a/b/ann", "tv", 5998, 70_100, transient),
            (["bob", 7, 999, 133], "a/b/bob", "default", 5999, 70_133, transient),
            (["ann", 7, 6000, 166, "tv"], "a/b/ann", "tv", 6000, 70_166, transient),
            (["ann", 7, 1, 71_000], "a/b/ann", "default", 6001, 71_000, transient),
            ([2, "eve", 7, 12, 71_000], "eve", "default", 12, 71_000, {"subscription": 2}),
            (["joe", 7, 13, 1], "joe", "default", 13, 71_001, {"subscription": 2}),
        ]:
            payload = {"username": username, "device": device, "data": 7, "revision": revision, "sent_at_ms": time}
            self.assertEqual(decoder.expand(array), {"type": "Message", "payload": {**payload, **others}})

    def test_sent_keeps_its_id_and_all_fields(self) -> None:
        expected = {"type": "Sent", "id": 9, "payload": {"revision": 0, "later": False}}
        self.assertEqual(Decoder().expand([9, 0, {"later": False}]), expected)

    def test_a_state_change_continues_from_the_previous_one(self) -> None:
        decoder = Decoder()
        context = {"subscription": 1, "room": "r", "by": "ann", "operation": "set", "affixes": ["s/", "/x"]}
        run = [{"key": "s/a/x", "revision": 5999, "more": True}, {"key": "s/b/x", "revision": 6000}]
        for array, changes in [
            ([context, "a", None, 5997], [{"key": "s/a/x", "set": None, "revision": 5997, "by": "ann"}]),
            (["b", 7, 998], [{"key": "s/b/x", "set": 7, "revision": 5998, "by": "ann"}]),
            ([{"by": None, "operation": "delete"}, ["a", "b"], True, 999], [{**it, "delete": True} for it in run]),
            (["c", True, 1], [{"key": "s/c/x", "delete": True, "revision": 6001}]),
            ([{"subscription": 1}, "c", True, 2], [{"key": "s/c/x", "delete": True, "revision": 2}]),
        ]:
            expected = [{"type": "StateChanged", "payload": {"subscription": 1, "room": "r", **it}} for it in changes]
            self.assertEqual(decoder.expand_all(array), expected)

    def test_an_invalid_array_closes_the_connection(self) -> None:
        for text in ("[]", "[1]", "[1,2,3]", '["ann",1,2,3]', "[1,2,3,4]", "[1,2,3,4,5]", '["a",1,2]', '[{},"a",1,2]'):
            play = Play()
            link = play.welcome(1)
            play.session.received(play.now, link, text)
            play.settle()
            self.assertNotIn(link, play.links.values(), text)
