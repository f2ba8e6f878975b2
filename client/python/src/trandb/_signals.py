"""Tells the exceptions of the caller's signal handlers from those of the client.

A handler runs in the middle of a blocking call. Its `TimeoutError` has the type of a socket's, and may have its text.
"""

import inspect
from itertools import pairwise
from traceback import walk_tb
from types import FrameType


def is_from_signal(error: BaseException) -> bool:
    return any(_is_handler(frame) for frame, _ in walk_tb(error.__traceback__))


def _is_handler(frame: FrameType) -> bool:
    """Whether the function was called with the number of a signal and a frame."""
    # A look at the variables of a running function would keep their values alive.
    if frame.f_globals.get("__name__", "").startswith("trandb."):
        return False
    names, rest_name, _, variables = inspect.getargvalues(frame)
    rest = variables.get(rest_name or "")
    arguments = [*map(variables.get, names), *(rest if type(rest) is tuple else ())]
    return (int, FrameType) in pairwise(map(type, arguments))
