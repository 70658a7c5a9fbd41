"""The coordinator in a cluster: forwarding, leader changes and restarts. The test plays the hooks. Needs root."""

import json
from pathlib import Path

import pytest
from fixture.fleet import Fleet, Host, connect, request
from fixture.processes import TIMEOUT, kill_tree, pause, wait_for

APP = {"api": "v2", "key": "/config/app", "hook": "app"}
DRAIN = {"cause": "operator", "reason": "new disk"}
DATA = Path(__file__).parent.parent / "data"


@pytest.fixture
def members(programs, processes):
    """Three members that are registered in one rollout. The leader is the first."""
    fleet = Fleet(programs, processes, 3)
    fleet.start_member(fleet.members[0]).wait_until_served()
    for member in fleet.members[1:]:
        fleet.start_member(member, "-peers", fleet.peers)
    fleet.wait_for_voters()

    for member in fleet.members:
        take_step(member, "applied", "old")
    return sorted(fleet.members, key=lambda member: call(member, "GET", "/v2/stats/self")["state"] != "leader")


def call(host, method, path, body=None, status=200):
    actual, text = request(host.as_root(), method, path, body)
    assert actual == status, text
    return json.loads(text)


def take_step(host, kind, state="new", **fields):
    """Send a step as a hook does, which repeats it while it is outdated or the leader changes."""
    view = {"index": 1 if state == "old" else 2, "state": state, "content": state}
    step = {"kind": kind, "view": view, "condition": "working", "isRetry": False, "isOverdue": False, **fields}
    body = {**APP, "seen": 0, "atOnce": 1, "recursive": True, "step": step, "facts": {}}

    def attempt():
        status, text = request(host.as_root(), "POST", "/v2/self/rollout", body)
        if status == 503:
            return None
        assert status == 200, text

        response = json.loads(text)
        body["seen"] = response["revision"]
        if response["verdict"] == "outdated" or response.get("blocker", {}).get("kind") == "new-leader":
            return None
        return response

    return wait_for(attempt, f"{host.label} gets a verdict")


def list_instances(member):
    return {instance["host"]: instance for instance in call(member, "GET", "/v2/rollouts").get("instances", [])}


def start_announcer(host, api, *settings):
    options = ["-C", f"unix://{host.socket}", "announce", "--api", api, "--ttl", "6", *settings]
    program = host.fleet.programs / "etcdctl"
    return host.fleet.processes.start(f"announce-{host.label}", program, *options, f"/services/web/{host.label}", "up")


def start_service(hosts, api="v2"):
    """Start an announcer on each host, and wait until their renewals have shown that the service is redundant."""
    announcers = [start_announcer(host, api) for host in hosts]

    def is_redundant():
        states = [(instance["health"], instance["isRedundant"]) for instance in list_instances(hosts[0]).values()]
        return states == [("healthy", True)] * len(hosts)

    wait_for(is_redundant, "the service is redundant")
    return announcers


@pytest.mark.parametrize("fault", [kill_tree, pause], ids=["killed", "frozen"])
def test_a_turn_outlasts_its_leader(members, fault):
    leader, first, second = members
    assert take_step(first, "ask")["verdict"] == "accepted"

    fault(leader.process)
    waiting = take_step(second, "ask")
    assert waiting["verdict"] == {"wait": {"kind": "busy", "host": first.label}}
    assert waiting["news"]["revision"] >= waiting["revision"]

    assert take_step(first, "applied")["verdict"] == "accepted"
    assert take_step(second, "ask")["verdict"] == "accepted"


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_failed_instance_is_remembered_across_a_restart_of_all_members(members, api):
    _, healthy, failed = members
    fleet = healthy.fleet
    _, announcer = start_service([healthy, failed], api)
    announcer.kill()
    wait_for(lambda: list_instances(healthy)[failed.label]["health"] == "failed", "the instance has failed")

    for member in members:
        member.process.kill()
        member.process.wait(TIMEOUT)

    # Leave the host of the failed instance down, so that no report can tell of it.
    for member in members[:2]:
        fleet.start_member(member)
    healthy.wait_until_served()
    wait_for(lambda: list_instances(healthy)[failed.label]["health"] == "silent", "the host is silent")
    wait_for(lambda: list_instances(healthy)[healthy.label]["health"] == "healthy", "the other announcer is back")
    assert take_step(healthy, "ask")["blocker"]["kind"] == "last-instance"

    healthy.ctl("member", "remove", failed.label)
    wait_for(lambda: failed.label not in list_instances(healthy), "the removed member is forgotten")
    assert take_step(healthy, "ask")["verdict"] == "accepted"


@pytest.mark.parametrize(
    ("declaration", "health", "blocker"),
    [("--redundant", "failed", "last-instance"), ("--redundant=false", None, None)],
    ids=["pool", "role"],
)
def test_a_declaration_decides_whether_the_last_instance_may_restart(members, declaration, health, blocker):
    _, last, lost = members

    def wait_for_health(host, expected):
        wait_for(lambda: list_instances(last).get(host.label, {}).get("health") == expected, f"{host.label} is {expected}")

    # The instances never run together, so only the declaration can make the service redundant.
    is_up = lost.fleet.processes.folder / "up"
    is_up.touch()
    start_announcer(lost, "v2", declaration, "--check", f"test -e {is_up}", "--check-interval", "1")
    wait_for_health(lost, "healthy")
    is_up.unlink()
    wait_for_health(lost, "failed")

    start_announcer(last, "v2", declaration)
    wait_for_health(last, "healthy")

    # The cluster forgets the former holder of a role.
    wait_for_health(lost, health)
    assert take_step(last, "ask").get("blocker", {}).get("kind") == blocker


def test_a_drain_that_must_wait_is_no_success(members):
    _, changing, last = members
    start_service([changing, last])
    assert take_step(changing, "ask")["verdict"] == "accepted"
    path = f"/v2/hosts/{last.label}/drain"

    assert call(last, "PUT", f"{path}?mode=try", DRAIN)["blocker"]["kind"] == "last-instance"
    assert f"{last.label} is not drained: {changing.label}" in call(last, "PUT", path, DRAIN, 409)["message"]
    assert "invalid mode" in call(last, "PUT", f"{path}?mode=other", DRAIN, 400)["message"]

    # A reboot that does not enter the queue is refused with a status that invites another try.
    reboot = {"cause": "reboot", "reason": "kernel"}
    assert "may not reboot yet" in call(last, "PUT", "/v2/self/drain", reboot, 503)["message"]
    assert call(last, "GET", path)["drains"] == []

    assert call(last, "PUT", f"{path}?mode=force", DRAIN)["verdict"] == "accepted"
    assert [drain["reason"] for drain in call(last, "GET", path)["drains"]] == ["new disk"]
    assert last.ctl("history").count("host drain") == 1


def test_root_overrides_a_wait_at_a_follower(members):
    _, drained, last = members
    start_service([drained, last])
    call(last, "PUT", f"/v2/hosts/{drained.label}/drain", DRAIN)
    path = f"/v2/hosts/{last.label}/override"
    assert "is not waiting" in call(last, "POST", path, {}, 409)["message"]

    assert take_step(last, "ask")["blocker"]["kind"] == "last-instance"
    client = last.fleet.add_client("alice", "worker")
    assert request(connect(last.port, client), "POST", path, {})[0] == 401
    assert "/services/web" in call(last, "POST", path, {"group": APP})["blocker"]["consequence"]
    assert take_step(last, "ask")["verdict"] == "accepted"

    [line] = [line for line in last.ctl("history").splitlines() if "rollout override" in line]
    assert f"root@{last.label}" in line


def test_renewals_change_no_record_and_a_revoked_host_is_forgotten(programs, processes):
    fleet = Fleet(programs, processes, 1)
    member = fleet.start_member(fleet.members[0]).wait_until_served()
    worker = fleet.start_worker("w1", fleet.make_token()).wait_until_served()
    start_service([member, worker])

    revision = call(member, "GET", "/v2/rollouts")["revision"]
    deadlines = set()

    def has_renewed_twice():
        deadlines.add(call(member, "GET", "/v2/keys/services/web/w1")["node"]["expiration"])
        return len(deadlines) > 2

    wait_for(has_renewed_twice, "the key is renewed twice")
    assert call(member, "GET", "/v2/rollouts")["revision"] == revision

    member.ctl("host", "revoke", "w1")
    take_step(member, "applied")
    assert list(list_instances(member)) == ["n1"]


def restore(programs, processes, backup):
    host = Host(Fleet(programs, processes, 0), "restored")
    host.fleet.ctl("snapshot", "restore", DATA / backup, "--keep-expired", "--data-dir", host.data, "--name", host.label)
    return host.start().wait_until_served()


def test_a_backup_of_cluster_version_4_gets_a_coordinator(programs, processes):
    member = restore(programs, processes, "cluster-version-4/empty.snap")
    assert take_step(member, "ask")["verdict"] == "accepted"
    assert call(member, "GET", "/v2/self")["turns"] == [APP]
    assert take_step(member, "applied")["verdict"] == "accepted"
    assert call(member, "GET", "/v2/self")["turns"] == []

    start_announcer(member, "v2")
    wait_for(lambda: list_instances(member), "a tick records the instance")


def test_a_backup_of_cluster_version_6_opens(programs, processes):
    """The backup has a change that failed on w1, a drain of w2, and an instance on each of them."""
    member = restore(programs, processes, "cluster-version-6/backup.snap")
    records = call(member, "GET", "/v2/rollouts")

    [rollout] = records["rollouts"]
    assert (rollout["halt"]["host"], rollout["halt"]["reason"]) == ("w1", "exit 1")
    assert records["drains"] == [{"host": "w2", **DRAIN}]
    assert [instance["key"] for instance in records["instances"]] == ["/services/web/w1", "/services/web/w2"]
    assert call(member, "POST", "/v2/rollouts/resume", APP)["verdict"] == "accepted"


def test_a_backup_with_outcomes_opens(programs, processes):
    """The backup has a good and a bad apply of a secret key, the automatic undo of the bad one, and a paused rollout."""
    member = restore(programs, processes, "cluster-version-6/outcomes.snap")
    undo, bad, good = call(member, "GET", "/v2/history?key=/config/lb&values=true")["changes"]

    assert good["outcome"] == undo["outcome"] == {"kind": "succeeded"}
    assert (bad["outcome"]["undo"], bad["undoneBy"]) == ({"kind": "done"}, undo["id"])
    assert bad["keys"] == [{"key": "/config/lb/mode"}]

    [revealed] = call(member, "GET", f"/v2/history?id={bad['id']}&values=true&secrets=true")["changes"]
    assert revealed["keys"] == [{"key": "/config/lb/mode", "before": "good one", "after": "bad"}]
    assert "pausedAt" in call(member, "GET", "/v2/rollouts")["rollouts"][0]


def test_a_backup_of_cluster_version_7_opens(programs, processes):
    """The backup has a tracked prefix with a plain key and one from `set --secret`, and a rollout that root has paused."""
    member = restore(programs, processes, "cluster-version-7/backup.snap")
    secret, plain = call(member, "GET", "/v2/history?key=/config/app&values=true")["changes"]

    assert plain["keys"] == [{"key": "/config/app/port", "after": "8080"}]
    assert secret["keys"] == [{"key": "/config/app/password"}]
    assert member.ctl("get", "/config/app/password") == "swordfish\n"
    assert "pausedAt" in call(member, "GET", "/v2/rollouts")["rollouts"][0]
