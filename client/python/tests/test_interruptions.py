"""An exception that arrives at any step of a blocking call leaves nothing behind."""

import gc
import itertools
import sys
from contextlib import suppress

import pytest
from support import eventually

from trandb._lease import Lease

LONG = 1000
NAMES = ["blocking", "election", "handover", "io.threads", "lease", "lock", "session", "sharing"]
MODULES = {f"trandb._{name}" for name in NAMES}
# No Python code can guard the start of its own function.
UNGUARDED = [("call", "__enter__"), ("call", "__exit__")]


class Interruption(BaseException):
    pass


def interrupt_at_new_place(block, seen):
    """Raises where Python runs signal handlers: as a function starts, and after a builtin. Returns that place."""
    place = None

    def profile(frame, event, _):
        nonlocal place
        name, caller = frame.f_code.co_name, frame.f_back
        if event in ("call", "c_return") and frame.f_globals.get("__name__") in MODULES:
            here = (event, name, frame.f_lineno, caller.f_code.co_name, caller.f_lineno)
            if here not in seen and (event, name) not in UNGUARDED:
                seen.add(place := here)
                raise Interruption

    with suppress(Interruption):
        sys.setprofile(profile)
        try:
            with block():
                pass
        finally:
            sys.setprofile(None)
    return place


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("kind", ["lock", "lock under a session", "session", "campaign"])
def test_an_interrupted_block_keeps_nothing(db, kind):
    session, state, seen = db.session(LONG), db._inner._sender.state, set()
    keys = map(str, itertools.count())
    block = {
        "lock": lambda: db.lock(next(keys), ttl=LONG),
        "lock under a session": lambda: db.lock(next(keys), session=session),
        "session": lambda: db.session(LONG),
        "campaign": lambda: db.election(next(keys)).campaign("", ttl=LONG),
    }[kind]
    while place := interrupt_at_new_place(block, seen):
        renewed = [lease for lease in state.dependents if isinstance(lease, Lease) and lease.time_left > 0]
        assert renewed == [session._lease], place
        assert not state.connections._holders, place
        assert not any(queue._holders for queue in state.lock_queues.values()), place
    assert seen
    eventually(lambda: db.count() == 0)


def test_a_lock_without_a_reference_is_kept(db):
    db.lock("a", ttl=LONG)
    db.lock("b", ttl=LONG).__enter__()
    gc.collect()
    assert [lease.time_left > 0 for lease in db._inner._sender.state.dependents] == [True, True]
