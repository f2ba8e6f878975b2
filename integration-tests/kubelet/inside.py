"""The part of the suite that runs inside the sandbox: inside.py CNI_PLUGINS OUTPUT."""

import subprocess
import sys
from pathlib import Path

import sandbox
from adoption import Adoption
from kubernetes import Kubernetes
from load import Load
from procedures import Procedures


def main(cni_plugins: Path, output: Path) -> None:
    sandbox.furnish()
    kubernetes = Kubernetes(cni_plugins, output)
    try:
        with (output / "adoption.jsonl").open("w") as history:
            Adoption(Load(history)).run()
        with (output / "history.jsonl").open("w") as history:
            Procedures(kubernetes, Load(history)).run()
    finally:
        dump = ["kubectl", "cluster-info", "dump", "--all-namespaces", f"--output-directory={output}"]
        subprocess.run(dump, capture_output=True, timeout=60)


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
