"""The image that `cdk deploy` builds from the clone. `.dockerignore` selects the files that make up its hash."""

import subprocess
from pathlib import Path

from aws_cdk import IgnoreMode
from aws_cdk import aws_ecr_assets as ecr_assets
from constructs import Construct

REPOSITORY = Path(__file__).parents[3]


def image_asset(scope: Construct, architecture: str, clone: Path = REPOSITORY) -> ecr_assets.DockerImageAsset:
    return ecr_assets.DockerImageAsset(
        scope,
        "Image",
        directory=str(clone),
        file="docker/Dockerfile",
        ignore_mode=IgnoreMode.DOCKER,
        exclude=["docker/context/*", ".git"],
        build_args={"SOURCE_COMMIT": _source_commit(clone)},
        # A commit that changes no source of the image must not restart the nodes.
        invalidation=ecr_assets.DockerImageAssetInvalidationOptions(build_args=False),
        platform=ecr_assets.Platform.LINUX_ARM64 if architecture == "arm64" else ecr_assets.Platform.LINUX_AMD64,
    )


def _source_commit(clone: Path) -> str:
    """Returns the commit that the image's `--version` prints, or "" if git does not know it."""
    command = ["git", "--git-dir", str(clone / ".git"), "rev-parse", "HEAD"]
    try:
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()
    except (OSError, subprocess.CalledProcessError):
        return ""
