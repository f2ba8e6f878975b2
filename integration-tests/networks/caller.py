"""The Python client in the table: `AsyncClient` with `--asyncio`, and otherwise `Client`."""

import asyncio
import inspect
import json
import os
import sys
from typing import Any

import trandb


def main() -> None:
    def finish(result: Any) -> Any:
        return loop.run_until_complete(result) if inspect.isawaitable(result) else result

    loop = asyncio.new_event_loop()
    timeout, attempt_timeout, retries = json.loads(os.environ["LIMITS"])
    kind = trandb.AsyncClient if "--asyncio" in sys.argv else trandb.Client
    client = kind(timeout=timeout, attempt_timeout=min(attempt_timeout, 0.4 * timeout), retries=retries)
    # The path of the token file is relative.
    os.chdir("/")
    for key, value in map(json.loads, sys.stdin):
        try:
            if value is None:
                entry = finish(client.get(key))
                result = {"value": entry and entry.text}
            else:
                finish(client.put(key, value))
                result = {}
        except trandb.Error as error:
            certain = "failed" if error.retryable else "refused"
            result = {"error": "unknown" if error.outcome == "unknown" else certain, "message": str(error)}
        print(json.dumps(result), flush=True)


if __name__ == "__main__":
    main()
