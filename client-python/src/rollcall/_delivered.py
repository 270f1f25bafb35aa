"""Finds the deletions, edits and reactions that a subscription missed during a gap, by comparing with the history."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

from ._amendments import react, reactions_only_in
from ._types import Amendment, Change, Deleted, Edited, Evicted, EvictedMessage, Message, Reacted, Reactions

MOST_REMEMBERED = 1000
MOST_DOUBTED = 4000
"""The limit while the messages of lists are compared, which the messages after a gap must not displace."""


class Known(NamedTuple):
    """A message's history, which is a room's or a user's, its time, its last edit and its reactions."""

    room: str
    user: str | None
    sent_at_ms: int
    edit_revision: int
    reactions: Reactions
    is_outdated: bool = False
    """The message is from an earlier cluster incarnation."""


class Delivered:
    """The newest stored messages that a subscription has received, or that its handle has read in pages."""

    def __init__(self, has_reactions: bool) -> None:
        self.is_enabled = True
        self.lists: list[Callable[[], dict[int, Known]]] = []
        """Each returns what a message list shows, which may be older than the remembered messages."""
        self._has_reactions = has_reactions
        self._overtaken: set[tuple[int, str, str]] = set()
        """The reactions that changed since the page in flight was requested."""
        self._messages: OrderedDict[int, Known] = OrderedDict()
        """By revision, in the order in which they are forgotten."""
        self._doubted: set[int] = set()
        """The messages from before a gap that have not been compared yet."""
        self._asked: list[int] | None = None
        """The messages that the page in flight is for. A further gap empties the list, as the page may predate it."""

    def copy(self) -> Delivered:
        copy = Delivered(self._has_reactions)
        copy.is_enabled, copy.lists = self.is_enabled, self.lists
        copy._messages, copy._doubted = self._messages.copy(), self._doubted.copy()
        return copy

    def note(self, change: Change | Amendment) -> Evicted | None:
        """Takes an event. Returns the eviction of a message whose revision a reset cluster has used again."""
        if isinstance(change, Deleted):
            self._forget(change.deleted)
        elif isinstance(change, Edited) and (before := self._messages.get(change.edited)):
            self._messages[change.edited] = before._replace(edit_revision=change.revision)
        elif isinstance(change, Reacted) and (before := self._messages.get(change.reacted)):
            self._messages[change.reacted] = before._replace(reactions=react(before.reactions, change))
            if self._asked:
                self._overtaken.add((change.reacted, change.key, change.by))
        elif isinstance(change, Message) and change.store and change.to is None and self.is_enabled:
            before = self._forget(change.revision)
            self._messages[change.revision] = known(change)
            while len(self._messages) > (MOST_DOUBTED if self.lists and self._doubted else MOST_REMEMBERED):
                self._forget(next(iter(self._messages)))
            if before and before.sent_at_ms != change.sent_at_ms:
                return Evicted((EvictedMessage(change.revision, before.sent_at_ms),))
        return None

    def note_page(self, messages: Sequence[Message]) -> None:
        """Remembers the messages of a page, as far as the delivered ones leave space."""
        for message in reversed(messages):
            if message.revision not in self._messages and len(self._messages) < MOST_REMEMBERED:
                self._messages[message.revision] = known(message)
                self._messages.move_to_end(message.revision, last=False)

    def doubt(self, is_new_cluster: bool = False) -> None:
        """Starts comparing all messages."""
        for shown in self.lists:
            self._messages = OrderedDict({**shown(), **self._messages})
        self._doubted = set(self._messages)
        self._asked = None if self._asked is None else []
        if is_new_cluster:
            self._messages = OrderedDict((at, it._replace(is_outdated=True)) for at, it in self._messages.items())

    def request(self) -> dict[str, Any] | None:
        """Returns the next `GetMessages` payload, unless one is in flight. `take_page` must follow."""
        if self._asked is not None or not self._doubted:
            return None
        newest = max(self._doubted)
        room, user = history = self._messages[newest][:2]
        self._asked = sorted(it for it in self._doubted if self._messages[it][:2] == history)
        self._overtaken.clear()
        query = {"before": newest + 1, "limit": min(len(self._asked), MOST_REMEMBERED)}
        if user is not None:
            return {"user": user, **query}
        return {"room": room, **query, **({"reactions": True} if self._has_reactions else {})}

    def take_page(self, page: Sequence[Message], more: bool, is_whole: bool, revision: int) -> list[Amendment]:
        """Returns what a subscription at `revision` has missed. `is_whole` means that the history has no evictions.

        A room evicts its oldest messages first, so a message that is older than all retained ones may just be evicted.
        """
        asked, self._asked = self._asked or [], None
        found = {it.revision: it for it in page}
        missed: list[Amendment] = []
        evicted: list[EvictedMessage] = []
        for at in asked:
            is_covered = bool(page) and at >= page[0].revision
            if at not in self._doubted or (more and not is_covered):
                continue
            self._doubted.remove(at)
            before, current = self._messages[at], found.get(at)
            if current and current.sent_at_ms == before.sent_at_ms:
                # An edit after `revision` arrives as a push.
                if current.edit_revision and before.edit_revision < current.edit_revision <= revision:
                    edit = (before.room, at, current.data, current.edit_revision)
                    missed.append(Edited(*edit, edited_by_author=current.edited_by_author))
                missed += self._missed_reactions(before, current, revision)
                continue
            self._forget(at)
            if current or before.is_outdated or not (is_covered or is_whole):
                evicted.append(EvictedMessage(at, before.sent_at_ms))
            else:
                missed.append(Deleted(before.room, at, revision, user=before.user))
        return [*missed, Evicted(tuple(evicted))] if evicted else missed

    def forget_room(self, room: str) -> None:
        for revision in [at for at, it in self._messages.items() if it.room == room]:
            self._forget(revision)

    def skip_page(self) -> None:
        """Leaves the requested messages as they are."""
        self._doubted.difference_update(self._asked or ())
        self._asked = None

    def _missed_reactions(self, before: Known, current: Message, revision: int) -> Iterator[Reacted]:
        for on, some, others in (
            (False, before.reactions, current.reactions),
            (True, current.reactions, before.reactions),
        ):
            for key, by in reactions_only_in(some, others):
                if (current.revision, key, by) not in self._overtaken:
                    yield Reacted(before.room, current.revision, by, key, on, revision)

    def _forget(self, revision: int) -> Known | None:
        self._doubted.discard(revision)
        return self._messages.pop(revision, None)


def known(message: Message) -> Known:
    room = message.username.rpartition("/")[0] if message.user is None else ""
    return Known(room, message.user, message.sent_at_ms, message.edit_revision or 0, message.reactions)
