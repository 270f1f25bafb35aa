"""The synchronous client's public methods: argument checks, and conversion of results."""

from __future__ import annotations

import secrets
import ssl
import time
import warnings
from collections.abc import Callable, Generator, Iterable, Mapping
from copy import deepcopy
from functools import partial
from typing import Any
from urllib.parse import quote, urlencode

from . import _arguments as arguments
from . import _commits as commits
from ._arguments import OMITTED, Name
from ._attempts import Call
from ._commits import Changes, Conditions, Messages
from ._counts import MAX_COUNT, Counts, count_requests, read_counts
from ._data import Erasure, read_filter, read_flag, read_time, run_erasure, run_export
from ._feed import read_users, users
from ._http import Address
from ._proxy import Proxy
from ._scope import read_history
from ._signing import Rights, Signer, read_rights
from ._transport import RANDOM, Transport
from ._types import (
    History,
    Member,
    MemberList,
    PresencePage,
    Publication,
    ReactionForm,
    RollcallError,
    RoomInfo,
    RoomList,
    StateEntry,
    StatePage,
    User,
)
from ._values import JsonEncoder, copied, default_of, encode_checked, value_field
from ._wire import without_none

LONGEST_TIMEOUT_S = 500
"""The limit on `timeout`. Servers remember an idempotency key for 600 s, so a later retry would be applied again."""
LARGEST_BODY = 256 * 1024
KEY_BYTES = 128
LONGEST_UPDATE_DELAY_S = 1.0
OWN_SUBJECT = "rollcall/server"
"""The default subject of the token that the client signs for itself.

Rate limits and idempotency keys belong to a subject, and the slash keeps this one apart from ordinary user ids.
"""
OWN_RIGHTS = Rights(publish=["*"], publish_users=["*"], watch=["*"], look_up=["*"], register=[], revoke=True)
OWN_TTL_S = 600


class SyncRollcall:
    """A blocking client of the HTTP API, for Django, Flask, Celery and scripts.

    Create one at import and share it: it is thread-safe, connects on first use, and reconnects after a fork.
    """

    def __init__(
        self,
        servers: str | Iterable[str],
        *,
        token: str | None = None,
        get_token: Callable[..., str] | None = None,
        timeout: float = 10.0,
        tls: ssl.SSLContext | None = None,
        json_encoder: JsonEncoder = None,
        secret: str | bytes | None = None,
        issuer: str | None = None,
        audience: str | None = None,
        key_id: str | None = None,
        subject: Name = OWN_SUBJECT,
        rights: Rights = OWN_RIGHTS,
        proxy: str | None = None,
    ) -> None:
        """`servers` are HTTP or WebSocket URLs, of every server or of a load balancer.

        The result of `get_token` is reused until it is about to expire or is refused. `timeout`, in seconds, applies to
        each call, including its retries. `json_encoder` and `proxy` are as in `Rollcall.connect`. Without a token, the
        client signs its own with `secret`, for `subject` and with `rights`.
        """
        addresses = [Address.parse(it) for it in ([servers] if isinstance(servers, str) else servers)]
        if not addresses:
            raise RollcallError("invalid_argument", "servers is empty; pass an http:// or https:// URL", "servers")
        if not isinstance(timeout, (int, float)) or not 0 < timeout <= LONGEST_TIMEOUT_S:
            raise arguments.invalid("timeout", f"above 0 and at most {LONGEST_TIMEOUT_S} seconds", timeout)
        self._signer = signer = None if secret is None else Signer(secret, issuer, audience, key_id)
        if signer is not None and get_token is None:
            get_token = partial(signer.sign, subject, read_rights(rights), OWN_TTL_S)
            get_token()  # Reports an invalid subject or permission now.
        self._transport = Transport(addresses, token, get_token, timeout, tls, Proxy.parse(proxy))
        self._json_default = default_of(json_encoder)

    def publish(
        self,
        data: Any,
        *,
        room: Name | None = None,
        user: Name | None = None,
        event: str | None = None,
        from_: Name | None = None,
        store: bool = True,
        editable: bool = False,
        original_sent_at_ms: int | None = None,
        idempotency_key: str | None = None,
        at_most_once: bool = False,
    ) -> int:
        """Publishes a JSON value or bytes to a room or to a token subject, once. Returns the revision.

        Pass `idempotency_key` if the application may repeat the call, as a retried task does. With `at_most_once`,
        no key is sent and a request that may have arrived is not repeated. That lets a message with `store=False`
        bypass the log where `unordered_transient` is enabled; its revision is then 0.
        """
        payload = arguments.publication(data, room, user, event, from_, store, editable, original_sent_at_ms)
        key = key_header(idempotency_key, at_most_once)
        return int(self._write("/v1/messages", payload, key)["revision"])

    def publish_batch(
        self, messages: Iterable[Publication], *, idempotency_key: str | None = None, at_most_once: bool = False
    ) -> list[int]:
        """Publishes up to 100 messages in order, all or none. Returns their revisions. Options are as in `publish`."""
        payloads = [batch_entry(index, it) for index, it in enumerate(messages)]
        if not payloads:
            return []
        key = key_header(idempotency_key, at_most_once)
        return list(self._write("/v1/messages", {"messages": payloads}, key)["revisions"])

    def commit(
        self,
        *,
        conditions: Conditions = (),
        changes: Changes = (),
        messages: Messages = (),
        idempotency_key: str | None = None,
    ) -> commits.Committed:
        """Checks the conditions, changes state and publishes messages, in any rooms, all or none, once.

        Returns one revision for each change and message. A failed condition raises `conflict`, whose `field` names it.
        """
        payload = commits.commit(conditions, changes, messages, self._json_default)
        return commits.read_committed(self._write("/v1/commits", payload, key_header(idempotency_key)))

    def update(
        self,
        room: Name,
        key: Name,
        change: Callable[[Any], Any],
        *,
        default: Any = None,
        ttl_s: int | None = None,
        attempts: int = 20,
    ) -> StateEntry:
        """Replaces an entry with the result of `change`, which runs again if another write came between.

        `change` receives a copy of `default` if the entry is absent. A result of `None` writes nothing.
        """
        entry = commits.entry_id({"room": room, "key": key}, None)
        if not isinstance(attempts, int) or attempts < 1:
            raise arguments.invalid("attempts", "a positive integer", attempts)
        # All rounds of reading and committing share one idempotency key. A delayed request of an earlier round then
        # cannot be applied in addition to a later one.
        header = key_header(None)
        rounds: list[tuple[Any, dict[str, Any]]] = []
        while len(rounds) < attempts:
            if rounds:
                time.sleep(RANDOM.uniform(0, min(0.01 * 2 ** min(len(rounds), 10), LONGEST_UPDATE_DELAY_S)))
            found = self.get_state(room, prefix=key, limit=1).entries
            old = found[0] if found and found[0].key == entry["key"] else StateEntry(entry["key"], deepcopy(default), 0)
            value = change(deepcopy(old.value))
            if value is None:
                return old
            conditions, changes = [{**entry, "revision": old.revision}], [{**entry, "set": value, "ttl_s": ttl_s}]
            # Copy the commit, because it may be sent again after a later call of `change` has modified the value.
            rounds.insert(0, (value, copied(commits.commit(conditions, changes, (), self._json_default), None)))
            if (result := self._commit_round(entry["key"], rounds, header)) is not None:
                return result
        why = f"key {entry['key']!r} changed during each of {attempts} attempts; raise attempts, or use an increment"
        raise RollcallError("conflict", why, "key")

    def clear_state(self, room: Name, *, prefix: Name = OMITTED) -> int:
        """Deletes the entries whose keys have the prefix, or all of the room's, not atomically. Returns how many."""
        start = arguments.narrowing("prefix", prefix, "clear the whole room")
        path = with_query("/v1/state", **commits.state_query(room, start, None, None))
        return int(self._transport.run(Call("DELETE", path, "deleted"))["deleted"])

    def get_state(
        self, room: Name, *, prefix: Name | None = None, after: Name | None = None, limit: int = 50
    ) -> StatePage:
        """Returns a page of a room's state. `after` is the last key of the previous page."""
        path = with_query("/v1/state", **commits.state_query(room, prefix, after, limit))
        return commits.read_state(self._transport.run(Call("GET", path, "entries")))

    def get_messages(
        self,
        room: Name | None = None,
        *,
        user: Name | None = None,
        before: int | None = None,
        after: int | None = None,
        limit: int = 50,
        reactions: ReactionForm = False,
        by: Name | None = None,
    ) -> History:
        """Returns messages of exactly this room, or the notifications of `user`.

        The page has the newest messages below the revision `before`, or the oldest ones above `after`.
        With `reactions="summary"`, the reader is `by`, or the token's subject.
        """
        query = arguments.page(optional_room(room), user, before, after, limit, arguments.reaction_form(reactions, by))
        for name in ("before", "after"):
            if name in query:  # The server would ignore an empty string.
                arguments.revision(name, query[name])
        flags: dict[str, Any] = {name: "true" for name in ("reactions", "reaction_summary") if name in query}
        return read_history(query, self._read("/v1/messages", "messages", **{**query, **flags}))

    def get_counts(
        self, counts: Mapping[Any, int | None], *, max: int = MAX_COUNT, by: Name | None = None, listeners: bool = False
    ) -> Counts:
        """Counts the stored messages of each room after its revision, as `Rollcall.get_counts` does."""
        pages: list[dict[str, Any] | BaseException] = []
        for payload in count_requests(counts, max, by, listeners):
            try:
                pages.append(
                    self._transport.run(Call("POST", "/v1/counts", "rooms", self._body(payload), is_read=True))
                )
            except RollcallError as error:
                pages.append(error)
                break
        return read_counts(pages)

    def react(self, room: Name, revision: int, key: str, *, by: Name) -> int:
        """Adds the reaction of the member `by` to a message. Returns the revision. Repeating it changes nothing."""
        return self._react(arguments.reaction(room, revision, key, by, True))

    def unreact(self, room: Name, revision: int, key: str, *, by: Name) -> int:
        """Removes a reaction, which may be absent. Returns the revision."""
        return self._react(arguments.reaction(room, revision, key, by, False))

    def get_rooms(self, *, prefix: Name | None = None, after: Name | None = None, limit: int = 50) -> RoomList:
        """Lists the rooms that have members, by name. `after` is the last room of the previous page."""
        prefix, after = arguments.optional_name("prefix", prefix), arguments.optional_name("after", after)
        page = self._read("/v1/rooms", "rooms", prefix=prefix, after=after, limit=limit)
        return RoomList(tuple(RoomInfo(it["room"], it["members"]) for it in page["rooms"]), page["more"])

    def get_members(self, room: Name, *, after: Name | None = None, limit: int = 50) -> MemberList:
        """Lists the members of exactly this room, by name. `after` is the last name of the previous page."""
        room = arguments.name_part("room", room)
        after = None if after is None else f"{room}/{arguments.name('after', after)}"
        page = self._read("/v1/presence", "users", room=room, after=after, limit=limit)
        found = users(read_users(page["users"]))
        members = tuple(Member(it.username.removeprefix(f"{room}/"), it.addresses, room=room) for it in found)
        return MemberList(members, page["more"], page["revision"])

    def get_presence(self, *, prefix: Name = "", after: Name | None = None, limit: int = 50) -> PresencePage:
        """Lists the online users with a prefix, by default everyone. `after` is the previous page's last username."""
        prefix = arguments.name("prefix", prefix)
        after = arguments.optional_name("after", after)
        page = self._read("/v1/presence", "users", prefix=prefix, after=after, limit=limit)
        return PresencePage(users(read_users(page["users"])), page["more"], page["revision"], page["cluster"])

    def get_user(self, username: Name) -> User | None:
        """Looks up a user, who is `None` if offline."""
        name = quote(arguments.name_part("username", username), safe="", errors="surrogatepass")
        try:
            found = self._read(f"/v1/users/{name}", "users")
        except RollcallError as error:
            if error.code == "not_found":
                return None
            raise
        return next(iter(users(read_users(found["users"]))), None)

    def edit_message(self, room: Name, revision: int, data: Any, *, lock: bool | None = None) -> int:
        """Replaces the data of a message. Returns the revision of the edit, which a retry may have repeated.

        `lock=True` prevents the author from editing the message afterwards, and `lock=False` allows that again.
        """
        path = with_query(message_path(revision), room=arguments.name_part("room", room))
        call = Call("PATCH", path, "revision", self._body(arguments.patch(data, lock)))
        return int(self._transport.run(call)["revision"])

    def delete_message(
        self, room: Name | None = None, revision: int | None = None, *, user: Name | None = None
    ) -> int | None:
        """Deletes a message of a room, or a notification of `user`. Returns the revision of the deletion.

        The result is `None` if a response was lost and the retry found the message gone.
        """
        path = with_query(message_path(revision), **arguments.target(optional_room(room), user))
        return self._transport.run(Call("DELETE", path, "revision", done_code="not_found")).get("revision")

    def revoke(self, subject: Name, *, ttl_s: int | None = None) -> int:
        """Invalidates the subject's tokens for `ttl_s`. Returns the Unix second from which new ones are valid."""
        body = self._body(without_none({"sub": arguments.name("subject", subject), "ttl_s": ttl_s}))
        # The server delays its response until the next whole second, and revokes the tokens issued before that second.
        # A retry is safe, because it only moves this cut-off to a later second.
        call = Call("POST", "/v1/revocations", "issued_before", body, hold_s=1.0)
        return self._refuse_jwts(call, "issued_before")

    def block(self, subject: Name, *, ttl_s: int | None = None) -> int:
        """Refuses every JWT of the subject for `ttl_s`, by default 30 days. Returns the end in Unix milliseconds."""
        body = self._body(without_none({"sub": arguments.name("subject", subject), "ttl_s": ttl_s}))
        return self._refuse_jwts(Call("POST", "/v1/blocks", "expires_at_ms", body), "expires_at_ms")

    def _refuse_jwts(self, call: Call, result: str) -> int:
        response = self._transport.run(call)
        if tokens := response.get("static_tokens"):
            why = f"the subject still has access; remove the static token {', '.join(tokens)} from [auth.tokens]"
            warnings.warn(why, stacklevel=3)
        return int(response[result])

    def unblock(self, subject: Name) -> bool:
        """Lifts a block. Returns false if there was none, as for a retry after a lost response."""
        path = with_query("/v1/blocks", sub=arguments.name("subject", subject))
        return bool(self._transport.run(Call("DELETE", path, "lifted"))["lifted"])

    def export(
        self,
        *,
        room: Name = OMITTED,
        prefix: Name = OMITTED,
        user: Name = OMITTED,
        nested: bool = False,
        sent_since_ms: int = OMITTED,
    ) -> Generator[dict[str, Any], None, None]:
        """Yields the lines of an export of the selected data, or of everything. Raises if it is incomplete.

        It needs `admin`. Bytes stay in Base64, so that `json.dumps` gives a line for `rollcall import`.
        """
        query = read_filter(room=room, prefix=prefix, user=user)
        if read_flag("nested", nested):
            query["nested"] = "true"
        path = with_query("/v1/export", **query, **read_time(sent_since_ms), progress="true")
        return run_export(self._transport, Call("GET", path, "lines", is_stream=True))

    def erase(
        self,
        *,
        room: Name = OMITTED,
        prefix: Name = OMITTED,
        user: Name = OMITTED,
        nested: bool = False,
        sent_since_ms: int = OMITTED,
        state: bool = OMITTED,
        dry_run: bool = False,
    ) -> Erasure:
        """Deletes the selected data for good. After a failure, it is safe to repeat. It needs `admin`.

        `nested` includes the rooms under `room`: `team/7/chat` for `team/7`, but not `team/70`. With `user`,
        `sent_since_ms` selects only what the user sent since then, and `state` adds the user's state entries.
        """
        flags = {"dry_run": read_flag("dry_run", dry_run)}
        if read_flag("nested", nested):
            flags["nested"] = True
        # Without a user, `state=False` is sent so that the server refuses it: erasing a room always erases its state.
        if state is not OMITTED and (read_flag("state", state) or user is OMITTED):
            flags["state"] = state
        body = self._body({**read_filter(room=room, prefix=prefix, user=user), **read_time(sent_since_ms), **flags})
        call = Call("POST", "/v1/erasures", "lines", body, is_read=dry_run, is_stream=True)
        return run_erasure(self._transport, call)

    def sign_token(
        self, *, subject: Name, rights: Rights, ttl_s: int = 3600, claims: Mapping[str, Any] | None = None
    ) -> str:
        """Signs a user's token with this client's `secret`."""
        if self._signer is None:
            raise RollcallError("invalid_argument", "secret is missing; pass it to SyncRollcall", "secret")
        return self._signer.sign(subject, rights, ttl_s, claims)

    def close(self) -> None:
        """Closes the idle connections. A later call opens new ones."""
        self._transport.close()

    def __enter__(self) -> SyncRollcall:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _read(self, path: str, result: str, **query: object) -> dict[str, Any]:
        return self._transport.run(Call("GET", with_query(path, **query), result))

    def _write(self, path: str, payload: dict[str, Any], key: bytes | None) -> dict[str, Any]:
        """Posts to a route that applies each `Idempotency-Key` once. Without a key, it would apply a repetition."""
        result = "revisions" if path == "/v1/commits" or "messages" in payload else "revision"
        return self._transport.run(Call("POST", path, result, self._body(payload), key, is_repeatable=key is not None))

    def _react(self, payload: dict[str, Any]) -> int:
        call = Call("POST", "/v1/reactions", "revision", self._body(payload))
        return int(self._transport.run(call)["revision"])

    def _commit_round(
        self, key: str, rounds: list[tuple[Any, dict[str, Any]]], header: bytes | None
    ) -> StateEntry | None:
        """Commits the newest attempt (round) of `update`, or returns `None` after a conflict.

        If the idempotency key is already in use, an earlier round was applied after all. The earlier rounds are then
        sent again, and the server returns the stored result for the one that it applied.
        """
        for index, (value, payload) in enumerate(rounds):
            try:
                return StateEntry(key, value, self._write("/v1/commits", payload, header)["revisions"][0])
            except RollcallError as error:
                if error.field == "Idempotency-Key":
                    continue
                if index > 0:
                    raise RollcallError("outcome_unknown", f"{error}; an earlier attempt was applied") from None
                if error.code != "conflict":
                    raise
                break
        return None

    def _body(self, payload: dict[str, Any]) -> bytes:
        body = encode_checked(payload, self._json_default).encode()
        if len(body) > LARGEST_BODY:
            why = f"request is {len(body)} bytes; the limit is {LARGEST_BODY}"
            raise RollcallError("too_large", why, value_field(payload))
        return body


def optional_room(room: object) -> str | None:
    return None if room is None else arguments.name_part("room", room)


def message_path(revision: object) -> str:
    return f"/v1/messages/{arguments.revision('revision', revision)}"


def batch_entry(index: int, message: object) -> dict[str, Any]:
    if not isinstance(message, Publication):
        raise arguments.invalid(f"messages[{index}]", "a Publication", message)
    try:
        return arguments.publication(**vars(message))
    except RollcallError as error:
        raise RollcallError(error.code, error.message, f"messages[{index}].{error.field}", error.reason) from None


def with_query(path: str, **query: object) -> str:
    text = urlencode(without_none(query), errors="surrogatepass")
    return f"{path}?{text}" if text else path


def key_header(key: object, at_most_once: bool = False) -> bytes | None:
    if key is None:
        return None if at_most_once else secrets.token_urlsafe(16).encode()
    if at_most_once:
        raise RollcallError("invalid_argument", "pass at_most_once or idempotency_key, not both", "at_most_once")
    text = arguments.name("idempotency_key", key)
    if not text.isprintable() or text != text.strip() or not 0 < len(text.encode()) <= KEY_BYTES:
        raise arguments.invalid("idempotency_key", f"1 to {KEY_BYTES} printable bytes without surrounding spaces", key)
    return text.encode()
