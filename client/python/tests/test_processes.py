"""The blocking client where programs live: in forks, at the exit, under gevent, and with signals."""

import pickle
import signal
import ssl
import subprocess
import sys

import pytest
from support import PATIENT, TIMEOUT

import trandb


def program(server, source, first=""):
    url = server.url.replace("127.0.0.1", "localhost")
    head = f"{first}\nimport os, sys, trandb\ndb = trandb.Client({url!r}, timeout={TIMEOUT})\n"
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
    return subprocess.Popen([sys.executable, "-W", "ignore::DeprecationWarning", "-c", head + source], **pipes)


def output(process):
    try:
        printed, errors = process.communicate(timeout=TIMEOUT)
    finally:
        process.kill()
    assert not errors
    return printed.strip()


def test_a_read_needs_no_thread_and_no_httpx(server):
    source = "import threading; db.get('k'); print(threading.active_count(), 'httpx' in sys.modules)"
    assert output(program(server, source)) == "1 False"


def test_a_child_leaves_its_parent_what_that_holds(server):
    source = """
with db.lock("lock", ttl=1000) as lock, db.session(1000) as session, db.snapshot() as snapshot, db.watch() as watch:
    if not os.fork():
        sys.exit(lock.is_held or session.is_held or lock.release())
    print(os.wait()[1], lock.renew(), session.renew(), snapshot.count(), db.add("n"), watch.next().changes[0].key)
"""
    assert output(program(server, source)) == "0 True True 1 1 n"


def test_the_client_works_until_the_interpreter_ends(server, db):
    source = """
import threading

class Owner:
    def __del__(self, db=db):
        db.append("log", " finalizer")
        db.close()

def outlive():
    threading.main_thread().join()
    db.append("log", "thread")

owner = Owner()
threading.Thread(target=outlive).start()
"""
    output(program(server, source, "import atexit; atexit.register(lambda: db.append('log', ' atexit'))"))
    assert db.get("log").text == "thread atexit finalizer"


def test_the_first_call_may_come_from_a_finalizer(server, db):
    source = """
class Owner:
    def __del__(self, db=db):
        db.put("log", "finalizer")

owner = Owner()
"""
    output(program(server, source))
    assert db.get("log").text == "finalizer"


def test_greenlets_share_a_client_and_see_no_event_loop(server):
    source = """
import asyncio

def work():
    with db.lock("lock", ttl=1000):
        db.put_json("n", (db.get_json("n") or 0) + 1)

with db.watch("quiet/") as watch:
    reader = gevent.spawn(list, watch)
    gevent.joinall([gevent.spawn(work) for _ in range(5)], raise_error=True)
print(db.get_json("n"), reader.get(), asyncio._get_running_loop())
"""
    assert output(program(server, source, "import gevent.monkey; gevent.monkey.patch_all()")) == "5 [] None"


def test_a_pickled_client_has_its_settings(server):
    with trandb.Client(server.url, **PATIENT, write_ids=False) as db:
        db.add("n")
        with pickle.loads(pickle.dumps(db)) as copy:
            assert copy.add("n") == 2 and copy.commit(writes=[trandb.Write.add("n")]).id is None
    with pytest.raises(TypeError, match="a client in each process"):
        pickle.dumps(trandb.Client("https://db.invalid", ssl_context=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)))


def test_a_forked_process_has_its_own_connections(server, db):
    source = """
watch = db.watch()
db.add("n")
child = os.fork()
for _ in range(20):
    db.add("n")
if child:
    assert os.waitpid(child, 0)[1] == 0
    print([int(watch.next().changes[0].value) for _ in range(41)] == list(range(1, 42)))
"""
    assert program(server, source).communicate(timeout=TIMEOUT) == ("True\n", "")


def test_an_interrupt_releases_the_lock(server, db):
    source = """
import signal
signal.signal(signal.SIGINT, signal.default_int_handler)
try:
    with db.lock("lock", ttl=1000), db.watch("quiet/") as watch:
        print(flush=True)
        watch.next()
except KeyboardInterrupt:
    print(db.get("lock"))
"""
    process = program(server, source)
    process.stdout.readline()
    assert db.get("lock")
    process.send_signal(signal.SIGINT)
    assert process.communicate(timeout=TIMEOUT) == ("None\n", "")


def test_a_child_cannot_enter_its_parents_lock(server):
    source = """
lock = db.lock("lock", ttl=1000)
if not os.fork():
    try:
        with lock:
            sys.exit(1)
    except RuntimeError as error:
        sys.exit("fork" not in str(error))
with lock:
    print(os.wait()[1])
"""
    assert output(program(server, source)) == "0"


@pytest.mark.parametrize("use", ["tx.add('n')", "tx.get('a')", "tx.require(trandb.Check.absent('c'))", "pass"])
def test_a_child_neither_uses_nor_commits_nor_reruns_its_parents_transaction(server, use):
    source = f"""
def work(tx):
    tx.add("n")
    if not any(tx.get_many(["a", "b"])):
        trandb.Client({server.url!r}).put("a", "stale")
        if os.fork():
            os.wait()
        else:
            {use}

try:
    db.transaction(work)
    print(db.get_json("n"))
except RuntimeError as error:
    print("fork" in str(error))
"""
    assert output(program(server, source)) == "True\n1"


@pytest.mark.parametrize(
    "use",
    [
        "db.get('k'); watch = db.watch()",
        "db = trandb.AsyncClient(url); loop.run_until_complete(db.get('k'))",
    ],
    ids=["blocking", "asyncio"],
)
def test_an_inherited_client_closes_no_file_of_a_daemon(server, use):
    source = f"""
import asyncio, gc
loop, url = asyncio.new_event_loop(), {server.url!r}
{use}
loop.close()
if os.fork():
    os._exit(os.wait()[1])
os.closerange(3, 64)
files = [os.open(os.devnull, os.O_WRONLY) for _ in range(3, 64)]
db = watch = None
gc.collect()
print(all(os.write(file, b"x") for file in files))
"""
    assert output(program(server, source)) == "True"


def test_only_the_parent_reports_a_dropped_transaction(server):
    source = "tx = db.begin(); tx.put('k', '')\nif os.fork(): os.wait()"
    assert program(server, source).communicate(timeout=TIMEOUT)[1].count("is lost") == 1


def test_greenlets_block_no_signal(server):
    source = "db.lock('lock', ttl=1000); gevent.sleep(0); print(signal.pthread_sigmask(signal.SIG_BLOCK, []))"
    assert output(program(server, source, "import gevent.monkey, signal; gevent.monkey.patch_all()")) == "set()"


@pytest.mark.parametrize("end", ["os.kill(os.getpid(), 9)", "os.killpg(0, 1)", ""], ids=["kill", "hangup", "exit"])
def test_a_test_server_ends_with_its_owner(end):
    # The server inherits the pipe, which ends only when all its holders have ended.
    source = """
import functools, os, subprocess, trandb.testing
subprocess.Popen = functools.partial(subprocess.Popen, pass_fds=[os.dup(1)])
server = trandb.testing.TestServer()
print("ready", flush=True)
"""
    command = [sys.executable, "-c", source + end]
    assert output(subprocess.Popen(command, stdout=subprocess.PIPE, text=True, start_new_session=True)) == "ready"


def test_a_child_leaves_its_parent_the_log_of_a_test_server(server):
    source = """
server = trandb.testing.TestServer()
if not os.fork():
    sys.exit()
print(os.wait()[1], '"ready"' in server.log())
server.close()
"""
    assert output(program(server, source, first="import trandb.testing")) == "0 True"
