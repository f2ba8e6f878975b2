"""The archive, the package and the image of this machine's architecture, in use."""

import re
import secrets

import pytest

from conftest import ARCHITECTURES, NATIVE, PROGRAMS, VERSION, Container, archive, container, package, run

UNPACK = f"tar -xzf /dist/{archive().name} -C /usr/local --strip-components 1 --no-overwrite-dir"
INSTALL = f"apt-get install --yes --reinstall --no-install-recommends /dist/{package().name}"
SERVER = "$(systemctl show --property MainPID --value trandb)"
IMAGE_SCRIPT = __file__.replace("tests/test_install.py", "image")


def test_archive_serves(clean):
    clean.run(UNPACK)
    clean.run("trandb-server --listen 127.0.0.1:8080 --data-dir /tmp/data >/tmp/log 2>&1 &")
    clean.wait_until_ready()
    clean.run("trandb put name Ada")
    assert clean.output("curl --fail http://127.0.0.1:8080/keys/name") == "Ada"
    history = [f'{{"process":0,"type":"{kind}","f":"write","value":1}}' for kind in ("invoke", "ok")]
    assert clean.output(f"echo '{history[0]}\n{history[1]}' | trandb-check --model register").startswith("legal")


def test_programs_name_their_version_and_commit(clean: Container) -> None:
    clean.run(UNPACK)
    for program in PROGRAMS:
        assert re.fullmatch(rf"{program} {VERSION} \([0-9a-f]{{7}}\)", clean.output(f"{program} --version"))


def test_names_resolve_without_the_modules_of_the_machine(clean):
    """The module myhostname would answer 127.0.0.1, where nothing listens. On a newer Debian it would crash."""
    clean.run(UNPACK)
    clean.run("echo 'hosts: myhostname files' >/etc/nsswitch.conf; echo '127.0.0.2 n1.localhost' >>/etc/hosts")
    assert clean.output("getent hosts n1.localhost").startswith(("127.0.0.1", "::1"))
    first = "--listen 127.0.0.2:8080 --peer-listen 127.0.0.2:8081 --bootstrap-expect 1 --allowed-hosts n1.localhost"
    second = "--listen 127.0.0.3:8080 --peer-listen 127.0.0.3:8081 --join n1.localhost:8081"
    # A cluster of one node begins with the directory of a single server.
    ready = "until curl --fail http://127.0.0.1:8080/readyz; do sleep 0.3; done"
    clean.run(f"trandb-server --data-dir trandb-data-n1 & {ready}; kill $!; wait")
    clean.run(f"trandb-server --name n1 {first} >/tmp/n1 2>&1 & trandb-server --name n2 {second} >/tmp/n2 2>&1 &")
    clean.wait_until("curl --fail http://127.0.0.2:8080/readyz")
    clean.run("trandb --endpoint http://n1.localhost:8080 --timeout 1m limits")
    clean.wait_until("curl --fail http://127.0.0.3:8080/readyz")


@pytest.mark.parametrize(("install", "prefix"), [(UNPACK, "/usr/local"), (INSTALL, "/usr")], ids=["archive", "package"])
def test_manuals_and_completions_are_found(clean, install, prefix):
    clean.run(install)
    assert "TRANDB_MEMORY_LIMIT" in clean.output("man trandb-server")
    assert "--if-version" in clean.output("man trandb-put")
    assert "trandb cluster status" in clean.output("man trandb-cluster-status")
    assert "list-append" in clean.output("MANWIDTH=200 man trandb-check")
    for program in PROGRAMS:
        load = f". /usr/share/bash-completion/bash_completion; __load_completion {program}; complete -p {program}"
        assert "-F _trandb" in clean.output(f"bash -c '{load}'")
        assert clean.output(f"zsh -c 'autoload compinit; compinit -D; echo $_comps[{program}]'") == f"_{program}"
        assert f"complete -c {program} " in clean.output(f"cat {prefix}/share/fish/vendor_completions.d/{program}.fish")
    clean.run(f"cd {prefix}/share/doc/trandb; ls LICENSE-APACHE* LICENSE-MIT LICENSE-GLIBC* THIRD-PARTY-NOTICES*")


def test_service_is_confined(booted):
    booted.run(INSTALL)
    booted.wait_until_ready()
    assert booted.output("systemd-analyze verify trandb.service 2>&1") == ""
    booted.run("systemd-analyze security --threshold=20 trandb.service")
    assert booted.output("systemctl is-enabled trandb") == "enabled"
    assert booted.output(f"stat --format %U /proc/{SERVER}") == "trandb"
    assert booted.output("stat --format '%U %a' /var/lib/trandb") == "trandb 700"
    status = booted.output(f"cat /proc/{SERVER}/status")
    assert "NoNewPrivs:\t1" in status
    assert "CapBnd:\t0000000000000000" in status
    assert booted.output(f"findmnt --task {SERVER} --noheadings --output VFS-OPTIONS /").startswith("ro")
    # 127.0.0.1:8080 is the only socket in the state LISTEN.
    assert booted.output("""cat /proc/net/tcp* | awk '$4 == "0A" { print $2 }'""") == "0100007F:1F90"
    log = booted.output("journalctl --sync; journalctl --unit trandb")
    assert "listening for clients" in log
    assert "WARN" not in log


def test_data_outlives_crash_upgrade_and_purge(booted):
    booted.run(INSTALL)
    booted.wait_until_ready()
    booted.run("trandb put name Ada")
    for event in [f"kill -9 {SERVER}", INSTALL]:
        before = booted.output(f"echo {SERVER}")
        booted.run(event)
        booted.wait_until(f"[ {SERVER} != {before} ] && curl --fail http://127.0.0.1:8080/readyz")
        assert booted.output("trandb get name") == "Ada"

    booted.run("apt-get remove --yes trandb")
    assert not booted.succeeds("curl http://127.0.0.1:8080/livez")
    assert booted.succeeds("test -f /etc/default/trandb")
    booted.run("apt-get purge --yes trandb")
    assert not booted.succeeds("test -f /etc/default/trandb")

    booted.run(INSTALL)
    booted.wait_until_ready()
    assert booted.output("trandb get name") == "Ada"


def test_suggested_settings_work_and_outlive_an_upgrade(booted):
    """Turns on every line of /etc/default/trandb: TLS, tokens, audit log, backups, and a cluster of one node."""
    booted.run(INSTALL)
    booted.run("trandb certs /etc/trandb --host db.example")
    token = booted.output("trandb token new --name app --read '' --write '' --append /etc/trandb/tokens.jsonl")
    booted.run("head -c 32 /dev/urandom | base64 >/etc/trandb/peer-secret; chown -R trandb /etc/trandb")
    # A cluster of one node begins with the directory of the single server.
    edits = r"/trandb\/node/d; s/^#TRANDB/TRANDB/; s/n1:/localhost:/; s/,n2.*//; s/EXPECT=3/EXPECT=1/"
    booted.run(f"sed -i '{edits}' /etc/default/trandb")
    booted.run(INSTALL)

    booted.wait_until("curl --fail --cacert /etc/trandb/ca.pem https://127.0.0.1:8080/readyz")
    command = "trandb --endpoint https://127.0.0.1:8080 --ca-cert /etc/trandb/ca.pem put name Ada"
    assert not booted.succeeds(command)
    booted.run(f"TRANDB_TOKEN={token} {command}")
    booted.wait_until("test -s /var/log/trandb/audit.jsonl && test -d /var/lib/trandb/backups")


def test_other_address_needs_tokens(booted: Container) -> None:
    booted.run(INSTALL)
    booted.run("echo TRANDB_LISTEN=0.0.0.0:8080 >>/etc/default/trandb")
    assert not booted.succeeds("systemctl restart trandb")
    booted.wait_until("journalctl --unit trandb | grep -e --insecure")


def test_invalid_setting_is_not_retried(booted):
    booted.run(INSTALL)
    booted.run("echo TRANDB_MEMORY_LIMIT=much >>/etc/default/trandb; systemctl restart trandb || true")
    booted.wait_until("systemctl is-failed trandb")
    assert booted.output("systemctl show --property NRestarts --value trandb") == "0"
    booted.wait_until("journalctl --unit trandb | grep 'a size looks like'")


def test_missing_certificate_is_not_retried_for_ever(booted):
    booted.run(INSTALL)
    booted.run("sed -i 's/^#TRANDB_TLS/TRANDB_TLS/' /etc/default/trandb")
    assert not booted.succeeds("systemctl restart trandb")
    booted.wait_until("systemctl is-failed trandb")
    booted.wait_until("journalctl --unit trandb | grep /etc/trandb/server")

    booted.run("trandb certs /etc/trandb --host db.example; chown -R trandb /etc/trandb")
    booted.run("systemctl reset-failed trandb; systemctl start trandb; curl --fail http://127.0.0.1:8080/readyz")


def test_node_starts_before_its_peers(booted):
    status = "systemctl show --property StatusText --value trandb"
    peers = "127.0.0.1:8081,127.0.0.2:8081,127.0.0.3:8081"
    booted.run(INSTALL)
    settings = f"DATA_DIR=/var/lib/trandb/node NAME=n1 PEER_LISTEN=127.0.0.1:8081 PEERS={peers} BOOTSTRAP_EXPECT=3"
    booted.run(f"printf 'TRANDB_%s\\n' {settings} >>/etc/default/trandb; systemctl restart trandb")
    assert booted.output(status) == "waiting for the cluster"

    for n in (2, 3):
        addresses = f"--listen 127.0.0.{n}:8080 --peer-listen 127.0.0.{n}:8081 --peers {peers}"
        booted.run(f"trandb-server --name n{n} {addresses} --bootstrap-expect 3 --data-dir /tmp/n{n} &>/tmp/log{n} &")
    booted.wait_until(f"{status} | grep -x serving")


@pytest.mark.parametrize("architecture", ARCHITECTURES)
def test_image_is_built_from_the_archive(architecture):
    if architecture != NATIVE and run("docker", "buildx", "version", check=False).returncode != 0:
        pytest.skip("Docker's classic builder cannot build for another architecture: install buildx")
    tag = f"trandb:dist-{architecture}"
    run(IMAGE_SCRIPT, archive(architecture), tag)
    assert run("docker", "image", "inspect", "--format={{.Architecture}}", tag).stdout.strip() == architecture
    if architecture == NATIVE:
        with container(f"--env=TRANDB_ADMIN_TOKEN={secrets.token_hex()}", tag) as node:
            command = ["docker", "exec", node.name, "/trandb", "--retries=20"]
            run(*command, "put", "name", "Ada")
            assert run(*command, "get", "name").stdout.strip() == "Ada"
