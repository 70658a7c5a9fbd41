"""A worker's v3 watches outlive its member. The client here never resumes a watch itself."""

import shutil
import signal

import pytest
from fixture.fleet import NO_ELECTIONS
from fixture.gateway import UNAVAILABLE, Gateway, Refused, decode, get_revision, to_range
from fixture.processes import pause
from fixture.worker import Worker


def to_request(prefix, **options):
    return {"create_request": to_range(prefix) | options}


def read_values(stream, count):
    """Return the values of the next events, by the ID of their watch."""
    values = {}
    while sum(map(len, values.values())) < count:
        response = stream.read()
        values.setdefault(int(response.get("watch_id", 0)), []).extend(
            decode(event["kv"].get("value", "")) for event in response["events"]
        )
    return values


def read_error(stream):
    with pytest.raises(Refused) as ended:
        stream.read()
    assert ended.value.code == UNAVAILABLE
    return str(ended.value)


def restart_unseen(worker, member):
    """Restart a member, and leave the worker paused, so that the test can act before any watch resumes."""
    pause(worker.process)
    member.kill()
    member.start()
    member.cluster.wait_until_serving()


@pytest.fixture
def alone(start_cluster):
    cluster = start_cluster(size=1)
    return cluster.members[0], Worker(cluster, options=NO_ELECTIONS)


def test_watches_keep_their_ids_and_events_when_their_member_dies(start_cluster):
    cluster = start_cluster()
    worker = Worker(cluster, cluster.follower(), NO_ELECTIONS)
    leader = cluster.leader().gateway
    worker.gateway.put("idle", "before the watch")

    requests = [to_request("busy"), to_request("busy"), to_request("idle"), to_request("busy", watch_id=7)]
    with worker.gateway.open("watch", *requests, {"cancel_request": {"watch_id": 1}}) as stream:
        assert [int(stream.read().get("watch_id", 0)) for _ in range(5)] == [0, 1, 2, 7, 1]
        leader.put("busy", "1")
        assert read_values(stream, 2) == {0: ["1"], 7: ["1"]}

        pause(worker.process)
        worker.find_member().kill()
        leader.put("busy", "2")
        leader.put("idle", "3")
        worker.process.send_signal(signal.SIGCONT)
        assert read_values(stream, 3) == {0: ["2"], 2: ["3"], 7: ["2"]}

        leader.put("idle", "4")
        assert read_values(stream, 1) == {2: ["4"]}


def test_a_watch_survives_restarts_of_the_only_member_until_its_events_are_compacted(alone):
    member, worker = alone
    with worker.gateway.open("watch", to_request("k")) as stream:
        assert stream.read()["created"]
        assert member.stop() == 0
        member.start()
        member.cluster.wait_until_serving()
        member.gateway.put("k", "1")
        assert read_values(stream, 1) == {0: ["1"]}

        restart_unseen(worker, member)
        member.gateway.put("k", "lost")
        revision = get_revision(member.gateway.put("k", "2"))
        member.gateway.call("kv/compaction", {"revision": revision})
        worker.process.send_signal(signal.SIGCONT)
        assert stream.read()["compact_revision"] == str(revision)


def test_an_interrupted_fragmented_response_arrives_once(alone):
    member, worker = alone
    keys = [f"k{number}" for number in range(4)]
    for key in keys:
        member.gateway.put(key, "x" * (1 << 20))

    with worker.gateway.open("watch", to_request("k", prev_kv=True, fragment=True)) as stream:
        assert stream.read()["created"]
        member.gateway.call("kv/deleterange", to_range("k"))
        restart_unseen(worker, member)
        worker.process.send_signal(signal.SIGCONT)

        fragments = [stream.read() for _ in keys]
        assert [decode(event["kv"]["key"]) for fragment in fragments for event in fragment["events"]] == keys
        assert [fragment.get("fragment", False) for fragment in fragments] == [True, True, True, False]
        member.gateway.put("k", "next")
        assert read_values(stream, 1) == {0: ["next"]}


def test_a_resumed_watch_has_the_present_rights_of_its_client(alone):
    member, worker = alone
    member.gateway.call("auth/role/add", {"name": "app"})
    for prefix in "ac":
        member.gateway.call("auth/role/grant", {"name": "app", "perm": to_range(prefix)})
    member.gateway.call("auth/user/add", {"name": "app", "password": "first"})
    member.gateway.call("auth/user/grant", {"user": "app", "role": "app"})
    member.cluster.enable_access_control()

    with Gateway(worker.client_port, login=("app", "first")).open("watch", to_request("a"), to_request("c")) as stream:
        assert stream.read()["created"] and stream.read()["created"]
        restart_unseen(worker, member)
        member.gateway.call("auth/role/revoke", {"role": "app"} | to_range("c"))
        member.gateway.put("c", "forbidden")
        worker.process.send_signal(signal.SIGCONT)

        denied = stream.read()
        assert denied["watch_id"] == "1" and denied["canceled"] and "permission denied" in denied["cancel_reason"]
        member.gateway.put("a", "1")
        assert read_values(stream, 1) == {0: ["1"]}

        restart_unseen(worker, member)
        member.gateway.call("auth/user/changepw", {"name": "app", "password": "second"})
        worker.process.send_signal(signal.SIGCONT)
        assert "invalid auth token" in read_error(stream)


@pytest.mark.parametrize(("data", "writes"), [("recovered", 0), ("empty", 3), ("old copy", 0), ("old copy", 3)])
def test_a_watch_does_not_resume_in_another_history(start_cluster, data, writes):
    cluster = start_cluster(size=1)
    [member] = cluster.members
    member.stop()
    copy = shutil.copytree(member.directory, cluster.folder / "copy")
    member.start()
    worker = Worker(cluster, options=NO_ELECTIONS)

    with worker.gateway.open("watch", to_request("k")) as stream:
        assert stream.read()["created"]
        member.gateway.put("k", "1")
        assert read_values(stream, 1) == {0: ["1"]}

        member.directory = {"recovered": member.directory, "empty": cluster.folder / "empty", "old copy": copy}[data]
        member.options = ["-force-new-cluster"] if data == "recovered" else []
        restart_unseen(worker, member)
        for _ in range(writes):
            member.gateway.put("k", "other")
        worker.process.send_signal(signal.SIGCONT)
        assert "restored or replaced" in read_error(stream)


def test_a_watch_that_requires_a_leader_ends_without_one(start_cluster):
    cluster = start_cluster(size=1)
    with Worker(cluster).gateway.open("watch", to_request("k"), headers={"Grpc-Metadata-Hasleader": "true"}) as stream:
        assert stream.read()["created"]
        cluster.members[0].kill()
        assert "etcdserver: no leader" in read_error(stream)
