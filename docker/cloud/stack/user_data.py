"""The cloud-init document of a host. It installs runtime/host_agent.py and its timers."""

import json
from textwrap import dedent

from aws_cdk import Aws

from . import secret_files
from .alarms import METRIC_NAMESPACE
from .settings import FOUNDERS
from .shared import Shared

AGENT = "/usr/bin/trandb-host"
# The volume is mounted at the parent. Without the volume the server cannot write here, and does not start.
DATA_DIRECTORY = "/var/lib/trandb/data"
SECRETS_DIRECTORY = "/run/trandb/secrets"
# The key of an instance's tag, of its ECS attribute, and of the container's label.
NODE_KEY = "trandb.node"


def user_data(shared: Shared, name: str, volume_id: str) -> str:
    settings = shared.settings
    timers = {"report": ("minutely", "50s"), "refresh": ("*:0/5", "4min")}
    if (index := settings.node_names.index(name)) < FOUNDERS:
        # The founders take turns, so that backups depend on no single host.
        timers["backup"] = (f"*:{index * 60 // FOUNDERS:02}", "3h")
    files = {
        "/etc/trandb.json": json.dumps(agent_config(shared, name, volume_id), indent=2) + "\n",
        "/etc/ecs/ecs.config": f"""\
            ECS_CLUSTER={shared.cluster.cluster_name}
            ECS_INSTANCE_ATTRIBUTES={json.dumps({NODE_KEY: name})}
            ECS_AWSVPC_BLOCK_IMDS=true
            ECS_ENABLE_AWSLOGS_EXECUTIONROLE_OVERRIDE=true
            """,
        "/usr/bin/trandb-host-install": f"""\
            #!/bin/sh -e
            command -v aws || dnf install -y awscli-2
            test -e {AGENT} || aws --region {Aws.REGION} s3 cp {shared.host_agent.s3_object_url} {AGENT}
            chmod 755 {AGENT}
            """,
        "/usr/bin/trandb": f"""\
            #!/bin/sh
            exec {AGENT} trandb "$@"
            """,
        # ECS starts after cloud-init. At each boot it gets the host only with the volume and the secrets.
        "/etc/systemd/system/ecs.service.d/trandb.conf": f"""\
            [Service]
            ExecStartPre=/usr/bin/trandb-host-install
            ExecStartPre={AGENT} prepare
            TimeoutStartSec=15min
            """,
    }
    for job, (calendar, timeout) in timers.items():
        files[f"/etc/systemd/system/trandb-{job}.service"] = f"""\
            [Service]
            Type=oneshot
            ExecStart={AGENT} {job}
            TimeoutStartSec={timeout}
            """
        files[f"/etc/systemd/system/trandb-{job}.timer"] = f"""\
            [Timer]
            OnCalendar={calendar}
            AccuracySec=1s
            [Install]
            WantedBy=timers.target
            """
    lines = ["#cloud-config", "write_files:"]
    for path, text in files.items():
        mode = "0755" if path.startswith("/usr/bin/") else "0644"
        lines += [f"- path: {path}", f"  permissions: '{mode}'", "  content: |"]
        lines += [f"    {line}" for line in dedent(text).splitlines()]
    lines += ["runcmd:", "- systemctl daemon-reload"]
    lines += [f"- systemctl enable --now --no-block trandb-{job}.timer" for job in timers]
    return "\n".join(lines) + "\n"


def agent_config(shared: Shared, name: str, volume_id: str) -> dict[str, object]:
    """Returns the fields of the agent's class `Host`."""
    settings = shared.settings
    server_files, command_files = secret_files.of_server(settings), secret_files.of_command(settings)
    return {
        "region": Aws.REGION,
        "cluster": settings.name,
        "container_label": f"{NODE_KEY}={name}.{settings.domain}",
        "command_environment": {"TRANDB_ENDPOINT": settings.url(name)} | secret_files.variables(command_files),
        "volume": volume_id,
        "data_directory": DATA_DIRECTORY,
        "secret": settings.secret,
        "secret_files": sorted({*server_files.values(), *command_files.values()} - shared.generated_secrets.keys()),
        "generated_secrets": shared.generated_secrets,
        "secrets_directory": SECRETS_DIRECTORY,
        "metric_namespace": METRIC_NAMESPACE,
        "bucket": shared.backups.bucket_name,
        "backup_every_hours": settings.backup_every_hours,
        "backup_keep_days": settings.backup_keep_days,
    }
