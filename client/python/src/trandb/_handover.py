"""Undoes what a blocking call has begun, if its result never reaches the caller.

A signal handler or gevent can raise between any two steps. So the outermost function of the call does the undoing.
"""

from collections.abc import Callable
from contextvars import Context, ContextVar, copy_context

Undo = Callable[[], None]

_undos: ContextVar[list[Undo]] = ContextVar("undos")


def collecting(undos: list[Undo]) -> Context:
    """Returns a context in which `undo_on_failure` adds to `undos`."""
    context = copy_context()
    context.run(_undos.set, undos)
    return context


def undo_on_failure(undo: Undo) -> None:
    """Does nothing under asyncio, where a cancellation arrives only at a wait."""
    _undos.get([]).append(undo)
