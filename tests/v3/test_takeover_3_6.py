"""Recorded data of etcd 3.6, which Debian does not package. The judge is what that etcd served."""

import fcntl
import json
import shutil
import subprocess
from pathlib import Path

import pytest
from fixture.gateway import Gateway, Refused, decode, encode
from fixture.processes import TIMEOUT, run
from fixture.switch import SwitchingCluster, hash_files, read_history, read_state

RECORDED = Path(__file__).parents[1] / "data/old_etcd"
DATA_ERROR = 65


@pytest.fixture
def member(theirs, programs, processes):
    """A single member that has not started."""
    return SwitchingCluster(theirs / "etcd", programs / "etcd", processes, size=1).members[0]


def read_expected(name):
    return json.loads((RECORDED / name / "expected.json").read_text())


def list_members(member):
    members = member.gateway.call("cluster/member/list")["members"]
    return {one["ID"]: [one.get("name", ""), one["peerURLs"], one.get("isLearner", False)] for one in members}


def assert_serves(member, expected):
    state = read_state(member.gateway)
    assert {kv["key"]: kv for kv in state["keys"]} == expected["kvs"]
    assert state["leases"] == {"77": (expected["leases"]["77"], [encode("dev/leased")])}
    assert (state["users"], state["roles"].keys()) == (expected["users"], expected["roles"].keys())
    for login in None, ("root", "wrong"):
        with pytest.raises(Refused):
            Gateway(member.v3_port, login=login).list("dev/")


def test_the_directory_gives_keys_revisions_leases_and_users(member):
    expected = read_expected("3.6")
    shutil.copytree(RECORDED / "3.6/member", member.directory / "member")
    member.name, member.cluster.login = "solo", ("root", "pw")
    member.cluster.switch(member)
    assert_serves(member, expected)
    assert list_members(member) == expected["members"]
    _, _, events = read_history(member.gateway)
    assert [int(event["kv"]["mod_revision"]) for event in events] == list(range(2, int(expected["rev"]) + 1))
    assert [decode(event["prev_kv"]["value"]) for event in events if event.get("type") == "DELETE"] == ["v1"]


def test_the_snapshot_gives_keys_revisions_leases_and_users(member, programs):
    expected, file = read_expected("3.6"), RECORDED / "3.6/etcd.snap"
    del expected["kvs"][encode("dev/last")]
    status = json.loads(run(programs / "etcdctl", "-o", "json", "snapshot", "status", file))
    assert (status["etcd"]["version"], status["v3"]["revision"]) == ("3.6", int(expected["rev"]) - 1)
    run(programs / "etcdctl", "snapshot", "restore", file, "--keep-expired", "--data-dir", member.directory, "--name", member.name)
    member.cluster.login = ("root", "pw")
    member.cluster.switch(member)
    assert_serves(member, expected)


@pytest.mark.parametrize("name", ["3.6-upgraded", "3.6-downgrading"])
def test_names_and_learners_are_those_of_etcd(member, name):
    expected = read_expected(name)
    shutil.copytree(RECORDED / name / "member", member.directory / "member")
    member.name = "renamed"
    member.cluster.switch(member)
    assert list_members(member) == expected["members"]
    assert list(read_history(member.gateway)) == expected["history"]
    assert "has etcd's data from renamed" in member.cluster.read_our_log(member)


@pytest.mark.parametrize("field", [b"clusterVersion", b"storageVersion"])
def test_a_later_version_is_refused_before_anything_changes(member, field):
    shutil.copytree(RECORDED / "3.6/member", member.directory / "member")
    database = member.directory / "member/snap/db"
    database.write_bytes(database.read_bytes().replace(field + b"3.6", field + b"3.8"))
    files = hash_files(member.directory)
    member.cluster.start_ours(member)
    assert member.process.wait(TIMEOUT) == DATA_ERROR
    assert "'etcdctl downgrade enable 3.7'" in member.cluster.read_our_log(member)
    assert hash_files(member.directory) == files and not (member.directory / "member/oxetcd").exists()


def test_an_unsaved_transaction_that_patch_releases_decide_differently_is_an_obstacle(member):
    cluster, database = member.cluster, member.directory / "member/snap/db"
    shutil.copytree(RECORDED / "3.6-killed/member", member.directory / "member")
    shutil.copy(RECORDED / "3.6-killed/earlier.db", database)
    obstacle = 'a transaction of the user "ann" on the keys {"denied"}'

    def dry_run():
        command = [cluster.ours, "-dry-run", "--", *cluster.to_options(member)]
        output = subprocess.run(command, capture_output=True, text=True, check=False, timeout=TIMEOUT).stdout
        assert "at revision" in output
        return output

    assert obstacle in dry_run()
    with open(database, "rb") as file:
        # The lock of a running etcd, which saves the result when it stops.
        fcntl.flock(file, fcntl.LOCK_EX)
        assert obstacle not in dry_run()
    cluster.start_ours(member)
    assert member.process.wait(TIMEOUT) == DATA_ERROR
    assert obstacle in cluster.read_our_log(member) and "stop it cleanly" in cluster.read_our_log(member)
    assert not (member.directory / "member/oxetcd").exists()
    shutil.copy(RECORDED / "3.6-killed/member/snap/db", database)
    cluster.login = ("root", "pw")
    cluster.switch(member)
    assert [decode(kv["key"]) for kv in read_state(member.gateway)["keys"]] == ["last"]


@pytest.mark.parametrize(("options", "count"), [([], 1), (["--max-learners=2"], 2)])
def test_max_learners_decides_an_unsaved_learner(member, options, count):
    shutil.copytree(RECORDED / "3.6-killed/member", member.directory / "member")
    member.options, member.cluster.login = options, ("root", "pw")
    member.cluster.switch(member)
    assert sum(is_learner for _, _, is_learner in list_members(member).values()) == count
    assert ("is left out, since max-learners is 1" in member.cluster.read_our_log(member)) == (count == 1)
