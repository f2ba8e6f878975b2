"""The settings and their checks. settings.toml describes each of them."""

import re
import tomllib
from dataclasses import dataclass, field
from ipaddress import IPv4Network
from pathlib import Path
from typing import Self
from urllib.parse import urlsplit

ZONES = 3
# The first nodes found the cluster, and the others join them. Scaling thus restarts no node.
FOUNDERS = 3
CLIENT_PORT = 8080
PEER_PORT = 8081

ECR_IMAGE = (
    r"(?P<account>\d{12})\.dkr\.ecr\.(?P<region>[a-z0-9-]+)\.[a-z.]+/(?P<repository>[a-z0-9._/-]+)"
    r"[:@](?P<version>sha256:[0-9a-f]{64}|[\w.-]+)"
)
# Instance families by GiB for each CPU, and sizes by CPUs.
FAMILIES = {2: "c", 4: "m", 8: "r"}
SIZES = {2: "large", 4: "xlarge", 8: "2xlarge", 16: "4xlarge", 32: "8xlarge", 64: "16xlarge"}
GENERATIONS = {"x86_64": "6i", "arm64": "7g"}
# gp3 includes 125 MiB/s and 3,000 IOPS, and needs 4 IOPS for each MiB/s.
INCLUDED_IOPS = 3000
THROUGHPUT_MAX = 1000
URL_PORTS = {"http": 80, "https": 443}
# Patterns pass through a shell, so they have fewer characters than a server allows.
PATTERN_CHARACTERS = "A-Za-z0-9/:#_.=@-"
PATTERNS_MAX = 16

RANGES = {
    "nodes": (FOUNDERS, 15),
    "shards": (0, 64),
    "volume_gib": (12, 16384),
    "backup_every_hours": (1, 12),
    "backup_keep_days": (2, 3650),
}
CHOICES: dict[str, list[int] | list[str]] = {
    "replicas": [3, 5, 7, 9],
    "cpus": list(SIZES),
    "architecture": list(GENERATIONS),
    "fsync": ["always", "everysec", "never"],
    "tls": ["off", "on", "mutual"],
}
FORMATS = {
    "name": (r"[a-z][a-z0-9-]{0,30}[a-z0-9]", "2 to 32 small letters, digits and inner hyphens"),
    "image": (f"|{ECR_IMAGE}", "the URI of an image in ECR, with a tag or digest"),
    "ami": (r"|ami-[0-9a-f]+", "an id that starts with ami-"),
    "vpc": (r"|vpc-[0-9a-f]+", "an id that starts with vpc-"),
    "alarm_email": (r"|[^@\s]+@[^@\s]+", "an email address"),
    "secret": (r"|arn:[a-z-]+:secretsmanager:[a-z0-9-]+:\d{12}:secret:[\w/+=.@-]+-\w{6}", "a secret's complete ARN"),
}
TYPE_NAMES = {int: "a whole number", str: "a string", bool: "true or false", list: "a list", dict: "a table"}


class SettingsError(ValueError):
    """An invalid setting. The message names the remedy."""


@dataclass(frozen=True)
class Settings:
    name: str = "trandb"
    nodes: int = 3
    replicas: int = 3
    shards: int = 0
    partitions: list[str] = field(default_factory=list)
    cpus: int = 2
    memory_gib: int = 8
    architecture: str = "x86_64"
    image: str = ""
    ami: str = ""
    fsync: str = "always"
    volume_gib: int = 32
    backup_every_hours: int = 6
    backup_keep_days: int = 30
    alarm_email: str = ""
    cidr: str = "10.80.0.0/20"
    vpc: str = ""
    subnets: list[str] = field(default_factory=list)
    zones: list[str] = field(default_factory=list)
    client_cidrs: list[str] = field(default_factory=list)
    tls: str = "off"
    tokens: bool = False
    secret: str = ""
    insecure: bool = False
    allow_plain_peers: bool = False
    wait_for_nodes: bool = True
    environment: dict[str, str] = field(default_factory=dict)

    @classmethod
    def read(cls, path: Path) -> Self:
        try:
            values = tomllib.loads(path.read_text(encoding="utf-8-sig"))
        except (OSError, ValueError) as error:
            raise SettingsError(f"cannot be read as TOML: {error}") from error
        defaults = vars(cls())
        for key, value in values.items():
            require(key in defaults, f"{key} is unknown: the settings are {', '.join(defaults)}")
            kind = type(defaults[key])
            require(type(value) is kind, f"{key} must be {TYPE_NAMES[kind]}")
            if kind in (list, dict):
                items = value.values() if kind is dict else value
                require(all(isinstance(item, str) for item in items), f"{key} must hold strings in quotes")
        return cls(**values)

    def __post_init__(self) -> None:
        for key, (low, high) in RANGES.items():
            require(low <= getattr(self, key) <= high, f"{key} must be from {low} to {high}")
        for key, choices in CHOICES.items():
            require(getattr(self, key) in choices, f"{key} must be one of {choices}")
        for key, (pattern, description) in FORMATS.items():
            require(re.fullmatch(pattern, getattr(self, key)), f"{key} must be {description}")
        require(len(self.partitions) <= PATTERNS_MAX, f"partitions has at most {PATTERNS_MAX} patterns")
        for pattern in self.partitions:
            require(
                re.fullmatch(rf"(?=.{{1,64}}$)(\*?[{PATTERN_CHARACTERS}])+", pattern),
                f"partitions has {pattern!r}: a pattern looks like tenant/*/, with up to 64 of *{PATTERN_CHARACTERS}",
            )
        require(self.replicas <= self.nodes, f"{self.replicas} replicas need at least as many nodes")
        sizes = [self.cpus * gib for gib in FAMILIES]
        require(self.memory_gib in sizes, f"with {self.cpus} cpus, memory_gib must be one of {sizes}")
        needed = 3 * self.memory_gib
        require(self.volume_gib >= needed, f"volume_gib must be at least {needed}, three times memory_gib")
        needs_secret = self.tls != "off" or self.tokens
        require(self.secret or not needs_secret, "tls and tokens need files: set secret")
        require(needs_secret or not self.secret, "secret has no effect: set tls or tokens")
        require(self.generates_token or not self.insecure, "insecure has no effect with tokens or mutual tls")
        self._check_network()

    def _check_network(self) -> None:
        require(16 <= prefix_length("cidr", self.cidr) <= 24, "cidr must have a prefix from /16 to /24")
        for cidr in self.client_cidrs:
            require(prefix_length("client_cidrs", cidr) > 0, "client_cidrs admits everything: name your networks")
        if self.vpc or self.zones:
            require(len(self.zones) == len(set(self.zones)) == ZONES, "zones must name three different zones")
        if self.vpc:
            require(len(self.subnets) == len(set(self.subnets)) == ZONES, "subnets must name one in each zone")
            require(self.client_cidrs, "an existing vpc needs client_cidrs")
        else:
            require(not self.subnets, "subnets belong to an existing network: set vpc")
        require(self.collector_port != 0, "TRANDB_OTLP_ENDPOINT must look like http://collector:4318")

    @property
    def domain(self) -> str:
        return f"{self.name}.internal"

    @property
    def generates_token(self) -> bool:
        return not self.tokens and self.tls != "mutual"

    @property
    def generates_peer_secret(self) -> bool:
        return self.tls == "off"

    @property
    def node_names(self) -> list[str]:
        return [f"n{number}" for number in range(1, self.nodes + 1)]

    @property
    def instance_type(self) -> str:
        return f"{FAMILIES[self.memory_gib // self.cpus]}{GENERATIONS[self.architecture]}.{SIZES[self.cpus]}"

    @property
    def task_memory_mib(self) -> int:
        """The host's memory without a reserve for the kernel and the agents. No second task fits."""
        return self.memory_gib * 1024 * 9 // 10 - 768

    @property
    def volume_throughput(self) -> int | None:
        """MiB/s that read a full data directory, twice the memory, in nine minutes. None if gp3 includes them."""
        return min(4 * self.memory_gib, THROUGHPUT_MAX) if self.memory_gib > 32 else None

    @property
    def volume_iops(self) -> int | None:
        needed = 4 * (self.volume_throughput or 0)
        return needed if needed > INCLUDED_IOPS else None

    @property
    def collector_port(self) -> int | None:
        """The port to which the nodes send traces, if they do. 0 if the collector's URL is invalid."""
        if not (endpoint := self.environment.get("TRANDB_OTLP_ENDPOINT")):
            return None
        try:
            url = urlsplit(endpoint)
            default = URL_PORTS[url.scheme]
            return url.port or default
        except (KeyError, ValueError):
            return 0

    @property
    def required_regions(self) -> dict[str, str]:
        """The regions in settings that work only in the stack's own region. An existing VPC may reach other images."""
        regions = {"secret": self.secret.split(":")[3]} if self.secret else {}
        if not self.vpc and (image := re.fullmatch(ECR_IMAGE, self.image)):
            regions["image"] = image["region"]
        return regions

    def url(self, host: str) -> str:
        return f"{'http' if self.tls == 'off' else 'https'}://{host}.{self.domain}:{CLIENT_PORT}"


def require(condition: object, message: str) -> None:
    if not condition:
        raise SettingsError(message)


def prefix_length(key: str, cidr: str) -> int:
    message = f"{key} has {cidr!r}: a network looks like 10.0.0.0/16"
    try:
        network = IPv4Network(cidr)
    except ValueError as error:
        raise SettingsError(message) from error
    require(str(network) == cidr, message)
    return network.prefixlen
