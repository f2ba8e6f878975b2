"""Runs the procedures of the Helm chart under a real kubelet and under load. The checker judges the history."""

import argparse
import os
import signal
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory, mkdtemp

import inputs
from sandbox import run_isolated


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="just kubelet-test", description=__doc__)
    parser.add_argument("--image", default="trandb:test", metavar="TAG")
    parser.add_argument("--previous", required=True, metavar="COMMIT", help="the release that is installed first")
    parser.add_argument("--previous-image", metavar="TAG", help="the image with its server; by default trandb:COMMIT")
    parser.add_argument("--tools", type=Path, required=True, help="the folder of .ci/install-kubelet-tools")
    parser.add_argument("--checker", type=Path, required=True, help="the program trandb-check")
    parser.add_argument("--output", type=Path, required=True, help="gets a folder with the history and the logs")
    if os.geteuid() != 0:
        parser.error("a kubelet needs root")
    return parser.parse_args()


def main() -> int:
    arguments = parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    arguments.output.mkdir(parents=True, exist_ok=True)
    tools, output = arguments.tools.resolve(), Path(mkdtemp(prefix="run-", dir=arguments.output)).resolve()
    print(f"The history and the logs go to {output}.", flush=True)
    with TemporaryDirectory(prefix="trandb-kubelet-") as name:
        folder = Path(name)
        previous_image = arguments.previous_image or f"trandb:{arguments.previous}"
        inputs.save_images(folder, arguments.image, previous_image, tools / "busybox")
        inputs.save_previous_chart(folder, arguments.previous)
        inputs.create_credentials(folder, arguments.image)
        # The caller's proxies, clusters and credentials stay outside.
        environment = {"HOME": name, "PATH": f"{tools}/kubernetes/bin:{tools}/dns/bin:{os.environ['PATH']}"}
        inside = Path(__file__).resolve().with_name("inside.py")
        code = run_isolated([sys.executable, "-Bu", inside, tools / "cni", output], folder, environment)
    verdicts = [subprocess.call([arguments.checker, "--model=kv", history]) for history in output.glob("*.jsonl")]
    return code or int(not verdicts or any(verdicts))


sys.exit(main())
