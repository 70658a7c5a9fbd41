"""Members recover from a failure while they install a snapshot or apply a long entry."""

import os
import signal
from pathlib import Path

import pytest
from fixture.gateway import encode, to_range
from fixture.processes import TIMEOUT, pause, wait_for

MIB = 1 << 20
BATCH = 128


def count_keys(member):
    return int(member.gateway.call("kv/range", {**to_range("k/"), "count_only": True}).get("count", 0))


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to trace a process that is not a child")
@pytest.mark.parametrize(("fault", "status"), [("signal=KILL", -signal.SIGKILL), ("error=EIO", 1)])
def test_a_member_that_fails_while_it_loads_a_snapshot_catches_up(start_cluster, processes, fault, status):
    cluster = start_cluster()
    leader, follower = cluster.leader(), cluster.follower()

    # After a snapshot, the leader keeps 16 MiB of its log.
    follower.kill()
    for number in range(18):
        leader.gateway.put(f"k/{number}", "v" * MIB)
    leader.gateway.call("maintenance/defragment")

    # Withhold the snapshot until the fault is planted in the driver, which reads no other file.
    others = [member for member in cluster.members if member is not follower]
    for member in others:
        pause(member.process)
    follower.start()
    wait_for(lambda: follower.gateway.try_call("kv/range", {"key": encode("a"), "serializable": True}), "it has started")
    (driver,) = (task for task in Path(f"/proc/{follower.pid}/task").iterdir() if (task / "comm").read_text() == "peers\n")
    processes.start("strace", "strace", "-p", driver.name, "-e", "trace=pread64", "-e", f"inject=pread64:{fault}:when=9")
    wait_for(lambda: "attached" in processes.read_log("strace"), "the driver is traced")
    for member in others:
        member.process.send_signal(signal.SIGCONT)

    assert follower.process.wait(TIMEOUT) == status
    assert ("cannot load the leader's snapshot" in follower.read_log()) == (status == 1)
    follower.start()
    cluster.wait_until_serving()
    assert count_keys(follower) == 18
    assert len(set(cluster.store_hashes())) == 1


def test_a_long_deletion_is_whole_after_all_members_are_killed(start_cluster):
    cluster = start_cluster()
    leader, batches = cluster.leader(), 400
    for number in range(batches):
        puts = [{"request_put": {"key": encode(f"k/{number:03}{item:03}")}} for item in range(BATCH)]
        leader.gateway.call("kv/txn", {"success": puts})

    def read_commit():
        return int(leader.gateway.call("maintenance/status")["raftIndex"])

    cluster.store_hashes()
    before = read_commit()
    with leader.gateway.open("kv/deleterange", to_range("k/")):
        wait_for(lambda: read_commit() > before, "the deletion is committed", interval=0.001)
        for member in cluster.members:
            member.kill()

    for member in cluster.members:
        member.start()
    cluster.wait_until_serving()
    assert [count_keys(member) for member in cluster.members] == [0, 0, 0]
    assert len(set(cluster.store_hashes())) == 1
