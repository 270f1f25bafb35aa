"""Tests of the decompression of binary messages."""

import unittest
import zlib

from rollcall._inflate import inflate


class Inflating(unittest.TestCase):
    def test_text_arrives_whole(self):
        self.assertEqual(inflate("{}", 10), "{}")
        self.assertEqual(inflate(zlib.compress("名前".encode()), 10), "名前")

    def test_damaged_truncated_and_oversized_messages_end_the_connection(self):
        for data in [b"x\x9cdamaged", zlib.compress(b"abc")[:-1], zlib.compress(b"a" * 11), zlib.compress(b"\xff")]:
            self.assertRaises(ConnectionError, inflate, data, 10)
