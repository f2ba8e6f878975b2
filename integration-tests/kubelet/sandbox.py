"""Keeps Kubernetes away from the machine: it gets namespaces and cgroups of its own, and no route to the outside."""

import os
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from commands import run

HOST_NAME = "host"
HOST_IP = "10.240.0.1"
POD_NETWORK = "10.240.0.0/24"
SERVICE_NETWORK = "10.241.0.0/24"
BRIDGE = "pods"

# The kubelet insists on these settings, which hold for the whole machine. It is shown files with these values.
KERNEL_SETTINGS = {
    "kernel/keys/root_maxbytes": 25_000_000,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
}


def run_isolated(command: list[str | Path], folder: Path, environment: dict[str, str]) -> int:
    """Runs `command` in `folder` and in new namespaces, whose processes all end with it. Returns its exit code.

    Meanwhile, a cgroup with the name of the folder exists.
    """
    unshare = "setpriv --pdeathsig KILL unshare --ipc --mount-proc --net --pid --uts --kill-child"
    # As process 1, the shell reaps the orphans of containerd.
    init = ["bash", "-c", '"$@"; exit $?', "init"]
    with (
        _cgroup(folder.name),
        subprocess.Popen([*unshare.split(), *init, *command], cwd=folder, env=environment, process_group=0) as process,
    ):
        try:
            return process.wait()
        finally:
            if process.poll() is None:
                for child in Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split():
                    os.kill(int(child), signal.SIGKILL)
                process.wait()


@contextmanager
def _cgroup(name: str) -> Iterator[None]:
    hierarchies = run("findmnt", "--list", "--noheadings", "--types=cgroup,cgroup2", "--output=TARGET").split()
    groups = [Path(hierarchy, name) for hierarchy in hierarchies]
    try:
        for group in groups:
            group.mkdir()
            # In cgroup v1, a new cpuset is empty.
            for file in ("cpuset.cpus", "cpuset.mems"):
                with suppress(FileNotFoundError):
                    (group / file).write_text((group.parent / file).read_text())
        yield
    finally:
        for group in groups:
            for path, _, _ in os.walk(group, topdown=False):
                os.rmdir(path)


def furnish() -> None:
    """Sets up the mounts and the network of the namespaces of `run_isolated`."""
    if os.getppid() != 1 or run("ip", "-oneline", "address"):
        raise SystemExit("This would change the machine's own mounts and network. Use `just kubelet-test`.")
    socket.sethostname(HOST_NAME)

    # These mounts hide Docker's sockets and files.
    run("mount", "--types=tmpfs", "tmpfs", "/run")
    for path in ("var/lib", "var/log"):
        Path(path).mkdir(parents=True)
        run("mount", "--bind", path, f"/{path}")
    # The inherited /sys lists the machine's network interfaces.
    run("mount", "--mkdir", "--types=sysfs", "sysfs", "/run/sys")
    run("mount", "--bind", "/run/sys/class/net", "/sys/class/net")
    for setting, value in KERNEL_SETTINGS.items():
        file = Path("/run", Path(setting).name)
        file.write_text(f"{value}\n")
        run("mount", "--bind", file, f"/proc/sys/{setting}")
    run("mount", "--make-rshared", "/")

    # Without a fixed MAC address, the bridge changes its address when pods come and go.
    network = f"""
        link set lo up
        link add {BRIDGE} address 02:00:00:00:00:01 up type bridge
        address add {HOST_IP}/24 dev {BRIDGE}
        route add {SERVICE_NETWORK} dev {BRIDGE}
    """
    run("ip", "-batch", "-", stdin=network.encode())
    for setting in ("ipv4/ip_forward", "bridge/bridge-nf-call-iptables"):
        Path("/proc/sys/net", setting).write_text("1")
