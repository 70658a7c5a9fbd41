"""Old versions and the quota, and the advice when writes stop."""

import json
import subprocess

import pytest
from fixture.gateway import Refused, encode
from fixture.processes import TIMEOUT, run, wait_for


def test_a_retention_compacts_and_logs_it(start_cluster):
    [member] = start_cluster(size=1, options=["-auto-compaction-retention=1s"]).members
    for value in "abc":
        member.gateway.put("key", value)
    wait_for(lambda: "compacted automatically revision=4" in member.read_log(), "the compaction is logged")
    with pytest.raises(Refused, match="compacted"):
        member.gateway.call("kv/range", {"key": encode("key"), "revision": 3})


def test_the_write_that_crosses_the_quota_is_accepted_and_the_alarm_has_the_remedy(start_cluster, programs):
    [member] = start_cluster(size=1, options=["-quota-backend-bytes=1000000", "-auto-compaction-retention=72h"]).members
    etcdctl = [programs / "etcdctl", "-C", member.client_url]
    # Less than half of the store is history.
    for key in "aba":
        member.gateway.put(key, "v" * 400_000)
    wait_for(lambda: "etcdctl v3 compact 4" in member.read_log(), "the alarm has the command")
    with pytest.raises(Refused, match="space exceeded"):
        member.gateway.put("c", "v")
    doctor = subprocess.run([*etcdctl, "-o", "json", "doctor"], capture_output=True, timeout=TIMEOUT, check=False)
    [alarm] = [found for found in json.loads(doctor.stdout) if found["check"] == "alarms"]
    assert "33 % of the store, and 'etcdctl v3 compact 4'" in json.dumps(alarm)
    run(*etcdctl, "v3", "compact", "4")
    wait_for(lambda: member.gateway.try_call("kv/put", {"key": encode("c")}), "the alarm ends")


def test_without_a_quorum_a_failed_login_names_the_local_backup(start_cluster, programs, folder):
    cluster = start_cluster(size=2, election_ms=1000)
    cluster.enable_access_control()
    member, other = cluster.members
    other.kill()
    etcdctl = [programs / "etcdctl", "--no-sync", "-C", member.client_url, "-u", ":".join(cluster.login)]
    failed = subprocess.run([*etcdctl, "v3", "snapshot", "save", folder / "a"], capture_output=True, timeout=TIMEOUT, check=False)
    assert failed.returncode != 0 and b"snapshot save --local" in failed.stderr, failed.stderr
    assert "saved" in run(*etcdctl, "snapshot", "save", "--local", folder / "b")
