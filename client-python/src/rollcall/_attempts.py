"""The retry decisions for one HTTP call: which server is next, when, and how the call ends. It performs no I/O."""

from __future__ import annotations

import json
from dataclasses import dataclass
from random import Random
from typing import Any

from ._http_copies import Copies
from ._servers import delay_s
from ._types import RollcallError
from ._wire import read_error

FIRST_ATTEMPT_S = 2.0
"""The first attempt gets this long, or a quarter of the timeout. Each attempt that times out doubles it."""
SHORTEST_WAIT_S = 0.15
"""How long a server waits for its archive even with `Prefer: wait=0`."""
RECHECKS = 10
"""How many times a call checks the retry budget (`Copies`) in the time that the budget takes to earn one retry."""
UNCERTAIN_CODES = ("outcome_unknown", "internal")
DOUBTFUL_CODES = ("unauthenticated", "forbidden", "unreachable", "unknown_type", "not_found", "internal")
"""The errors that a retry may get even though an earlier attempt was applied."""


@dataclass(frozen=True)
class Call:
    """An HTTP request. Every attempt sends the same bytes."""

    method: str
    path: str
    result: str
    """The field that the result must have. A `200` without it comes from another program."""
    body: bytes | None = None
    key: bytes | None = None
    """The `Idempotency-Key`."""
    hold_s: float = 0.0
    """How long a healthy server may wait before it responds."""
    done_code: str | None = None
    """The error code that a retry gets if this write was already applied, such as `not_found` for a deletion.

    If an earlier attempt may have been applied, this error counts as success with an empty result.
    """
    is_repeatable: bool = True
    """Whether another attempt may follow one that a server may have applied."""
    is_read: bool = False
    """Whether the request changes nothing, although its method is not `GET`."""
    is_stream: bool = False
    """Whether the response is a stream, which the result's `lines` yields. A stream that has begun is not retried."""

    @property
    def is_write(self) -> bool:
        return self.method != "GET" and not self.is_read


def first_attempt_s(timeout_s: float) -> float:
    return min(FIRST_ATTEMPT_S, timeout_s / 4)


class Attempts:
    """The state of one call. The driver waits until `ready_at`, calls `begin`, tries `server`, and reports back."""

    def __init__(self, call: Call, copies: Copies, first: int, now: float, timeout_s: float, random: Random) -> None:
        self.server = first
        self.ready_at = now
        self.deadline = now + timeout_s + call.hold_s
        self.may_be_applied = False
        self._call = call
        self._copies = copies
        self._servers = copies.servers
        self._sent_at = now
        self._timeout_s = timeout_s
        self._random = random
        self._patience_s = first_attempt_s(timeout_s)
        self._failures = 0
        self._is_queued = False
        self._archive_error: RollcallError | None = None
        self._misdirected: set[int] = set()
        self._error = RollcallError("unreachable", "no server could be reached")

    def begin(self, now: float) -> bool:
        """Starts an attempt and returns true, or postpones it and returns false.

        After `outcome_unknown`, the write may still be in the cluster's queue, and a retry would add to the load. So
        the retry needs the retry budget, unless a write that was sent later has succeeded.
        """
        is_copy = self._is_queued and not self._copies.has_served_since(self._sent_at)
        if is_copy and not self._copies.take(now):
            self.ready_at = now + self._copies.period_s / RECHECKS
            return False
        self._sent_at = now
        self._is_queued = False
        return True

    def extension(self, now: float) -> float:
        """How much longer to wait for an overdue response before asking again. With 0, the attempt ends."""
        if now >= self.deadline or self._copies.has_failed(now, self.server, self._sent_at) or self._copies.take(now):
            return 0.0
        return min(self._copies.period_s / RECHECKS, self.deadline - now)

    def time_limit(self, now: float) -> float:
        """How long the next attempt may take.

        The limit applies even with a single URL, because a load balancer may send the retry to another server.
        """
        return max(min(self._patience_s + self._call.hold_s, self.deadline - now), 0.001)

    def response_limit(self, now: float) -> float:
        """Like `time_limit`, once connected. A request that cannot be repeated gains nothing by giving up early."""
        return self.time_limit(now) if self._call.is_repeatable else max(self.deadline - now, 0.001)

    def preference(self, now: float) -> str:
        """The `Prefer` header, which makes a server that waits for its archive respond before the attempt ends."""
        return f"wait={min(int(self.response_limit(now) / 2), 60)}"

    def handle_failure(self, now: float, why: str, was_sent: bool, is_timeout: bool = False) -> None:
        """Records an attempt that got no response from Rollcall, and chooses the next server."""
        self.may_be_applied |= was_sent and self._call.is_write
        self._patience_s *= 2 if is_timeout else 1
        if was_sent and not (is_timeout or self._call.is_repeatable):
            self._error = RollcallError("outcome_unknown", why)
        elif was_sent:
            self._error = RollcallError("timeout", f"no response within {self._timeout_s:g} s: {why}{self._cause()}")
        elif self._error.code == "unreachable":
            self._error = RollcallError("unreachable", f"no server could be reached: {why}")
        failed = self.server
        self._next_server(now)
        if is_timeout and (overtaker := self._copies.overtaker(self._sent_at)) is not None and overtaker != failed:
            self.server = overtaker

    def handle_response(self, now: float, server: str, status: int, body: bytes) -> dict[str, Any] | None:
        """Returns the result, or `None` to try again. Raises an error that no retry can fix."""
        payload = read_object(body)
        self._copies.handle_response(now, self.server)
        if payload is not None and status == 200 and payload.get(self._call.result) is not None:
            self._copies.handle_success(self.server, self._sent_at)
            return payload
        error = read_error(payload) if payload and {"code", "message", "retry"} <= payload.keys() else None
        if payload is None or error is None:
            self._handle_foreign(now, server, status)
            return None
        reason = error.reason
        if status == 405 or reason == "unknown_route":
            request = f"{self._call.method} {self._call.path.partition('?')[0]}"
            fix = "check the URL, or upgrade the server"
            raise RollcallError("unknown_type", f"{server} does not support {request}; {fix}")
        self._error = error
        self._is_queued = error.code == "outcome_unknown"
        if reason == "archive_damaged":
            # Room data that the request needs was moved to the archive (disk or object storage), and is lost there. Do
            # not retry: nothing was applied, and every server would return the same error.
            raise error
        is_uncertain = error.code in UNCERTAIN_CODES or (reason == "partly_applied" and bool(payload["retry"]))
        self.may_be_applied |= is_uncertain and self._call.is_write
        if self.may_be_applied and error.code == self._call.done_code:
            return {}
        if reason == "write_backlog":
            # All servers pass writes to the same leader, so another server would not help. The random factor spreads
            # the retries of calls that were refused together.
            self._wait(now, payload.get("retry_after_ms", 0) / 1000 * self._random.uniform(1, 1.5))
        elif error.code == "rate_limited":  # Moving to another server would evade the limit.
            self.ready_at = now + max(payload.get("retry_after_ms", 0) / 1000, delay_s(0, self._random))
        elif reason in ("archive_pending", "archive_unreachable"):
            self._wait_for_archive(now, error, payload.get("retry_after_ms", 0) / 1000)
        elif payload["retry"] or status == 408 or status >= 500:
            self._next_server(now)
        else:
            raise error
        return None

    def is_over(self, now: float) -> bool:
        return max(now, self.ready_at) >= self.deadline or (self.may_be_applied and not self._call.is_repeatable)

    def final_error(self, error: RollcallError | None = None) -> RollcallError:
        """The error of the call. It never claims that a write was refused if an earlier attempt may have applied it."""
        if not self.may_be_applied:
            return error or self._error
        if error is None:
            code = "timeout" if self._error.code == "timeout" else "outcome_unknown"
            subject = "an earlier attempt" if self._error.code == "overloaded" else "the request"
            return RollcallError(code, f"{self._error.message}; {subject} may have been applied")
        # An operator may have lowered the room's size limit (`data_bytes`) between two attempts. So `too_large` for a
        # retry does not prove that the earlier attempt was refused too.
        is_of_rule = error.code == "too_large" and (error.field or "").rpartition(".")[2] in ("set", "data")
        if is_of_rule or error.code in DOUBTFUL_CODES:
            return RollcallError("outcome_unknown", f"{error}; an earlier attempt may have been applied")
        return error

    def _wait_for_archive(self, now: float, error: RollcallError, after_s: float) -> None:
        """Schedules a retry on the same server, which is still fetching from the archive, unless it cannot reach it."""
        self._archive_error = error
        if error.reason == "archive_unreachable":  # Only this server's credentials or route may be at fault.
            self.server = (self.server + 1) % self._servers
        self._wait(now, after_s)

    def _wait(self, now: float, after_s: float) -> None:
        """Delays a retry, or gives up if too little time would remain for it.

        The server may wait before it responds. A retry that is unanswered at the deadline would end the call with
        `timeout` instead of the server's error.
        """
        self.ready_at = now + max(after_s, delay_s(0, self._random))
        if self.deadline - self.ready_at < 2 * SHORTEST_WAIT_S:
            self.ready_at = self.deadline

    def _cause(self) -> str:
        error = self._archive_error
        return "" if error is None else f"; a server last reported: {error.message.partition(';')[0]}"

    def _handle_foreign(self, now: float, server: str, status: int) -> None:
        """Handles a response that came from a proxy or another program instead of a Rollcall server."""
        why = f"{server} returned HTTP {status} without a Rollcall response"
        is_temporary = status >= 500 or status in (408, 429)
        if not is_temporary:
            self._misdirected.add(self.server)
        self.handle_failure(now, why, was_sent=status >= 500 or status < 300)
        if len(self._misdirected) == self._servers:
            raise RollcallError("unreachable", f"{why}; check the URL")

    def _next_server(self, now: float) -> None:
        self._failures += 1
        self.server = (self.server + 1) % self._servers
        rounds, position = divmod(self._failures, self._servers)
        self.ready_at = now if position else now + min(delay_s(rounds - 1, self._random), self._timeout_s / 8)


def read_object(body: bytes) -> dict[str, Any] | None:
    try:
        payload = json.loads(body)
    except ValueError:
        return None
    return payload if isinstance(payload, dict) else None
