"""A stand-in for a language model. Replace `generate` with the streaming call of a real one."""

import time
from collections.abc import Iterator

PARAGRAPHS = [
    "This text comes from a stand-in for a language model, so it is the same for every question. A Python process "
    "appends it, a few words at a time, to one key in the state of a room.",
    "Reload the page now. The text so far arrives as one value, and the rest follows as it is written. A second window "
    "or another device that opens this address sees the same. 🎉",
    "Stop works from any of them: it deletes a key on which each of the producer’s writes depends. If the producer "
    "dies instead, that key expires, and every page marks the answer as interrupted.",
]


def generate(question: str) -> Iterator[str]:
    """Yields about 12 words a second. A question with the word “long” gets 170 kB, and one with “fast” no pauses."""
    is_long, is_fast = "long" in question.lower(), "fast" in question.lower()
    for index, word in enumerate("\n\n".join(PARAGRAPHS * (300 if is_long else 1)).split(" ")):
        token = f" {word}" if index else word
        # An API that counts in UTF-16 can split an emoji between two tokens.
        yield from token.replace("🎉", "\ud83c|\udf89").split("|")
        if not is_fast:
            time.sleep(0.08)
