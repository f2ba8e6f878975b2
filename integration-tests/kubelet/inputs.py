"""Prepares the files for which Docker or git are needed. The sandbox has no access to Docker."""

import shutil
from pathlib import Path
from tempfile import TemporaryDirectory

from commands import run

REPOSITORY = Path(__file__).resolve().parents[2]
CHART = REPOSITORY / "docker/helm/trandb"

IMAGE = "localhost/trandb-kubelet:current"
PREVIOUS_IMAGE = "localhost/trandb-kubelet:previous"
BUSYBOX_IMAGE = "localhost/trandb-kubelet:busybox"

# These paths are relative to the folder of a run.
IMAGES = Path("images.tar")
PREVIOUS_CHART = Path("previous-chart.tgz")
CREDENTIALS = Path("credentials")

SERVICE_NAME = "trandb.shop.svc"


def save_images(folder: Path, image: str, previous_image: str, busybox: Path) -> None:
    dockerfiles = {
        IMAGE: [f"FROM {image}"],
        # The tests' image of a release has only the server, and the chart's hooks need the command.
        PREVIOUS_IMAGE: [f"FROM {image}", f"COPY --from={previous_image} /trandb-server /"],
        BUSYBOX_IMAGE: ["FROM scratch", "COPY busybox /", 'ENTRYPOINT ["/busybox", "sleep", "1d"]'],
    }
    with TemporaryDirectory() as context:
        shutil.copy(busybox, context)
        for tag, lines in dockerfiles.items():
            run("docker", "build", "--tag", tag, "--file", "-", context, stdin="\n".join(lines).encode())
    run("docker", "save", "--output", folder / IMAGES, *dockerfiles)
    run("docker", "image", "rm", *dockerfiles)


def save_previous_chart(folder: Path, commit: str) -> None:
    run("git", "-C", REPOSITORY, "archive", "--output", folder / PREVIOUS_CHART, f"{commit}:docker/helm")


def create_credentials(folder: Path, image: str) -> None:
    options = ["--rm", "--network=none", "--user=0", f"--volume={folder / CREDENTIALS}:/out", "--entrypoint=/trandb"]
    trandb = ["docker", "run", *options, image]
    run(*trandb, "certs", "/out", "--host", f"{SERVICE_NAME},*.trandb-nodes.shop.svc.cluster.local")
    token = run(*trandb, "token", "new", "--name=admin", "--admin", "--append=/out/tokens")
    (folder / CREDENTIALS / "admin-token").write_text(token)
