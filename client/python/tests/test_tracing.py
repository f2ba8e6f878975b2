"""The client in a process that OpenTelemetry has instrumented."""

import subprocess
import sys

from support import TIMEOUT

PROGRAM = """
import asyncio, sys
import httpx
from opentelemetry import trace
from opentelemetry.instrumentation.asyncio import AsyncioInstrumentor
from opentelemetry.instrumentation.httpx import HTTPXClientInstrumentor
from opentelemetry.instrumentation.threading import ThreadingInstrumentor
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

provider, spans = TracerProvider(), InMemorySpanExporter()
provider.add_span_processor(SimpleSpanProcessor(spans))
trace.set_tracer_provider(provider)
for instrumentor in (AsyncioInstrumentor, HTTPXClientInstrumentor, ThreadingInstrumentor):
    instrumentor().instrument(raise_exception_on_conflict=True)

import trandb

def new_client(kind):
    transport = httpx.AsyncHTTPTransport() if sys.argv[2] == "transport" else None
    return kind(sys.argv[1], timeout=120, connect_timeout=30, transport=transport)

async def add_twice(tx):
    await asyncio.gather(tx.get("a"), asyncio.create_task(tx.get("b")))
    tx.add("n", 2)

async def main():
    async with new_client(trandb.AsyncClient) as db, db.watch("n") as watch, db.lock("lock"):
        await db.transaction(add_twice)
        print((await watch.next(120)).changes[0].value.decode())

with trace.get_tracer("shop").start_as_current_span("order") as order:
    with new_client(trandb.Client) as db, db.watch("n") as watch, db.lock("lock"):
        db.transaction(lambda tx: tx.add("n"))
        print(watch.next(120).changes[0].value.decode())
    asyncio.run(main())
children = [span for span in spans.get_finished_spans() if span.parent == order.get_span_context()]
print(sum(span.attributes.get("http.url", "").endswith("/transactions") for span in children))
"""


def run_traced(server, network):
    command = [sys.executable, "-B", "-c", PROGRAM, server.url, network]
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT)
    assert (done.returncode, done.stderr) == (0, "")
    return [int(line) for line in done.stdout.split()]


def test_transactions_locks_and_watches_work(server):
    assert run_traced(server, "built-in") == [1, 3, 0]


def test_the_requests_of_a_transport_are_children_of_the_callers_span(server):
    *values, commits = run_traced(server, "transport")
    assert values == [1, 3] and commits >= 2
