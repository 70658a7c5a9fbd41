"""Members with default options survive a full store in little memory, and catch up on a small disk."""

import contextlib
import itertools
import json
import os
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from fixture.cgroups import MemoryCgroup
from fixture.gateway import Gateway, Refused, encode, get_revision, to_range
from fixture.members import Cluster, Member
from fixture.memory import read_peak
from fixture.processes import TIMEOUT, Processes, run, wait_for

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root, for cgroups and mounts")

MIB = 1 << 20
# The manual's rule: the store needs 64 MiB and 1.5 times its quota, and the clients get an eighth of the memory.
QUOTA = 60 * MIB
MEMORY = (64 * MIB + QUOTA * 3 // 2) * 8 // 7
BATCH = 128
READERS = 64


@pytest.fixture
def start_confined(programs, folder):
    """A function that starts a cluster whose members each have a cgroup with `MEMORY` bytes."""
    with contextlib.ExitStack() as stack:

        def start(size):
            cgroups = [stack.enter_context(MemoryCgroup(MEMORY)) for _ in range(size)]
            cluster = Cluster(programs / "etcd", stack.enter_context(Processes(folder)), size)
            for member, cgroup in zip(cluster.members, cgroups):
                member.wrapper = cgroup.wrapper
            return stack.enter_context(cluster)

        yield start


@contextlib.contextmanager
def reading(cluster):
    """Let clients read a key that always exists. A member may fail to answer, but it must not miss the key."""
    done = threading.Event()

    def read(member):
        while not done.wait(0.2):
            found = member.gateway.try_call("kv/range", {"key": encode("kept"), "serializable": True})
            assert found is None or "kvs" in found

    with ThreadPoolExecutor(READERS) as pool:
        readers = [pool.submit(read, member) for member in itertools.islice(itertools.cycle(cluster.members), READERS)]
        try:
            yield
        finally:
            done.set()
        for reader in readers:
            reader.result()


def put_batch(member, number, value):
    keys = [f"k/{number:05}{item:03}" for item in range(BATCH)]
    puts = [{"request_put": {"key": encode(key), "value": encode(value)}} for key in keys]
    member.gateway.call("kv/txn", {"success": puts})


def read_status(member, field):
    return int(member.gateway.call("maintenance/status")[field])


def assert_survival(cluster, step):
    cluster.store_hashes()
    print(f"peaks after {step}, in MiB:", [read_peak(member) // MIB for member in cluster.members])


@pytest.mark.parametrize("value_bytes", [20, 4000])
def test_a_full_store_is_received_saved_deleted_compacted_and_loaded(start_confined, programs, folder, value_bytes):
    cluster = start_confined(size=3)
    leader, follower, value = cluster.leader(), cluster.follower(), "v" * value_bytes
    assert 0.99 * QUOTA < read_status(leader, "dbSizeQuota") <= QUOTA
    term = read_status(leader, "raftTerm")
    leader.gateway.put("kept", "value")

    batches = itertools.count()
    for number in itertools.islice(batches, int(0.9 * QUOTA / (BATCH * (10 + value_bytes + 256)))):
        put_batch(leader, number, value)
    assert_survival(cluster, "filling")

    # After a snapshot, the leader keeps 16 MiB of its log.
    follower.kill()
    for _ in range(18):
        leader.gateway.put("large", "v" * MIB)
    leader.gateway.call("maintenance/defragment")
    snapshots = follower.read_log().count("installed a snapshot")
    with reading(cluster):
        follower.start()
        wait_for(lambda: follower.read_log().count("installed a snapshot") > snapshots, "the snapshot is installed")
        assert_survival(cluster, "the snapshot")

    with pytest.raises(Refused, match="space exceeded"):
        for number in batches:
            put_batch(leader, number, value)

    with reading(cluster):
        run(programs / "etcdctl", "-C", leader.client_url, "snapshot", "save", folder / "backup.snap")
        assert_survival(cluster, "the backup")
        revision = get_revision(leader.gateway.call("kv/deleterange", to_range("k/")))
        assert_survival(cluster, "the deletion")
        leader.gateway.call("kv/compaction", {"revision": revision, "physical": True})
        assert_survival(cluster, "the compaction")
    assert read_status(leader, "raftTerm") == term

    for member in cluster.members:
        member.kill()
    restore = ["snapshot", "restore", folder / "backup.snap", "--data-dir", folder / "restored"]
    run(*leader.wrapper, programs / "etcdctl", *restore)

    for member in cluster.members:
        member.start()
    cluster.wait_until_serving()
    wait_for(lambda: leader.gateway.try_call("kv/put", {"key": encode("again")}), "the alarm ends")
    assert leader.gateway.list("k/") == {}
    assert_survival(cluster, "the restart")
    assert len(set(cluster.store_hashes())) == 1


def test_small_v2_keys_raise_the_alarm_before_they_exhaust_the_memory(start_confined):
    cluster = start_confined(size=1)
    member = cluster.members[0]

    def set_batch(number):
        sets = [{"action": "set", "key": f"/k/{number:05}{item:03}", "value": "v"} for item in range(BATCH)]
        body, headers = json.dumps({"then": sets}), {"Content-Type": "application/json"}
        with Gateway(member.client_port).send("POST", "/v2/txn", body, headers) as stream:
            stream.read()

    with pytest.raises(Refused, match="NOSPACE"):
        for number in itertools.count():
            set_batch(number)
    assert_survival(cluster, f"{number * BATCH} keys")

    assert member.request("DELETE", "/v2/keys/k?recursive=true", timeout=60)[0] == 200
    wait_for(lambda: member.request("PUT", "/v2/keys/again", {"value": "v"})[0] == 201, "the alarm ends")
    assert_survival(cluster, "the deletion")


def test_the_watch_history_has_a_sixteenth_of_the_memory(start_confined):
    member = start_confined(size=1).members[0]
    puts = [member.request("PUT", f"/v2/keys/{number}", {"value": "v" * MIB}, timeout=TIMEOUT) for number in range(12)]

    def watch(number):
        index = puts[number][1]["node"]["modifiedIndex"]
        return member.request("GET", f"/v2/keys/{number}?wait=true&waitIndex={index}", timeout=TIMEOUT)[1]

    assert watch(0)["errorCode"] == 401
    assert watch(2)["node"]["key"] == "/2"


def test_a_host_that_is_too_small_for_the_store_gets_no_seat(programs, folder):
    with MemoryCgroup(76 * MIB) as cgroup, Processes(folder) as processes, Cluster(programs / "etcd", processes, 1) as cluster:
        leader, small = cluster.members[0], Member(cluster, "small")
        for number in range(9):
            leader.gateway.put(f"k/{number}", "v" * MIB)

        small.wrapper = cgroup.wrapper
        small.start()
        assert small.process.wait(TIMEOUT) == 1
        assert "the 76 MiB of memory of small cannot hold the store of 9 MiB" in small.read_log()
        assert len(leader.gateway.call("cluster/member/list")["members"]) == 1

        revision = get_revision(leader.gateway.call("kv/deleterange", to_range("k/")))
        leader.gateway.call("kv/compaction", {"revision": revision, "physical": True})
        small.start()
        wait_for(small.is_voter, "the small host votes")


def test_a_host_without_a_quota_gets_a_seat_whatever_its_memory_is(programs, folder):
    with MemoryCgroup(76 * MIB) as cgroup, Processes(folder) as processes, Cluster(programs / "etcd", processes, 1) as cluster:
        for number in range(9):
            cluster.members[0].gateway.put(f"k/{number}", "v" * MIB)

        small = Member(cluster, "small")
        small.wrapper, small.options = cgroup.wrapper, ["-quota-backend-bytes", "-1"]
        small.start()
        wait_for(small.is_voter, "the small host votes")


def test_a_host_that_is_too_small_for_the_history_gets_no_seat(programs, folder):
    with MemoryCgroup(76 * MIB) as cgroup, Processes(folder) as processes, Cluster(programs / "etcd", processes, 1) as cluster:
        leader, small = cluster.members[0], Member(cluster, "small")
        run(programs / "etcdctl", "-C", leader.client_url, "history", "--track", "/tracked")
        for letter in "abcdefghij":
            assert leader.request("PUT", "/v2/keys/tracked/key", {"value": letter * MIB}, timeout=TIMEOUT)[0] < 300

        small.wrapper = cgroup.wrapper
        small.start()
        assert small.process.wait(TIMEOUT) == 1
        assert "the 76 MiB of memory of small cannot hold the store" in small.read_log()


def test_an_idle_cluster_follows_a_member_that_restarts_with_other_memory(programs, folder):
    with MemoryCgroup(MEMORY) as cgroup, Processes(folder) as processes, Cluster(programs / "etcd", processes) as cluster:
        leader, follower = cluster.leader(), cluster.follower()
        for wrapper, is_lowered in [(cgroup.wrapper, True), ([], False)]:
            cluster.store_hashes()
            follower.stop()
            follower.wrapper = wrapper
            follower.start()
            wait_for(lambda wanted=is_lowered: (read_status(leader, "dbSizeQuota") <= QUOTA) == wanted, "the quota follows")


def test_larger_members_keep_the_store_within_the_memory_of_one_that_is_down(programs, folder):
    with MemoryCgroup(MEMORY) as cgroup, Processes(folder) as processes:
        cluster = Cluster(programs / "etcd", processes)
        *large, small = cluster.members
        small.wrapper = cgroup.wrapper
        with cluster:
            wait_for(lambda: read_status(large[0], "dbSizeQuota") <= QUOTA, "the others know the small member's quota")
            small.stop()
            for member in large:
                member.stop()
                member.start()
            wait_for(large[0].is_serving, "the large members serve")

            # The old versions of this key alone would exceed the small member's memory.
            for _ in range(MEMORY // MIB + 20):
                large[0].gateway.put("overwritten", "v" * MIB)
            cluster.leader().gateway.call("maintenance/defragment")
            small.start()
            wait_for(small.is_serving, "the small member catches up")
            assert small.read_log().count("receiving snapshot") == small.read_log().count("installed a snapshot")
            assert len(set(cluster.store_hashes())) == 1


def test_a_full_history_of_changes_fits_beside_a_full_store(start_confined, programs):
    cluster = start_confined(size=1)
    member, value = cluster.leader(), "v" * 500_000
    run(programs / "etcdctl", "-C", member.client_url, "history", "--track", "/tracked")

    # Each removal stays in the history as the last change of its key, with the removed value.
    for number in range(MEMORY // len(value)):
        assert member.request("PUT", f"/v2/keys/tracked/{number}", {"value": value})[0] == 201
        assert member.request("DELETE", f"/v2/keys/tracked/{number}")[0] == 200
    assert_survival(cluster, "filling the history")

    with pytest.raises(Refused, match="space exceeded"):
        for number in itertools.count():
            put_batch(member, number, "v" * 20)
    member.gateway.call("kv/deleterange", to_range("k/"))
    assert_survival(cluster, "the deletion")
    assert read_peak(member) < MEMORY * 7 // 8


def test_a_member_without_space_drops_what_its_snapshot_covers(programs, folder):
    disk = folder / "disk"
    disk.mkdir()
    with contextlib.ExitStack() as stack:
        run("mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", disk)
        stack.callback(run, "umount", "--lazy", disk)
        cluster = Cluster(programs / "etcd", stack.enter_context(Processes(folder)), options=["-watch-history", "1"])
        leader, _, small = cluster.members
        small.directory = disk / "data"
        stack.enter_context(cluster)

        def put(key, length):
            assert leader.request("PUT", f"/v2/keys/{key}", {"value": "v" * length}, timeout=60)[0] < 300

        # Fill one segment of 16 MiB, and less than half of the second, so that the third is not complete yet.
        for _ in range(47):
            put("overwritten", 500_000)
        cluster.store_hashes()
        (disk / "ballast").write_bytes(bytes(shutil.disk_usage(disk).free - MIB))

        # This entry needs the third segment, for which only the first can make room.
        put("large", 10 * MIB)
        wait_for(lambda: small.request("GET", "/v2/keys/large")[0] == 200, "the member catches up")
        assert "the disk is full" in small.read_log()
        assert len(set(cluster.store_hashes())) == 1
