"""The containers of one seed, in a network of their own, with ports that are published on loopback."""

import subprocess
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from plan import Plan


def docker(*arguments: str) -> str:
    done = subprocess.run(["docker", *arguments], capture_output=True, text=True, timeout=120)
    if done.returncode:
        raise RuntimeError(f"docker {arguments[0]} failed: {done.stderr.strip()}")
    return (done.stdout + done.stderr if arguments[0] == "logs" else done.stdout).strip()


class Node:
    def __init__(self, name: str, container: str) -> None:
        self.name, self.container = name, container
        self.port = 0
        """The published port on 127.0.0.1."""
        self.address = ""
        """The container's address in its own network."""
        self.pid: int | None = None
        """`None` while the test has killed the node."""
        self.is_serving = False
        """Whether clients may use the node: it has been ready since the test last stopped it."""
        self.stops = 0
        self.metrics: dict[str, float] = {}

    def start(self) -> None:
        docker("start", self.container)
        self.port = int(docker("port", self.container, "8080").rpartition(":")[2])
        self.address = self._inspect("{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}")
        if not self.address:
            raise RuntimeError(f"{self.name} has ended at its start: {docker('logs', self.container)}")
        self.pid = int(self._inspect("{{.State.Pid}}"))

    @contextmanager
    def stopped(self, kill: bool) -> Iterator[None]:
        """Kills or pauses the node, and then lets it run again."""
        self.is_serving = False
        self.stops += 1
        if kill:
            self.pid = None
            docker("kill", self.container)
            docker("wait", self.container)
            yield
            self.start()
        else:
            docker("pause", self.container)
            yield
            docker("unpause", self.container)

    def anonymous_bytes(self) -> int | None:
        """Returns the server's resident anonymous memory, or `None` if the process has ended."""
        try:
            status = Path(f"/proc/{self.pid}/status").read_text()
        except OSError:
            return None
        return next((int(line.split()[1]) * 1024 for line in status.splitlines() if line.startswith("RssAnon")), None)

    def describe_death(self) -> str | None:
        """Returns how the node has died, unless it runs or the test has killed it."""
        if self.pid is not None and self.anonymous_bytes() is None:
            docker("wait", self.container)
        is_oom_killed, is_running, code = self._inspect(
            "{{.State.OOMKilled}} {{.State.Running}} {{.State.ExitCode}}"
        ).split()
        if is_oom_killed == "true":
            return f"{self.name} was killed for lack of memory"
        return f"{self.name} has exited with {code}" if self.pid is not None and is_running == "false" else None

    def _inspect(self, template: str) -> str:
        return docker("inspect", f"--format={template}", self.container)


@contextmanager
def create_nodes(image: str, plan: Plan) -> Iterator[list[Node]]:
    """Creates the containers, and removes them afterwards with their volumes and their network."""
    label = f"trandb-memory-{uuid.uuid4().hex[:8]}"
    names = [f"n{number + 1}" for number in range(plan.nodes)]
    with ExitStack() as cleanup:
        network = docker("network", "create", label)
        cleanup.callback(docker, "network", "rm", network)
        nodes = []
        for name in names:
            options = [f"--name={label}-{name}", "--pull=never", "--publish=127.0.0.1::8080"]
            options += [f"--memory={plan.mebibytes}m", f"--memory-swap={plan.mebibytes}m"]
            # The name of a stopped node is not looked up outside the network.
            options += [f"--network={label}", f"--network-alias={name}", "--dns=127.0.0.1", "--dns-search=."]
            flags = [f"--shards={plan.shards}", "--insecure"]
            if not plan.disk:
                flags.append("--in-memory")
            if plan.nodes > 1:
                flags += [f"--name={name}", f"--advertise={name}:8080", f"--bootstrap-expect={plan.nodes}"]
                flags += ["--peer-listen=0.0.0.0:8081", f"--peer-advertise={name}:8081"]
                flags.append("--peers=" + ",".join(f"{peer}:8081" for peer in names))
            container = docker("create", *options, image, *flags)
            cleanup.callback(docker, "rm", "--force", "--volumes", container)
            nodes.append(Node(name, container))
        yield nodes
