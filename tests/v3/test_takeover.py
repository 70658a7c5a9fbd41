"""The first start on the data of etcd 3.4 and 3.5. The judge is etcd, started again on the same files."""

import contextlib
import itertools
import json
import os
import shutil
import subprocess
import threading
import time

import pytest
from fixture.gateway import NoAnswer, decode, encode, get_revision
from fixture.members import Member
from fixture.processes import TIMEOUT, run, wait_for
from fixture.switch import (
    EVERYTHING,
    Writers,
    hash_files,
    put_back_etcd_files,
    read_state,
    remove_ours,
    wait_until_serving,
)

DATA_ERROR, CONFIGURATION_ERROR = 65, 78
both_versions = pytest.mark.parametrize("version", ["3.4", "3.5"])


def add_leased_key(gateway):
    gateway.call("lease/grant", {"ID": 7, "TTL": 900})
    gateway.call("kv/put", {"key": encode("/leased"), "lease": 7})


@pytest.mark.parametrize("order", ["".join(order) for order in itertools.permutations("012")])
@both_versions
def test_hosts_switch_in_any_order(start_etcd, order):
    cluster = start_etcd()
    leader = cluster.leader()
    hosts = [leader, *(member for member in cluster.members if member is not leader)]
    first, second, last = (hosts[int(place)] for place in order)
    add_leased_key(leader.gateway)
    cluster.enable_access_control()
    with Writers(cluster, 1) as writers:
        writers.wait_for_more(3)
        first.stop()
        cluster.start_ours(first)
        cluster.wait_for_our_log(first, "1 of 3 voters run oxetcd")
        for other in second, last:
            cluster.wait_for_our_log(first, f"{other.name} (http://{other.peer_address}) still runs etcd")
        writers.wait_for_more(3)
        with pytest.raises(NoAnswer):
            first.gateway.call("maintenance/status")
        second.kill()
    files = [hash_files(member.directory) for member in (first, second)]
    cluster.switch(second)
    wait_until_serving([first])
    state = read_state(first.gateway)
    writers.check(state)
    second.gateway.put("/after", "1")
    last.kill()
    cluster.switch(last)
    assert last.gateway.list("/after") == {"/after": "1"}

    def count_voters():
        members = last.gateway.call("cluster/member/list")["members"]
        return sum(bool(member.get("clientURLs")) and not member.get("isLearner") for member in members)

    wait_for(lambda: count_voters() == 3, "all hosts vote")
    assert [hash_files(member.directory) for member in (first, second)] == files
    cluster.go_back(first, second)
    assert read_state(first.gateway) == state


@both_versions
def test_a_cluster_that_was_killed_under_load_loses_nothing(start_etcd, choices):
    cluster = start_etcd(options=["--snapshot-count", "100"])
    with Writers(cluster, 8) as writers:
        writers.wait_for_more(choices.randrange(200, 400))
        for member in choices.sample(cluster.members, 3):
            member.process.kill()
    cluster.kill()
    states = []
    for pair in itertools.combinations(cluster.members, 2):
        cluster.switch(*pair)
        states.append(read_state(pair[0].gateway))
        writers.check(states[-1])
        cluster.kill()
        for member in pair:
            remove_ours(member)
    cluster.go_back(*pair)
    assert read_state(pair[0].gateway) == states[-1]


@pytest.mark.parametrize(("fault", "steps"), [
    pytest.param("fsync,fdatasync:signal=KILL", range(1, 100), id="kill"),
    # Most writes fill a file with zeros.
    pytest.param("pwrite64:error=ENOSPC", [1, 2, *(3**power for power in range(1, 10))], id="full disk"),
])
def test_each_step_can_be_repeated(start_etcd, fault, steps):
    """Both hosts of a majority are killed at their Nth sync, or find the disk full from their Nth write on."""
    cluster = start_etcd()
    pair, calls = cluster.members[:2], fault.partition(":")[0]
    add_leased_key(pair[0].gateway)
    state = read_state(pair[1].gateway)
    cluster.kill()
    files = hash_files(cluster.folder)
    for step in steps:
        for member in pair:
            remove_ours(member)
            inject = ["-e", f"trace={calls}", "-e", f"inject={fault}:when={step}+"]
            # The tracer is not the parent. It counts the calls of the main thread, which carries out the start.
            cluster.start_ours(member, wrapper=["strace", "-D", "-qq", "-o", os.devnull, *inject])
        interrupted = []

        def are_serving(interrupted=interrupted):
            for member in pair:
                if not member.is_running():
                    interrupted.append(member)
                    cluster.start_ours(member)
            return all(member.gateway.try_call("kv/range", EVERYTHING) for member in pair)

        wait_for(are_serving, f"both serve after a fault at step {step}")
        assert len(interrupted) == len(set(interrupted))
        assert [read_state(member.gateway) for member in pair] == [state, state]
        cluster.kill()
        if not interrupted:
            break
    assert step > 5 and not interrupted
    assert hash_files(cluster.folder) == files


def assert_refused(cluster, member, *texts, status=DATA_ERROR, **options):
    """Check that oxetcd ends with a message, and changes nothing."""
    before, logged = sorted(member.directory.rglob("*")), []
    with contextlib.suppress(FileNotFoundError):
        logged = cluster.read_our_log(member)
    process = member.process
    cluster.start_ours(member, **options)
    assert member.process.wait(TIMEOUT) == status
    member.process = process
    message = cluster.read_our_log(member)[len(logged) :]
    assert [text for text in texts if text not in message] == [], message
    assert sorted(member.directory.rglob("*")) == before


@both_versions
def test_v2_names_and_conditions_are_replayed_as_bytes(start_etcd):
    cluster = start_etcd(size=1, options=["--enable-v2"])
    (member,) = cluster.members

    def put(key, **form):
        return member.request("PUT", f"/v2/keys/{key}", form)[1]

    for name in ("k%e4", "k%f6", "k%c3%a4"):
        assert put(name, value=b"\xe4", prevExist="false")["action"] == "create"
    assert put("k%c3%a4", value="no", prevValue=b"\xf6")["errorCode"] == 101
    put("k%c3%a4", value="grün", prevValue=b"\xe4")
    last = put("z", value="new", prevIndex=put("z", value="old")["node"]["modifiedIndex"])["node"]
    member.kill()
    assert_refused(cluster, member, 'not UTF-8, and both become "/k\ufffd"', "remove one of them")
    cluster.go_back(member)
    assert member.request("DELETE", "/v2/keys/k%f6")[0] == 200
    nodes = member.request("GET", "/v2/keys/?sorted=true")[1]["node"]["nodes"]
    member.kill()
    cluster.switch(member)
    ours = member.request("GET", "/v2/keys/")[1]["node"]["nodes"]
    assert {node["key"]: node for node in ours} == {node["key"]: node for node in nodes}
    assert {node["key"]: node["value"] for node in ours} == {"/k\ufffd": "\ufffd", "/kä": "grün", "/z": "new"}
    assert last in ours


@both_versions
def test_unusable_data_is_refused_with_a_remedy(start_etcd):
    cluster = start_etcd(size=1)
    (member,) = cluster.members
    for number in range(20):
        member.gateway.put(f"/key-{number}", "value")
    assert_refused(cluster, member, "an etcd still runs", "stop it", status=1)
    member.stop()
    assert_refused(cluster, member, "ETCD_FORCE_NEW_CLUSTER", status=CONFIGURATION_ERROR,
                   env={**os.environ, "ETCD_FORCE_NEW_CLUSTER": "true"})
    database, (log,) = member.directory / "member/snap/db", (member.directory / "member/wal").glob("*.wal")
    stored, logged = database.read_bytes(), log.read_bytes()[:100_000]
    middle = logged.index(b"/key-10")
    for path, content, text in [
        (database, bytes(len(stored)), "db: a damaged database"),
        (database, stored[:9000], "db: a damaged database"),
        (database, stored.replace(b"authRoles", b"authRolez"), "not a database of etcd 3.4 to 3.7"),
        (database, None, "db is missing"),
        (log, logged.replace(b"/key-10", b"/key-1O"), ".wal: the record at byte"),
        (log, logged[:middle], "the log lacks entries"),
        (log, logged[:middle] + bytes(600) + logged[middle + 600 :], "let it repair"),
        (log, None, "set wal-dir"),
    ]:
        path.unlink() if content is None else path.write_bytes(content)
        assert_refused(cluster, member, text, "nothing was changed")
        path.write_bytes(stored if path == database else logged)
    # A crash can tear the last write.
    log.write_bytes(logged.rstrip(b"\0").ljust(-(-len(logged.rstrip(b"\0")) // 8) * 8, b"\0") + b"\x40" + bytes(999))
    cluster.switch(member)
    assert len(member.gateway.list("/key-")) == 20


@both_versions
def test_v2_keys_keep_their_indexes_unless_their_protection_would_change(start_etcd, theirs, folder):
    cluster = start_etcd(size=1, options=["--enable-v2", "--snapshot-count", "10", "--wal-dir", folder / "wal"])
    (member,) = cluster.members
    for number in range(12):
        member.request("POST", "/v2/keys/queue", {"value": number})
        member.request("PUT", f"/v2/keys/a/b/{number % 5}", {"value": number, "ttl": 900, "prevExist": number > 6})
    member.request("PUT", "/v2/keys/empty", {"dir": "true"})
    member.request("PUT", "/v2/keys/a/_hidden", {"value": "é"})

    def read_tree():
        def describe(node):
            node["nodes"] = sorted(map(describe, node.get("nodes", [])))
            return json.dumps({**node, "ttl": "ttl" in node, "expiration": node.get("expiration", "")[:19]}, sort_keys=True)

        root, hidden = (member.request("GET", f"/v2/keys/{key}?recursive=true")[1]["node"] for key in ("", "a/_hidden"))
        return sorted(map(describe, [*root["nodes"], hidden]))

    tree = read_tree()
    member.kill()
    cluster.switch(member)
    assert read_tree() == tree

    cluster.go_back(member)
    remove_ours(member)
    cluster.enable_access_control()
    member.stop()
    assert_refused(cluster, member, "v2 keys", "beside v3 authentication", "etcdctl auth disable")
    cluster.go_back(member)
    member.gateway.call("auth/disable")
    # On a busy host, hashing the password takes longer than this client waits by default.
    flags = ["--endpoints", member.url, "--timeout", "60s", "--total-timeout", "60s"]
    for words in [["user", "add", "root:secret"], ["auth", "enable"]]:
        run("env", "ETCDCTL_API=2", theirs / "etcdctl", *flags, *words)
    member.stop()
    assert_refused(cluster, member, "the v2 API has authentication", "ETCDCTL_API=2 etcdctl auth disable")


def test_the_members_are_those_in_the_data(start_etcd):
    """`initial-cluster` names a removed member, and neither the added voter nor the learner."""
    # Otherwise etcd changes no member until its links are 5 s old.
    cluster = start_etcd(size=2, options=["--strict-reconfig-check=false"])
    kept, removed = cluster.members
    added, learner = (Member(cluster, name) for name in ("added", "learner"))

    def change(path, message):
        return wait_for(lambda: kept.gateway.try_call(f"cluster/member/{path}", message), f"etcd accepts member {path}")

    for member in added, learner:
        change("add", {"peerURLs": [f"http://{member.peer_address}"], "isLearner": member is learner})
        cluster.members.append(member)
        member.options = ["--initial-cluster-state", "existing"]
        member.start()
        wait_for(lambda member=member: member.gateway.try_call("kv/range", {**EVERYTHING, "serializable": True}), "it joins")

    def list_ids():
        return {one.get("name"): one["ID"] for one in kept.gateway.call("cluster/member/list")["members"]}

    # A new member can serve before another member has applied the entry with its name.
    wait_for(lambda: set(list_ids()) == {member.name for member in cluster.members}, "etcd lists all names")
    ids = list_ids()
    change("remove", {"ID": ids.pop(removed.name)})
    # The removed member may have led.
    put = {"key": encode("/key"), "value": encode("1")}
    wait_for(lambda: kept.gateway.try_call("kv/put", put), "etcd accepts a write")
    cluster.kill()
    cluster.members = [kept, removed]
    cluster.options.pop()
    for member in kept, learner:
        cluster.start_ours(member)
    cluster.wait_for_our_log(kept, f"1 of 2 voters run oxetcd; added (http://{added.peer_address}) does not respond")
    cluster.switch(added)
    assert added.gateway.list("/key") == {"/key": "1"}

    def list_started():
        members = kept.gateway.call("cluster/member/list")["members"]
        return {one["name"]: (one["ID"], one.get("isLearner", False)) for one in members if one.get("clientURLs")}

    wanted = {name: (number, name == "learner") for name, number in ids.items()}
    wait_for(lambda: list_started() == wanted, "the members have their ids and roles")


def test_a_minority_goes_on_only_by_force(start_etcd):
    cluster = start_etcd()
    member = cluster.members[0]
    member.gateway.call("lease/grant", {"ID": 7, "TTL": 2})
    revision = get_revision(member.gateway.call("kv/put", {"key": encode("/leased"), "lease": 7}))
    cluster.kill()
    cluster.start_ours(member)
    cluster.wait_for_our_log(member, "waiting for a majority: 1 of 3 voters run oxetcd")
    time.sleep(2)
    with pytest.raises(NoAnswer):
        member.gateway.list("/")
    member.kill()
    started = time.monotonic()
    cluster.start_ours(member, "-force-new-cluster")
    wait_until_serving([member])
    assert [decode(kv["key"]) for kv in member.gateway.call("kv/range", {**EVERYTHING, "revision": revision})["kvs"]] == ["/leased"]
    wait_for(lambda: not member.gateway.list("/"), "the lease expires")
    assert time.monotonic() - started >= 2
    assert len(member.gateway.call("cluster/member/list")["members"]) == 1
    other = cluster.members[1]
    cluster.start_ours(other)
    cluster.wait_for_our_log(other, "move 'member' away")
    assert "has lost its data" not in cluster.read_our_log(other)


def move_etcd_files(source, target):
    target.mkdir()
    for name in ("snap", "wal"):
        (source / name).rename(target / name)


def test_later_writes_of_etcd_are_not_dropped_silently(start_etcd):
    cluster = start_etcd()
    first, second, third = cluster.members
    cluster.go_back(first, third)
    first.gateway.put("/before", "1")
    first.gateway.call("kv/deleterange", EVERYTHING)
    cluster.kill()
    cluster.switch(first, second)
    first.gateway.put("/ours", "1")

    # In etcd, the second host only catches up.
    cluster.go_back(second, third)
    assert second.gateway.list("/") == {}
    cluster.kill()
    cluster.switch(first, second)
    assert second.gateway.list("/") == {"/ours": "1"}

    cluster.go_back(second, third)
    for _ in range(3):
        second.gateway.put("/theirs", "1")
    third.stop()
    second.kill()
    assert_refused(cluster, second, "etcd has written to", "To keep etcd's", "to keep oxetcd's")
    cluster.start_ours(first)
    cluster.start_ours(third)
    assert third.process.wait(TIMEOUT) == DATA_ERROR
    assert "so each has writes that the other may lack" in cluster.read_our_log(third)

    move_etcd_files(second.directory / "member", second.directory / "member/before-switch")
    cluster.switch(second)
    assert second.gateway.list("/") == {"/ours": "1"}
    # Host by host: the first one finds the old cluster, which does not admit it.
    for member, awaited in [(first, "joining the new cluster"), (second, "the new cluster has etcd's data from m1")]:
        member.kill()
        remove_ours(member)
        cluster.start_ours(member)
        cluster.wait_for_our_log(member, awaited)
    wait_until_serving([first, second])
    assert first.gateway.list("/") == {"/theirs": "1"}


def test_later_members_of_etcd_are_not_dropped_silently(start_etcd):
    cluster = start_etcd(size=1)
    (old,), added = cluster.members, Member(cluster, "added")
    added.client_port, added.options = added.v3_port, ["--initial-cluster-state", "existing"]
    old.stop()
    cluster.switch(old)
    cluster.members.append(added)

    def add():
        message = {"peerURLs": [f"http://{added.peer_address}"]}
        wait_for(lambda: old.gateway.try_call("cluster/member/add", message), "the member is added")

    add()
    cluster.switch(added)
    old.gateway.put("/later", "1")
    cluster.go_back(old)
    kept = added.directory.rename(added.directory.with_name("kept"))
    add()
    added.start()
    wait_until_serving(cluster.members)
    cluster.kill()
    assert_refused(cluster, old, "etcd has written to", "members", "put back each data directory", "move the folders snap and wal")
    shutil.rmtree(added.directory)
    kept.rename(added.directory)
    move_etcd_files(old.directory / "member", old.directory / "etcd.old")
    cluster.switch(old, added)
    assert added.gateway.list("/") == {"/later": "1"}


@pytest.mark.parametrize(("version", "path", "field"), [("3.5", "kv/put", "key"), ("3.4", "auth/user/changepw", "password")])
def test_a_write_in_place_of_a_discarded_one_is_not_dropped(start_etcd, path, field):
    """Both histories end at the same revisions."""
    # The leader takes writes for this time after it has lost its quorum.
    cluster = start_etcd(election_ms=2000)
    leader = cluster.leader()
    first, second = (member for member in cluster.members if member is not leader)
    leader.gateway.call("auth/user/add", {"name": "ann", "password": "old"})
    wait_until_serving(cluster.members)

    def to_request(text):
        return {"key": encode(text)} if field == "key" else {"name": "ann", "password": text}

    def is_logged():
        return any(b"pending" in log.read_bytes() for log in (leader.directory / "member/wal").glob("*.wal"))

    for member in first, second:
        member.kill()
    writer = threading.Thread(target=leader.gateway.try_call, args=[path, to_request("pending")])
    writer.start()
    wait_for(is_logged, "the leader logs the write")
    leader.kill()
    writer.join()
    cluster.switch(first, leader)
    cluster.go_back(first, second)
    put_back_etcd_files(leader)
    leader.start()
    first.gateway.call(path, to_request("acknowledged"))
    wait_until_serving(cluster.members)
    cluster.kill()
    for member in first, leader:
        assert_refused(cluster, member, "etcd has written to")


def test_the_scheme_in_the_data_outlasts_stale_options(start_etcd):
    cluster = start_etcd(size=1)
    (member,), url = cluster.members, f"https://{cluster.members[0].peer_address}"

    def list_members():
        return member.gateway.call("cluster/member/list")["members"]

    member.gateway.call("cluster/member/update", {"ID": list_members()[0]["ID"], "peerURLs": [url]})
    member.options = ["--listen-peer-urls", url, "--peer-auto-tls"]
    # The takeover, and a restart.
    for _ in range(2):
        member.stop()
        cluster.switch(member)
        assert [one["peerURLs"] for one in list_members()] == [[url]]
    assert "which is used" in cluster.read_our_log(member)


def test_five_hosts_never_serve_beside_a_quorum_of_etcd(start_etcd, programs):
    cluster = start_etcd(size=5)
    switched, returning = cluster.members[:2], cluster.members[2]
    switched[0].kill()
    cluster.start_ours(switched[0], "-force-new-cluster")
    assert switched[0].process.wait(TIMEOUT) == CONFIGURATION_ERROR
    assert "would found a second cluster, since etcd has a quorum" in cluster.read_our_log(switched[0])
    for member in switched[1], returning:
        member.kill()
    cluster.switch(*switched, returning)
    returning.kill()
    reason = "RAFT NO LEADER: there is no quorum, since initial members that have not joined count too: m3, m4"
    for member in switched:
        wait_for(lambda member=member: member.request("GET", "/health")[1].get("reason") == reason, "it is not healthy")
        assert member.request("GET", "/health")[0] == 503
        assert "\netcd_server_has_leader 0\n" in run("curl", "-s", f"{member.url}/metrics")
    doctor = subprocess.run([programs / "etcdctl", "-C", switched[0].url, "doctor"], capture_output=True, text=True, check=False)
    assert doctor.returncode == 5
    assert "2 of 5 members are up, and 3 are needed" in doctor.stdout and "count for the quorum: m3, m4" in doctor.stdout
    cluster.switch(returning)
    for member in switched:
        wait_for(lambda member=member: member.request("GET", "/health")[0] == 200, "it is healthy again")
    returning.kill()
    put_back_etcd_files(returning)
    returning.start()
    for member in switched:
        assert not member.gateway.try_call("kv/put", {"key": encode("/ours")}, timeout=1)
        assert not member.gateway.try_call("kv/range", {"key": encode("/ours")}, timeout=1)
    wait_for(returning.is_serving, "etcd has its quorum again")
    wait_for(lambda: "no quorum, since initial members" in "".join(map(cluster.read_our_log, switched)), "the leader says why")


def test_a_damaged_host_joins_without_its_data_and_later_keys_go_back(start_etcd, programs, folder):
    cluster = start_etcd()
    *sound, damaged = cluster.members
    cluster.kill()
    cluster.switch(*sound)
    sound[0].gateway.put("/later", "1")
    (damaged.directory / "member").rename(damaged.directory / "member.old")
    damaged.options = ["--initial-cluster-state", "existing"]
    cluster.switch(damaged)
    run(programs / "etcdctl", "--endpoints", damaged.url, "export", folder / "keys.json")
    cluster.go_back(*sound)
    run(programs / "etcdctl", "--endpoints", sound[0].url, "import", folder / "keys.json")
    assert sound[1].gateway.list("/") == {"/later": "1"}
