"""Recorded data of etcd 3.7. The judge is what that etcd served."""

import hashlib
import json
import shutil
import subprocess
from pathlib import Path

import pytest
from fixture.gateway import Gateway, Refused
from fixture.processes import run
from fixture.switch import SwitchingCluster, read_history, read_state

RECORDED = Path(__file__).parents[1] / "data/old_etcd/3.7"
EXPECTED = json.loads((RECORDED / "expected.json").read_text())
DATABASE = (RECORDED / "etcd.snap").read_bytes()[:-32]


@pytest.fixture
def member(theirs, programs, processes):
    """A single member that has not started."""
    cluster = SwitchingCluster(theirs / "etcd", programs / "etcd", processes, size=1)
    cluster.login = ("root", "pw")
    return cluster.members[0]


def assert_serves(member, expected):
    state = read_state(member.gateway)
    state["roles"] = {role: sorted(ranges.items()) for role, ranges in state["roles"].items()}
    assert json.loads(json.dumps(state)) == expected

    assert Gateway(member.v3_port, login=("ann", "secret")).list("app/")
    with pytest.raises(Refused):
        Gateway(member.v3_port, login=("ann", "wrong")).list("app/")


def seal(database):
    return database + hashlib.sha256(database).digest()


def test_the_directory_gives_keys_revisions_leases_users_and_members(member):
    shutil.copytree(RECORDED / "member", member.directory / "member")
    member.cluster.switch(member)

    assert_serves(member, EXPECTED["state"])
    assert list(read_history(member.gateway)) == EXPECTED["history"]
    members = member.gateway.call("cluster/member/list")["members"]
    assert {listed["ID"] for listed in members} == EXPECTED["members"].keys()


def test_the_snapshot_gives_keys_revisions_leases_and_users(member, programs):
    run(programs / "etcdutl", "snapshot", "restore", RECORDED / "etcd.snap", "--keep-expired", "--data-dir", member.directory)
    member.cluster.switch(member)

    # Each key keeps its revisions, but a restored store continues above all that the lost cluster may have used.
    revision = read_state(member.gateway)["revision"]
    assert revision > EXPECTED["state"]["revision"]
    assert_serves(member, EXPECTED["snapshot"] | {"revision": revision})


@pytest.mark.parametrize(
    ("content", "warning"),
    [
        pytest.param(seal(DATABASE), None, id="whole"),
        pytest.param(seal(DATABASE.replace(b"Version3.7", b"Version3.8")), "etcd 3.7 is the latest that is read", id="later"),
        pytest.param(seal(DATABASE.replace(b"alarm", b"alien")), 'the bucket "alien"', id="unknown"),
        pytest.param(DATABASE, "--skip-hash-check", id="copy"),
    ],
)
def test_status_warns_of_a_file_that_restore_refuses(programs, processes, content, warning):
    file = processes.folder / "etcd.snap"
    file.write_bytes(content)

    def run_snapshot(*words):
        return subprocess.run([programs / "etcdutl", "snapshot", *words, file], capture_output=True, text=True, check=False)

    status = run_snapshot("status")
    restore = run_snapshot("restore", "--data-dir", processes.folder / "restored")

    assert status.returncode == 0
    if warning:
        assert warning in status.stderr and restore.returncode != 0
    else:
        assert (status.stderr, restore.returncode) == ("", 0)
