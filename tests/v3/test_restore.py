"""What a restore keeps and drops, for each command that restores and each kind of file. Needs root."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest
from fixture.fleet import Fleet, request
from fixture.processes import TIMEOUT, run, wait_for

ETCD_SNAPSHOT = Path(__file__).parent.parent / "data/etcd-snapshots/3.5.snap"

COMMANDS = {
    "etcdutl": ["etcdutl", "snapshot", "restore"],
    "v3": ["etcdctl", "v3", "snapshot", "restore"],
    "v2": ["etcdctl", "snapshot", "restore"],
}


def restore(programs, command, file, directory, *flags):
    """Restore a file, and return what the command has printed on stderr."""
    program, *words = COMMANDS[command]
    words = [programs / program, *words, file, "--data-dir", directory, *flags]
    return subprocess.run(words, capture_output=True, text=True, timeout=TIMEOUT, check=True).stderr


def print_config(programs, *options):
    """Return the effective options that decide what a member serves."""
    lines = run(programs / "etcd", "-config=", "-print-config", *options).splitlines()
    return [line for line in lines if "addr" in line or "allowed_hosts" in line or "timeout" in line]


@pytest.fixture
def member(programs, processes):
    return Fleet(programs, processes, 1, logging=()).members[0].start().wait_until_served()


def save(member):
    """Save a backup, and lose the member."""
    backup = member.fleet.folder / "backup"
    member.ctl("snapshot", "save", backup)
    member.stop()
    shutil.rmtree(member.data)
    return backup


@pytest.mark.parametrize("is_of_etcd", [False, True])
@pytest.mark.parametrize("command", COMMANDS)
def test_our_options_serve_the_same_after_a_restore(programs, member, command, is_of_etcd):
    options = member.command()[1:]
    before = print_config(programs, *options)
    member.ctl("v3", "put", "k", "saved")
    backup = save(member)
    # etcd's recipe gives no name.
    flags = ["--name", member.label] if command == "v2" else []
    restore(programs, command, ETCD_SNAPSHOT if is_of_etcd else backup, member.data, *flags)

    for _ in "the first start", "a restart":
        assert print_config(programs, *options) == before
        member.start().wait_until_served()
        assert request(member.as_guest(), "PUT", "/v2/keys/k", "value=1")[0] in (200, 201)
        assert json.loads(member.ctl("v3", "get", "", "--prefix", "-w", "json"))["kvs"], "it has the restored keys"
        member.stop()


@pytest.mark.parametrize("command", COMMANDS)
def test_our_defaults_stay_after_a_restore(programs, member, command):
    before = print_config(programs, "-data-dir", member.data, "-name", "n1")
    restore(programs, command, save(member), member.data)
    assert print_config(programs, "-data-dir", member.data, "-name", "n1") == before
    assert any("127.0.0.1:4001" in line for line in before)


def test_a_snapshot_of_etcd_alone_gives_its_defaults(programs, folder):
    restore(programs, "etcdutl", ETCD_SNAPSHOT, folder / "data")
    assert any("localhost:2380" in line for line in print_config(programs, "-data-dir", folder / "data"))


def test_a_restore_that_an_earlier_release_has_started_keeps_its_ports(programs, member):
    restore(programs, "etcdutl", save(member), member.data)
    member.start().wait_until_served().stop()
    # This file is all that such a directory lacks.
    (member.data / "oxetcd/defaults").unlink()

    member.start().wait_until_served()
    assert request(member.as_guest(), "PUT", "/v2/keys/k", "value=1")[0] == 404


def list_keys(member):
    v2 = member.ctl("ls", "--recursive", "/").split()
    v3 = member.ctl("v3", "get", "--prefix", "/", "--keys-only").split()
    return sorted(v2), v3, len(member.ctl("v3", "lease", "list").splitlines()[1:])


@pytest.mark.parametrize("command", COMMANDS)
def test_keys_that_have_expired_since_the_backup_are_named_or_dropped(programs, member, command):
    member.ctl("set", "/lasting", "1")
    member.ctl("v3", "put", "/lasting", "1")
    for name, ttl in ("long", "900"), ("short", "8"):
        lease = member.ctl("v3", "lease", "grant", ttl).split()[1]
        member.ctl("v3", "put", f"/leased/{name}", "holder", "--lease", lease)
        member.ctl("set", f"/{name}", "holder", "--ttl", ttl)
    member.ctl("mkdir", "/folder", "--ttl", "8")
    member.ctl("set", "/folder/inner", "1", "--ttl", "8")
    member.ctl("set", "/folder/lasting", "1")
    backup = member.fleet.folder / "backup"
    member.ctl("snapshot", "save", backup)

    lasting = (["/lasting", "/long"], ["/lasting", "/leased/long"], 1)
    wait_for(lambda: list_keys(member) == lasting, "the keys expire in the running cluster")
    member.stop()
    shutil.rmtree(member.data)

    expired = ["v2 /folder", "v2 /short", "v2 /folder/inner", "v3 /leased/short"]
    name = ["--name", member.label] if command == "v2" else []
    kept = restore(programs, command, backup, member.fleet.folder / "kept", "--keep-expired", *name)
    assert "restored 4 keys" in kept
    note = restore(programs, command, backup, member.data, *name)
    assert "left out 4 keys" in note and "warning" not in note
    for text in kept, note:
        assert [line.strip().replace('"', "") for line in text.splitlines() if line.startswith("  ")] == expired

    words = ["-o", "json", "snapshot", "restore", backup, "--data-dir", member.fleet.folder / "json", "--keep-expired"]
    result = json.loads(member.fleet.ctl(*words))
    assert result["expired"] == {"v2": ["/folder", "/short", "/folder/inner"], "v3": ["/leased/short"], "dropped": False}
    assert result["v3"]["leases"] == 2

    # Read the keys at once, because a key that was restored would expire again after its TTL.
    member.start().wait_until_served()
    assert list_keys(member) == lasting


def test_the_age_of_a_snapshot_of_etcd_is_that_of_its_file(programs, folder):
    file = shutil.copy(ETCD_SNAPSHOT, folder)
    fresh = restore(programs, "etcdutl", file, folder / "fresh")
    assert "kept 2 leases that may have run out" in fresh and "left out" not in fresh

    os.utime(file, (0, 0))
    old = restore(programs, "etcdutl", file, folder / "old", "--drop-expired")
    assert "left out" in old and " and 0 leases" in old
