"""Finds work in the result of a transaction function that would run only after the commit."""

import asyncio
import gc
import inspect
from collections.abc import AsyncIterator, Callable, Collection, Coroutine, Iterable, Iterator
from concurrent.futures import Future
from contextvars import ContextVar
from dataclasses import is_dataclass
from types import AsyncGeneratorType, CodeType, CoroutineType, FrameType, FunctionType, GeneratorType, ModuleType
from typing import Any

from ._sender import Sender

_FRAMES = {GeneratorType: "gi_frame", CoroutineType: "cr_frame", AsyncGeneratorType: "ag_frame"}
# These lead to the whole program.
_OPAQUE = (ModuleType, FrameType, Sender, asyncio.AbstractEventLoop)


def check_finished(result: object, transaction: object) -> None:
    """Refuses a result that is work yet to run. An iterator over values that were already read is none."""
    is_generator = inspect.isasyncgen(result) or (inspect.isgenerator(result) and result.__name__ != "<genexpr>")
    parts = list(_walk([result], _items))
    lazy = [part for part in parts if isinstance(part, (Iterator, AsyncIterator, Coroutine))]
    is_pending = any(isinstance(part, (asyncio.Future, Future)) and not part.done() for part in parts)
    may_use_transaction = any(part is transaction for part in _walk(lazy, _references))
    if is_generator or inspect.isawaitable(result) or is_pending or may_use_transaction:
        raise TypeError(
            f"the transaction function has returned a {type(result).__name__} with work yet to run, so nothing was "
            "written: await that work, or pass it to list(), before the function returns"
        )


def _walk(roots: Iterable[object], children: Callable[[object], Iterable[object]]) -> Iterator[object]:
    pending, seen = list(roots), dict[int, object]()
    while pending:
        if id(value := pending.pop()) not in seen:
            seen[id(value)] = value
            yield value
            pending += (child for child in children(value) if type(child) not in (str, bytes, int))


def _items(value: object) -> Iterable[object]:
    is_container = not isinstance(value, type) and (isinstance(value, Collection) or is_dataclass(value))
    return gc.get_referents(value) if is_container else ()


def _references(value: Any) -> Iterable[object]:
    """Returns the objects that `value` can use when it runs."""
    # `isinstance` would run the code of a proxy.
    kind = type(value)
    if kind is FunctionType:
        return [value.__closure__, value.__defaults__, value.__kwdefaults__, *_named(value.__code__, value.__globals__)]
    if kind is ContextVar:
        return [value.get(None)]
    if kind in _FRAMES:
        frame = getattr(value, _FRAMES[kind])
        return [*frame.f_locals.values(), *_named(frame.f_code, frame.f_globals)] if frame else ()
    return () if issubclass(kind, _OPAQUE) else gc.get_referents(value)


def _named(code: CodeType, variables: dict[str, Any]) -> list[object]:
    """Returns the global variables that `code` names, also those of other modules."""
    modules = [vars(variables[name]) for name in code.co_names if type(variables.get(name)) is ModuleType]
    inner = [value for nested in code.co_consts if isinstance(nested, CodeType) for value in _named(nested, variables)]
    return inner + [scope[name] for scope in (variables, *modules) for name in code.co_names if name in scope]
