"""The upgrade from the previous release, under load."""

import subprocess
import time

from cluster import TIMEOUT, wait_for

PREVIOUS_VERSION, LATEST_VERSION = 10, 11


def rolling_upgrade(run):
    """Members are upgraded one at a time, and can go back, until the cluster version is raised."""
    first, second, third = run.cluster.members
    for member in first, second, third:
        switch(run, member, run.programs)

    # The old program has to read a snapshot and a log that the new one wrote.
    reinstall(run, second, run.programs)
    switch(run, second, run.first)
    reinstall(run, second, run.first)
    switch(run, second, run.programs)

    wait_for_version(run, PREVIOUS_VERSION)
    assert etcdctl(run, "cluster-version", "raise").stdout == f"{LATEST_VERSION}\n"
    wait_for_version(run, LATEST_VERSION)
    settle(run)
    assert "1 added" in etcdctl(run, "set", "/upgraded", "yes", "-m", "after the upgrade").stdout


def wait_for_version(run, version):
    shown = f" {version}/{LATEST_VERSION}"
    wait_for(lambda: etcdctl(run, "status").stdout.count(shown) == 3, f"all members have version {version}")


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


def etcdctl(run, *arguments):
    address = f"127.0.0.1:{run.cluster.members[0].client_port}"
    command = [f"{run.programs}/etcdctl", "--no-sync", "-C", address, *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)
