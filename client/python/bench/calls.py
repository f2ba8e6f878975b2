"""Makes the calls that the load generator imitates. `just bench-requests-test` compares their requests.

Arguments: the endpoint, the name of a call, and the number of calls.
"""

import math
import sys
from collections.abc import Callable

import trandb
from trandb import Check, Write, _acknowledgements, _attempts

KEYS = ["k000000000000000", "k000000000000001"]
VALUES = {key: key.ljust(128, "v").encode() for key in KEYS}
SOURCE, TARGET = "a/0", "a/1"


def transfer(tx: trandb.Transaction) -> None:
    source, target = (int(value or b"") for value in tx.get_many([SOURCE, TARGET]))
    tx.put(SOURCE, str(source - 1))
    tx.put(TARGET, str(target + 1))


CALLS: dict[str, Callable[[trandb.Client], object]] = {
    "get": lambda db: db.get(KEYS[0]),
    "put": lambda db: db.put(KEYS[0], VALUES[KEYS[0]]),
    "add": lambda db: db.add("hot"),
    "page": lambda db: db.page(KEYS[0][:-3]),
    "put_many": lambda db: db.put_many(VALUES),
    "transfer": lambda db: db.transaction(transfer),
    "move": lambda db: db.commit(checks=[Check.at_least(SOURCE, 1)], writes=[Write.add(SOURCE, -1), Write.add(TARGET)]),
}


def main(endpoint: str, name: str, count: int) -> None:
    assert count == _acknowledgements._BATCH_MIN, "the generator sends batches of another size"
    # The requests must not depend on the speed of the machine.
    _acknowledgements._DELAY, _attempts._PROXY_TIMEOUT_MIN = 3600, math.inf
    name, has_token, _ = name.partition(" with a token")
    with trandb.Client(endpoint, token="secret" if has_token else None, use_environment=False) as db:
        if name in ("transfer", "move"):
            db.put_many({SOURCE: "1000000", TARGET: "1000000"})
            count -= 1
        for _call in range(count):
            CALLS[name](db)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], int(sys.argv[3]))
