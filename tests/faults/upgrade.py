"""The upgrade from an earlier release, under load."""

import subprocess
import time
from pathlib import Path

from cluster import TIMEOUT, wait_for

NEWEST_CLUSTER_VERSION = 9
SINGLE_KEY_VERSION = 9
SET_AS_CHANGE = ["set", "/upgraded", "yes", "-m", "after the raise"]


def rolling_upgrade(run):
    """Members are upgraded one at a time, and can go back until the cluster version is raised."""
    first, second, third = run.cluster.members
    switch(run, first, run.programs)
    old = int(etcdctl(run, "cluster-version").stdout)
    new = NEWEST_CLUSTER_VERSION
    can_raise = old < new

    switch(run, second, run.programs)
    if can_raise:
        expect_refusal(run, third, old)
    if old < SINGLE_KEY_VERSION:
        for member in first, third:
            expect_single_key_refused(run, member)

    switch(run, third, run.programs)
    if can_raise:
        assert f"; {new} is available" in etcdctl(run, "doctor").stdout, "doctor does not offer the raise"

    # The old program has to read a snapshot and a log that the new one wrote.
    reinstall(run, second, run.programs)
    switch(run, second, run.first)
    if can_raise:
        expect_refusal(run, second, old)
    reinstall(run, second, run.first)
    switch(run, second, run.programs)

    raised = etcdctl(run, "cluster-version", "raise")
    assert raised.stdout == f"{new}\n", raised.stderr
    wait_for(lambda: etcdctl(run, "status").stdout.count(f" {new}/{new}") == 3, f"all members have version {new}")
    assert "1 added" in etcdctl(run, *SET_AS_CHANGE).stdout, "the key was written before the raise, or not at all"
    if can_raise:
        expect_old_program_kept_out(run, third, old)


def expect_old_program_kept_out(run, member, old):
    """Check that the old program cannot join, and leaves a directory of the new version usable."""
    member.kill()
    member.lose_directory()
    start_failing(run, member, f"supports only cluster version {old}")
    reinstall(run, member, run.programs)
    member.kill()
    start_failing(run, member, "later version")
    member.programs = run.programs
    member.start()
    settle(run)
    assert not list(Path(member.directory).glob("aside-*")), "the member's data was set aside"


def start_failing(run, member, message):
    member.programs = run.first
    member.start()
    wait_for(lambda: not member.is_running(), "the old program exits")
    assert message in Path(member.log).read_text(), f"{member.name} did not log: {message}"


def switch(run, member, programs):
    run.history.note(f"{member.name} restarts with {programs}")
    assert member.stop() == 0, f"{member.name} ended with an error"
    member.programs = programs
    member.start()
    settle(run)


def reinstall(run, member, programs):
    member.kill()
    member.lose_directory()
    member.programs = programs
    member.come_back()
    settle(run)


def settle(run):
    """Let the load run on this mix of releases, and compare the stores."""
    run.cluster.wait_until_healthy()
    time.sleep(1)
    hashes = set(run.cluster.store_hashes())
    assert len(hashes) == 1, f"the members have different stores: {hashes}"


def expect_refusal(run, member, old):
    refused = etcdctl(run, "cluster-version", "raise")
    assert f"{member.name} supports only cluster version {old}" in refused.stderr, refused


def expect_single_key_refused(run, member):
    refused = etcdctl(run, *SET_AS_CHANGE, member=member)
    assert refused.returncode == 4 and f"need cluster version {SINGLE_KEY_VERSION}" in refused.stderr, refused


def etcdctl(run, *arguments, member=None):
    address = f"127.0.0.1:{(member or run.cluster.members[0]).client_port}"
    command = [f"{run.programs}/etcdctl", "--no-sync", "-C", address, *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)
