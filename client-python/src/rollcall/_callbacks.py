"""The application's listeners to one kind of change."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable
from typing import Any

from . import _arguments as arguments


class Callbacks:
    """A coroutine function runs as a task. Exceptions go to the event loop's exception handler."""

    def __init__(self) -> None:
        self._all: dict[object, Callable[..., object]] = {}
        self._tasks: set[asyncio.Future[Any]] = set()

    def add(self, argument: str, callback: Callable[..., object]) -> Callable[[], None]:
        if not callable(callback):
            raise arguments.invalid(argument, "callable", callback)
        key = object()
        self._all[key] = callback

        def off() -> None:
            self._all.pop(key, None)

        return off

    def emit(self, *values: object) -> None:
        for key in list(self._all):
            try:
                if key in self._all and inspect.isawaitable(result := self._all[key](*values)):
                    self._tasks.add(task := asyncio.ensure_future(result))
                    task.add_done_callback(self._finished)
            except Exception as error:
                report(error)

    def _finished(self, task: asyncio.Future[Any]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            report(error)


def report(error: BaseException) -> None:
    asyncio.get_running_loop().call_exception_handler({"message": "a listener raised an exception", "exception": error})
