"""Locks and announcers on a host whose member is cut off or down, with access control. Needs root."""

import json
import time

import pytest
from fixture.fleet import Fleet, connect, request
from fixture.gateway import Gateway
from fixture.members import ROOT
from fixture.processes import TIMEOUT, run, wait_for

AS_ROOT, AS_USER = ["-u", ":".join(ROOT)], ["-u", "job:pw"]
JOB = ["lock", "/jobs/lock", "--", "sh", "-c", "echo running; exec sleep 600"]
DRAINED = "this host is drained: see etcdctl host list"
USER = """user add job:pw
role add job
role grant job --path /jobs/* --readwrite
v3 role grant-permission job readwrite /jobs/ --prefix
user grant job --roles job"""


def test_they_fail_over_and_still_follow_the_drain(programs, start_cluster, processes):
    cluster = start_cluster(has_network=True, has_tls=True)
    cluster.enable_access_control()
    leader, own = cluster.leader(), cluster.follower()
    etcdctl = [programs / "etcdctl", "--ca-file", cluster.ca, "-C"]

    def operate(*arguments):
        return run(*etcdctl, leader.client_url, *AS_ROOT, *arguments)

    def start(name, *arguments):
        return processes.start(name, *etcdctl, own.client_url, *arguments)

    def wait_for_log(name, text):
        wait_for(lambda: text in processes.read_log(name), f"{name} says {text!r}")

    for line in USER.splitlines():
        operate(*line.split())
    cluster.wait_until_serving()
    start("early", *AS_ROOT, "announce", "/jobs/early", "up", "--ttl", "600")
    wait_for_log("early", "announcing")

    with cluster.network.isolate(own):
        job = start("job", *AS_USER, *JOB)
        for api in ("v2", "v3"):
            start(api, *AS_USER, "announce", f"/jobs/{api}", "up", "--api", api)
        for name, text in (("job", "running"), ("v2", "announcing"), ("v3", "announcing")):
            wait_for_log(name, text)

        operate("host", "drain", own.name, "--reason", "new disk")
        assert job.wait(TIMEOUT) == 4 and DRAINED in processes.read_log("job")
        # The member itself never learns of the drain.
        start("late", *AS_USER, *JOB)
        listed = [f"{own.client_url},{leader.client_url}", "--no-sync"]
        processes.start("listed", *etcdctl, *listed, *AS_USER, "announce", "/jobs/listed", "up")
        for name in ("v2", "v3", "late", "listed"):
            wait_for_log(name, DRAINED)
        wait_for_log("early", "this host is drained: new disk")
        assert (operate("ls", "/jobs"), operate("v3", "get", "/jobs/v3")) == ("/jobs/lock\n", "")
        assert "running" not in processes.read_log("late")
        with Gateway(leader.client_port, cluster.tls).send("GET", f"/v2/hosts/{own.name}/drain") as guest:
            assert guest.read()["drains"] == [{"host": own.name, "cause": "operator", "reason": ""}]

        own.kill()
        operate("host", "resume", own.name)
        wait_for_log("late", "running")
        wait_for(lambda: operate("v3", "get", "/jobs/v3"), "the key is back")


def test_root_at_the_socket_follows_the_drain_as_a_guest_of_another_member(programs, start_cluster, processes):
    cluster = start_cluster()
    leader, own = cluster.leader(), cluster.follower()
    socket = processes.folder / "own.sock"
    own.stop()
    own.options = ["-unix-socket", socket]
    own.start()
    cluster.enable_access_control()
    etcdctl = [programs / "etcdctl", "-C"]
    job = processes.start("job", *etcdctl, f"unix://{socket},{own.client_url}", *JOB[:2], "--ttl", "600", *JOB[2:])
    wait_for(lambda: "running" in processes.read_log("job"), "the job runs")
    own.kill()
    run(*etcdctl, leader.client_url, *AS_ROOT, "host", "drain", own.name)
    assert job.wait(TIMEOUT) == 4 and DRAINED in processes.read_log("job")


def is_leader(member):
    return json.loads(request(member.as_root(), "GET", "/v2/stats/self")[1])["state"] in ("leader", "StateLeader")


@pytest.mark.parametrize("kind", ["member", "worker"])
def test_an_announcer_outlives_its_daemon_with_the_certificate_of_its_host(programs, processes, kind):
    fleet = Fleet(programs, processes, 3, logging=())
    for member in fleet.members:
        fleet.start_member(member, "-peers", fleet.peers, "-cluster-size", "3")
    fleet.wait_for_voters()
    # A stop of the leader would add an election, which can outlast the short TTL of this test.
    other, own, _ = sorted(fleet.members, key=lambda member: not is_leader(member))
    if kind == "worker":
        own = fleet.start_worker("w1", fleet.make_token()).wait_until_served()

    for api in ("v2", "v3"):
        key = f"/services/{api}/{own.label}"
        processes.start(api, programs / "etcdctl", "-C", f"unix://{own.socket}", "announce", key, "up", "--api", api, "--ttl", "6")
        wait_for(lambda api=api: "announcing" in processes.read_log(api), f"{api} is announced")

    def list_keys():
        return other.ctl("ls", "/services/v2").split() + other.ctl("v3", "get", "/services/v3/", "--prefix", "--keys-only").split()

    keys = list_keys()
    assert len(keys) == 2
    own.stop()
    deadline = time.monotonic() + 15
    while time.monotonic() < deadline:
        assert list_keys() == keys
        time.sleep(0.5)

    other.ctl("host", "drain", own.label)
    wait_for(lambda: list_keys() == [], "the announcers follow the drain")
    other.ctl("host", "resume", own.label)
    wait_for(lambda: list_keys() == keys, "the announcers return")


def test_a_client_of_a_worker_does_not_get_the_certificate_of_its_host(programs, processes):
    fleet = Fleet(programs, processes, 1, logging=())
    member = fleet.start_member(fleet.members[0]).wait_until_served()
    worker = fleet.start_worker("w1", fleet.make_token()).wait_until_served()
    reader = fleet.add_client("app", "reader")

    for stream in worker.as_guest(), connect(member.port, reader):
        status, body = request(stream, "GET", "/v2/local/fallback")
        assert status in (403, 404) and "credentials" not in body
