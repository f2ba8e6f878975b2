#!/usr/bin/python3
"""The agent on the host of a node. Run it as root.

trandb-host prepare           attach and mount the volume, and fetch the secret files
trandb-host refresh           grow the file system with its volume, and fetch the secret files
trandb-host report            send the node's metrics to CloudWatch
trandb-host backup [--now]    store a backup in S3, if one is due and the database has keys, and delete old backups
trandb-host trandb ARGUMENTS  run the trandb command as an administrator
"""

# Amazon Linux 2023 has Python 3.9 and the AWS command line, but no boto3.
from __future__ import annotations

import json
import os
import re
import shutil
import ssl
import subprocess
import sys
import time
import urllib.request
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from pathlib import Path

CONFIG = Path("/etc/trandb.json")
INSTANCE_ID = Path("/var/lib/cloud/data/instance-id")
DEVICES = Path("/dev/disk/by-id")
SERVER_USER = 65532
ATTACH_ATTEMPTS = 120
ATTACH_DELAY_SECONDS = 5
BACKUP_NAME = "trandb-%Y-%m-%dT%H.%M.%SZ.backup"


class HostError(Exception):
    """A failure with a message for the operator."""


def run(*command: str | Path) -> str:
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise HostError(f"{command[0]} has failed: {done.stderr.strip()}")
    return done.stdout.strip()


@dataclass
class Host:
    region: str
    cluster: str
    container_label: str
    command_environment: dict[str, str]
    volume: str
    data_directory: str
    secret: str
    secret_files: list[str]
    generated_secrets: dict[str, str]
    secrets_directory: str
    metric_namespace: str
    bucket: str
    backup_every_hours: int
    backup_keep_days: int

    def aws(self, *arguments: str) -> list[str]:
        return ["aws", "--region", self.region, "--output", "json", *arguments]

    def trandb(self, *arguments: str) -> list[str]:
        """Returns the command line that runs `trandb` in the node's container."""
        containers = run("docker", "ps", "--quiet", "--filter", f"label={self.container_label}").split()
        if not containers:
            raise HostError("the node does not run on this host: see the events of its ECS service")
        variables = [f"--env={name}={value}" for name, value in self.command_environment.items()]
        return ["docker", "exec", "--interactive", *variables, containers[0], "/trandb", *arguments]

    # The volume.

    @property
    def device(self) -> Path:
        return DEVICES / f"nvme-Amazon_Elastic_Block_Store_{self.volume.replace('-', '')}"

    def attach(self) -> None:
        """Attaches the volume once the previous host has released it. A forced detach could lose writes."""
        ids = ["--volume-id", self.volume, "--instance-id", INSTANCE_ID.read_text().strip()]
        for _ in range(ATTACH_ATTEMPTS):
            if self.device.exists():
                return
            try:
                run(*self.aws("ec2", "attach-volume", *ids, "--device", "/dev/sdf"))
            except HostError as error:
                print(error, file=sys.stderr)
            time.sleep(ATTACH_DELAY_SECONDS)
        raise HostError(f"{self.volume} was not attached: if another instance holds it, terminate that instance")

    def mount(self) -> None:
        data = Path(self.data_directory)
        if not data.parent.is_mount():
            # Only a volume without any signature is formatted.
            if not run("wipefs", "--no-act", self.device):
                run("mkfs.ext4", "-q", "-m", "0", self.device)
            data.parent.mkdir(exist_ok=True)
            run("mount", "-o", "noatime,nodev,noexec,nosuid", self.device, data.parent)
        data.mkdir(mode=0o700, exist_ok=True)
        os.chown(data, SERVER_USER, SERVER_USER)

    def grow(self) -> None:
        if Path(self.data_directory).parent.is_mount():
            run("resize2fs", self.device.resolve())

    # Secrets.

    def read_secret(self, arn: str) -> str:
        return str(json.loads(run(*self.aws("secretsmanager", "get-secret-value", "--secret-id", arn)))["SecretString"])

    def fetch_secrets(self) -> None:
        """Replaces the files that have changed. An incomplete secret changes none."""
        directory = Path(self.secrets_directory)
        # The parent keeps the host's users out. The container mounts only the directory itself.
        directory.parent.mkdir(mode=0o700, exist_ok=True)
        directory.mkdir(exist_ok=True)
        directory.chmod(0o755)
        files = {name: self.read_secret(arn).encode() for name, arn in self.generated_secrets.items()}
        try:
            secret = json.loads(self.read_secret(self.secret)) if self.secret else {}
            files |= {name: secret[name].encode() for name in self.secret_files}
        except (AttributeError, KeyError, TypeError, ValueError):
            raise HostError(f"the secret must be a JSON object with the strings {self.secret_files}") from None
        for name, content in files.items():
            path, partial = directory / name, directory / f".{name}.{os.getpid()}"
            if not path.exists() or path.read_bytes() != content:
                partial.write_bytes(content)
                partial.chmod(0o444)
                partial.replace(path)

    def credential(self, variable: str) -> Path | None:
        """Returns the host's path of a file that the `trandb` command is given."""
        path = self.command_environment.get(variable)
        return Path(self.secrets_directory, Path(path).name) if path else None

    # Metrics.

    def scrape(self) -> str:
        request = urllib.request.Request(f"{self.command_environment['TRANDB_ENDPOINT']}/metrics")
        context = ssl.create_default_context(cafile=self.credential("TRANDB_CA_CERT"))
        if certificate := self.credential("TRANDB_CLIENT_CERT"):
            context.load_cert_chain(certificate, self.credential("TRANDB_CLIENT_KEY"))
        if token := self.credential("TRANDB_TOKEN_FILE"):
            request.add_header("Authorization", f"Bearer {token.read_text().strip()}")
        with urllib.request.urlopen(request, timeout=10, context=context) as response:
            return str(response.read().decode())

    def report(self) -> None:
        disk = shutil.disk_usage(self.data_directory)
        data = [self.datum("DiskPercent", 100 * disk.used / (disk.used + disk.free))]
        try:
            data += self.node_metrics(self.scrape())
        finally:
            # A full disk may be the reason why the node does not respond.
            self.publish(data)

    def node_metrics(self, text: str) -> list[object]:
        def samples(name: str) -> dict[str, float]:
            """Returns the values of a metric by its only label, or by "" without one."""
            found = re.findall(rf'^trandb_{name}(?:{{\w+="(\w+)"}})? (\S+)$', text, re.MULTILINE)
            return {label: float(value) for label, value in found}

        members = samples("cluster_members")
        return [
            self.datum("MemoryPercent", 100 * samples("stored_bytes")[""] / samples("stored_max_bytes")[""]),
            self.datum("TransactionsInDoubt", sum(samples("shard_transactions_in_doubt").values())),
            self.datum("MembersDown", sum(members.values()) - members["up"]),
            self.datum("DivergedShards", sum(samples("group_diverged").values())),
            *(self.datum("HasLeader", value, Group=group) for group, value in samples("group_has_leader").items()),
        ]

    def datum(self, name: str, value: float, **dimensions: str) -> object:
        pairs = [{"Name": key, "Value": text} for key, text in {"Cluster": self.cluster, **dimensions}.items()]
        return {"MetricName": name, "Value": value, "Dimensions": pairs}

    def publish(self, data: list[object]) -> None:
        options = ["--namespace", self.metric_namespace, "--metric-data", json.dumps(data)]
        run(*self.aws("cloudwatch", "put-metric-data", *options))

    # Backups.

    def list_backups(self, *options: str) -> list[str]:
        found = run(*self.aws("s3api", "list-objects-v2", "--bucket", self.bucket, "--prefix", "trandb-2", *options))
        return [entry["Key"] for entry in json.loads(found or "{}").get("Contents", [])]

    def is_backup_due(self) -> bool:
        # The slack covers the jitter of the timers.
        since = datetime.now(timezone.utc) - timedelta(hours=self.backup_every_hours, minutes=-5)
        return not self.list_backups("--start-after", since.strftime(BACKUP_NAME))

    def backup(self) -> None:
        """Streams a backup to S3. The upload sees the end of its input only if the backup is complete."""
        # A cluster that has lost its data must raise the alarm while its backups still exist.
        if not run(*self.trandb("list", "--limit", "1", "--long")):
            raise HostError("no backup was stored: the database is empty")
        began = datetime.now(timezone.utc)
        target = f"s3://{self.bucket}/{began.strftime(BACKUP_NAME)}"
        download = self.trandb("backup", "-")
        # An upload has at most 10,000 parts, so their size depends on an estimate.
        size = str(shutil.disk_usage(self.data_directory).total)
        command = self.aws("s3", "cp", "-", target, "--only-show-errors", "--expected-size", size)
        with subprocess.Popen(command, stdin=subprocess.PIPE) as upload:
            try:
                subprocess.run(download, stdin=subprocess.DEVNULL, stdout=upload.stdin, check=True)
            except BaseException as error:
                upload.kill()
                upload.wait()
                raise HostError("no backup was stored: see the error above") from error
        if upload.returncode != 0:
            raise HostError(f"the upload to {target} has failed: see the error above")
        self.publish([self.datum("BackupStored", 1)])
        print(target)
        self.delete_backups(before=began - timedelta(days=self.backup_keep_days))

    def delete_backups(self, before: datetime) -> None:
        """Deletes the backups that began before a time. Files with other names stay."""
        for name in self.list_backups():
            try:
                began = datetime.strptime(name, BACKUP_NAME).replace(tzinfo=timezone.utc)
            except ValueError:
                continue
            if began < before:
                run(*self.aws("s3api", "delete-object", "--bucket", self.bucket, "--key", name))


def main(host: Host, arguments: list[str]) -> None:
    if arguments == ["prepare"]:
        host.attach()
        host.mount()
        host.fetch_secrets()
    elif arguments == ["refresh"]:
        try:
            host.grow()
        finally:
            host.fetch_secrets()
    elif arguments == ["report"]:
        host.report()
    elif arguments in (["backup"], ["backup", "--now"]):
        if "--now" in arguments or host.is_backup_due():
            host.backup()
    elif arguments[:1] == ["trandb"]:
        os.execvp("docker", host.trandb(*arguments[1:]))
    else:
        sys.exit(__doc__)


if __name__ == "__main__":
    try:
        main(Host(**json.loads(CONFIG.read_text())), sys.argv[1:])
    except (HostError, OSError) as failure:
        sys.exit(f"trandb-host: {failure}")
