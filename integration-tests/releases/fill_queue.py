"""Fills the queue `mails` at an endpoint with a job in each state. Each job is the name of its state."""

import os
import sys
import time

import trandb

YEAR = 365 * 86_400


def fail(_tx: trandb.Transaction, job: str) -> None:
    raise ValueError(job)


def main(endpoint: str) -> None:
    # The jobs are then due even on a machine whose clock is behind.
    now = time.time
    time.time = lambda: now() - 5 * YEAR
    db = trandb.Client(endpoint, use_environment=False)
    mails = trandb.Queue(db, "mails")

    mails.push("dead")
    worker = mails.work(fail, attempts=1)
    while not list(mails.dead_letters()):
        time.sleep(0.1)
    worker.stop()

    def crash(_tx: trandb.Transaction, _job: str) -> None:
        mails.push("waiting")
        mails.push("delayed", delay=100 * YEAR)
        os._exit(0)

    mails.push("leased")
    mails.work(crash).wait()


if __name__ == "__main__":
    main(sys.argv[1])
