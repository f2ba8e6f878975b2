"""Stands in for the AWS command line. Its first argument is the directory that holds the account's state."""

import json
import sys
from pathlib import Path


def command(account, *arguments):
    return [sys.executable, __file__, str(account), *arguments]


def main(account, arguments):
    def option(name):
        return arguments[arguments.index(name) + 1]

    match arguments:
        case ["s3", "cp", "-", target, *_]:
            content = sys.stdin.buffer.read()
            (account / Path(target).name).write_bytes(content)
        case ["s3api", "list-objects-v2", *_]:
            names = [path.name for path in account.glob(f"{option('--prefix')}*")]
            start = option("--start-after") if "--start-after" in arguments else ""
            if found := [{"Key": name} for name in names if name > start]:
                print(json.dumps({"Contents": found}))
        case ["s3api", "delete-object", *_]:
            (account / option("--key")).unlink()
        case ["cloudwatch", "put-metric-data", *_]:
            with (account / "metrics").open("a") as metrics:
                for datum in json.loads(option("--metric-data")):
                    print(json.dumps(datum | {"Namespace": option("--namespace")}), file=metrics)
        case ["secretsmanager", "get-secret-value", *_]:
            print(json.dumps({"SecretString": (account / option("--secret-id")).read_text()}))
        case _:
            sys.exit(f"refused: {arguments}")


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2:])
