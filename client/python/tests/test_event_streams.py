"""Seeded mutations of the inputs of the fuzzer `event_stream`, as responses to a watch."""

import asyncio
import os
import random
from pathlib import Path

import httpx

import trandb

CORPUS = Path(__file__).parents[3] / "fuzz/corpus/event_stream"
MUTATIONS = 200
JSON_VALUES = [b"null", b"1", b"[]", b"{}", b'"x"', b"[1]"]


def mutate(body, donor, rng):
    start, gift = rng.randrange(len(body) + 1), rng.randrange(len(donor))
    if rng.random() < 0.5:
        # A string of JSON becomes another value, and the syntax stays right.
        parts = body.split(b'"')
        at = rng.randrange(len(parts)) | 1
        return b'"'.join(parts[:at]) + rng.choice(JSON_VALUES) + b'"'.join(parts[at + 1 :])
    insert = rng.choice([b"", rng.randbytes(1), donor[gift : gift + rng.randrange(40)]])
    return body[:start] + insert + body[start + rng.randrange(8) :]


async def events_of(body, is_initial, piece):
    """The events before the first error. Only the first request gets the body."""
    bodies = [body]

    async def pieces(body):
        for start in range(0, len(body), piece):
            yield body[start : start + piece]

    def respond(_request):
        if not bodies:
            return httpx.Response(400)
        return httpx.Response(200, headers={"content-type": "text/event-stream"}, content=pieces(bodies.pop()))

    events = []
    async with trandb.AsyncClient("db.invalid:1", transport=httpx.MockTransport(respond)) as db:
        try:
            async with db.watch(initial=is_initial) as watch:
                async for event in watch:
                    assert bool(event.cursor) == (event.kind in ("synced", "changes")), body
                    events.append(event)
        except trandb.Error:
            return events
    raise AssertionError(f"the watch has ended without an error: {body}")


def test_events_do_not_depend_on_how_the_bytes_arrive():
    rng = random.Random(int(os.environ.get("PROPTEST_RNG_SEED", "1")))
    corpus = [path.read_bytes() for path in sorted(CORPUS.iterdir())]
    inputs = corpus + [mutate(rng.choice(corpus), rng.choice(corpus), rng) for _ in range(MUTATIONS)]

    async def compare(data):
        # As in the fuzzer, the first byte chooses the kind of the watch and the size of the pieces.
        choice, body = data[0] if data else 0, data[1:]
        whole = await events_of(body, choice % 3 == 1, len(body) + 1)
        assert await events_of(body, choice % 3 == 1, choice // 3 % 16 + 1) == whole, body
        return len(whole)

    async def compare_all():
        return await asyncio.gather(*map(compare, inputs))

    assert sum(asyncio.run(compare_all())) > MUTATIONS / 2
