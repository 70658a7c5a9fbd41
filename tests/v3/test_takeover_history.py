"""The history of etcd after a takeover, and the clients that depend on it."""

import pytest
from fixture.gateway import decode, encode, get_revision, to_range
from fixture.member_process import read_store_hashes
from fixture.processes import TIMEOUT, run, wait_for
from fixture.switch import EVERYTHING, read_history, wait_until_serving


def test_a_waiting_lock_and_a_quiet_watch_go_on(start_etcd, theirs, processes):
    cluster = start_etcd(size=1)
    (member,) = cluster.members
    etcdctl = [theirs / "etcdctl", "--endpoints", member.url]
    holder = processes.start("holder", *etcdctl, "lock", "--ttl", "120", "job")
    wait_for(lambda: "job/" in processes.read_log("holder"), "the lock is held")
    waiter = processes.start("waiter", *etcdctl, "lock", "--ttl", "120", "job", "--", "echo", "got it")
    processes.start("watch", *etcdctl, "watch", "config")
    wait_for(lambda: "\netcd_debugging_mvcc_watcher_total 2\n" in run("curl", "-s", f"{member.url}/metrics"), "both watch")
    for number in range(5):
        member.gateway.put("other", str(number))
    member.kill()
    cluster.switch(member)
    member.gateway.put("config", "after")
    wait_for(lambda: "config" in processes.read_log("watch") or "compacted" in processes.read_log("watch"), "the watch prints")
    assert "compacted" not in processes.read_log("watch")
    assert waiter.poll() is None and len(member.gateway.list("job/")) == 2
    holder.terminate()
    assert waiter.wait(TIMEOUT) == 0
    assert "got it" in processes.read_log("waiter")


def write_rounds(gateway, count, size):
    """Overwrite two keys in each transaction, not in their order, and sometimes delete both."""
    for number in range(count):
        puts = [{"request_put": {"key": encode(key), "value": encode(f"{number:{size}}")}} for key in ("/k/b", "/k/a")]
        gateway.call("kv/txn", {"success": puts})
        if number % 3 == 0:
            gateway.call("kv/deleterange", to_range("/k/"))


def test_all_members_have_the_history_since_the_compaction_of_etcd(start_etcd):
    cluster = start_etcd()
    gateway = cluster.leader().gateway
    write_rounds(gateway, 9, 1)
    gateway.call("lease/grant", {"ID": 7, "TTL": 900})
    gateway.call("kv/put", {"key": encode("/leased"), "lease": 7})
    gateway.call("lease/revoke", {"ID": 7})
    gateway.call("kv/compaction", {"revision": 5, "physical": True})
    history = read_history(gateway)
    assert history[0] == 5
    # The takeover, and a restart.
    for _ in range(2):
        cluster.kill()
        cluster.switch(*cluster.members)
        assert [read_history(member.gateway) for member in cluster.members] == [history] * 3
    assert len(set(read_store_hashes(cluster.members))) == 1


@pytest.mark.parametrize("source", ["database", "log"])
def test_the_history_takes_a_quarter_of_the_free_quota(start_etcd, source):
    cluster = start_etcd(size=1)
    (member,) = cluster.members
    member.gateway.put("/current", "x" * 400_000)
    member.stop()
    database = member.directory / "member/snap/db"
    early = database.read_bytes()
    cluster.go_back(member)
    write_rounds(member.gateway, 20, 10_000)
    member.stop()
    if source == "log":
        database.write_bytes(early)
    cluster.start_ours(member, "--quota-backend-bytes", "880000")
    wait_until_serving([member])
    oldest, keys, events = read_history(member.gateway)
    # A quarter of 460 kB has room for 11 values, and each revision replaces two.
    assert sum("prev_kv" in event for event in events) == 10
    cluster.go_back(member)
    assert read_history(member.gateway, oldest) == (oldest, keys, events)


def test_the_last_revision_is_kept_without_room_for_a_history(start_etcd):
    cluster = start_etcd(size=1)
    (member,) = cluster.members
    member.gateway.put("/gone", "x" * 100_000)
    revision = get_revision(member.gateway.call("kv/deleterange", {"key": encode("/gone")}))
    member.stop()
    member.options = ["--quota-backend-bytes", "200000"]
    cluster.switch(member)

    def watch(start):
        with member.gateway.open("watch", {"create_request": {**EVERYTHING, "start_revision": start}}) as stream:
            assert stream.read()["created"]
            return stream.read()

    assert watch(revision - 1)["compact_revision"] == str(revision)
    assert [(event["type"], decode(event["kv"]["key"])) for event in watch(revision)["events"]] == [("DELETE", "/gone")]
