"""Applies edits and reactions to messages. Repeating an event changes nothing, as a page may contain it already."""

from __future__ import annotations

from dataclasses import replace
from typing import TypeVar

from ._reaction_summary import amend_summary
from ._types import Edited, Message, Reacted, Reactions, Said

Amendable = TypeVar("Amendable", Message, Said)


def amend(message: Amendable, event: Edited | Reacted) -> Amendable:
    if isinstance(event, Reacted):
        if event.own is not None:
            return replace(message, reaction_summary=amend_summary(message.reaction_summary, event))
        reactions = react(message.reactions, event)
        return message if reactions is message.reactions else replace(message, reactions=reactions)
    if event.revision <= (message.edit_revision or 0) and not event.restored:
        return message
    edit_revision = None if event.revision == message.revision else event.revision
    return replace(message, data=event.data, edit_revision=edit_revision, edited_by_author=event.edited_by_author)


def react(reactions: Reactions, event: Reacted) -> Reactions:
    names = reactions.get(event.key, ())
    if (event.by in names) == event.on:
        return reactions
    names = (*names, event.by) if event.on else tuple(it for it in names if it != event.by)
    return {key: it for key, it in {**reactions, event.key: names}.items() if it}


def reactions_only_in(some: Reactions, others: Reactions) -> list[tuple[str, str]]:
    """The keys and names that only the first of two versions has."""
    common = {key: set(names) for key, names in others.items()}
    return [(key, by) for key, names in some.items() for by in names if by not in common.get(key, ())]
