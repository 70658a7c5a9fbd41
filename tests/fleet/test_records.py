"""Rollouts and drains through their routes and `etcdctl rollout`. The test plays the hooks. Needs root."""

import json
import subprocess

import pytest
from fixture.fleet import Fleet, Host, connect, request, send
from fixture.processes import TIMEOUT, wait_for

APP = {"api": "v2", "key": "/config/app", "hook": "app"}


def call(stream, method, path, body=None, headers=()):
    status, text = request(stream, method, path, body, headers)
    return status, json.loads(text)


def post_step(stream, step, seen=0, group=APP, headers=()):
    body = {**group, "seen": seen, "atOnce": 1, "recursive": True, "step": step}
    return call(stream, "POST", "/v2/self/rollout", body, headers)


def take_step(host, kind, index, group=APP, **fields):
    """Send a step as a hook does, and return the verdict."""
    view = {"index": index, "state": f"state {index}", "content": "files"}
    defaults = {"condition": "working", "isRetry": False, "isOverdue": False, "isNew": False}
    answer = {"revision": 0, "verdict": "outdated"}
    while answer["verdict"] == "outdated":
        step = {"kind": kind, "view": view, **defaults, **fields}
        status, answer = post_step(host.as_root(), step, answer["revision"], group)
        assert status == 200, answer
    return answer["verdict"]


def set_key(host, value):
    return call(host.as_root(), "PUT", "/v2/keys/config/app/port", f"value={value}")[1]["node"]["modifiedIndex"]


def list_records(host):
    return call(host.as_root(), "GET", "/v2/rollouts")[1]


def drain(stream, path, cause, reason):
    return call(stream, "PUT", path, {"cause": cause, "reason": reason})[0]


@pytest.fixture
def member(programs, processes):
    """A member without access control."""
    return Fleet(programs, processes, 1).members[0].start().wait_until_served()


@pytest.fixture
def worker(member):
    worker = Host(member.fleet, "w1").start("-proxy", "readonly", "-peers", member.fleet.peers).wait_until_served()
    wait_for(lambda: "w1 " in member.ctl("host", "list"), "the worker reports, and so is not silent")
    return worker


def apply_everywhere(member, worker):
    index = set_key(member, 8080)
    for host in worker, member:
        assert take_step(host, "applied", index) == "accepted"


def test_a_backup_has_the_records_of_a_forgotten_host(member, worker):
    fleet = member.fleet
    apply_everywhere(member, worker)
    assert take_step(member, "ask", set_key(member, 8081)) == "accepted"
    assert drain(member.as_root(), "/v2/hosts/w1/drain", "operator", "new disk") == 200
    member.ctl("snapshot", "save", fleet.folder / "backup")
    saved = list_records(member)
    member.ctl("host", "forget", "w1")
    now = list_records(member)
    assert ([host["name"] for host in now["rollouts"][0]["hosts"]], now["drains"]) == (["n1"], [])
    # After a restore, a host counts as having a turn until it reports.
    saved["rollouts"][0]["hosts"][1]["hasTurn"] = True
    restored = list_records(restore(fleet, "restored", fleet.folder / "backup"))
    assert restored["revision"] > now["revision"], "no lost revision is used again"
    assert restored == saved | {"revision": restored["revision"]}


def restore(fleet, label, backup):
    host = Host(fleet, label)
    fleet.ctl("snapshot", "restore", backup, "--keep-expired", "--data-dir", host.data, "--name", label)
    return host.start().wait_until_served()


def test_a_user_sees_only_the_rollouts_of_keys_that_it_may_read(programs, processes):
    fleet = Fleet(programs, processes, 1)
    member = fleet.start_member(fleet.members[0]).wait_until_served()
    assert take_step(member, "ask", set_key(member, 8080)) == "accepted"
    member.ctl("role", "add", "outsider")

    for role, keys in ("reader", ["/config/app"]), ("outsider", []):
        status, records = call(connect(member.port, fleet.add_client(role, role)), "GET", "/v2/rollouts")
        assert (status, [rollout["key"] for rollout in records["rollouts"]]) == (200, keys)


def test_a_failure_halts_until_resume(member, worker):
    assert "no such hook" in member.ctl("rollout", "wait", "/config/app", status=4)
    index = set_key(member, 90000)
    assert take_step(worker, "ask", index) == "accepted"
    assert take_step(member, "ask", index) == {"wait": {"kind": "busy", "host": "w1"}}
    take_step(worker, "failed", index, phase="rolled-back", reason="verify:\nexit 7")
    revision = list_records(member)["revision"]
    assert take_step(member, "ask", index)["wait"]["kind"] == "halted"
    assert list_records(member)["revision"] == revision, "waiting writes nothing"
    errors = worker.ctl("rollout", "wait", "/config/app/", status=5)
    assert "w1: rolled back (verify: exit 7)" in errors and "n1: not changed" in errors
    assert "halted, since the hook failed on w1" in member.ctl("rollout", "status")
    assert call(worker.as_root(), "GET", "/v2/self")[0] == 200
    assert request(worker.as_root(), "POST", "/v2/rollouts/resume", APP)[0] >= 400
    assert "resumed" in member.ctl("rollout", "resume", "/config/app")
    assert take_step(member, "ask", index) == {"wait": {"kind": "precedence", "host": "w1"}}
    for host in worker, member:
        assert (take_step(host, "ask", index), take_step(host, "applied", index)) == ("accepted", "accepted")
    [rollout] = list_records(member)["rollouts"]
    assert (rollout["halt"], [host["appliedIndex"] for host in rollout["hosts"]]) == (None, [index, index])
    # A wait also needs each hook to confirm that it has read its keys again, which these steps never do.
    member.ctl("rollout", "wait", "/config/app", "--timeout", "0.5", status=5)
    assert set_key(member, 8080) == index + 1, "the records move no index"


def test_a_release_ends_the_turn_of_a_host(member, worker):
    apply_everywhere(member, worker)
    index = set_key(member, 8081)
    assert take_step(worker, "ask", index) == "accepted"
    command = [member.fleet.programs / "etcdctl", "-C", f"unix://{member.socket}", "-o", "json", "rollout", "wait"]
    command += ["/config/app", "--timeout", "0.5"]
    done = subprocess.run(command, capture_output=True, timeout=TIMEOUT, check=False)
    assert (done.returncode, json.loads(done.stdout)["pending"]) == (5, ["n1", "w1"])
    assert "has the turn" in json.loads(done.stderr)["message"]
    assert call(worker.as_root(), "GET", "/v2/self")[1]["turns"] == [APP]
    assert "in no such rollout" in member.ctl("rollout", "release", "w9", status=4)
    assert "released" in member.ctl("rollout", "release", "w1")
    assert take_step(member, "ask", index) == "accepted"


def test_a_caller_cannot_choose_its_host(member, worker):
    for host in member, worker:
        assert call(host.as_guest(), "GET", "/v2/self", None, {"X-Oxetcd-Host": "w9"})[1]["host"] == host.label
        remote = {"X-Oxetcd-Host": "w9", "X-Forwarded-For": "192.0.2.1"}
        assert call(host.as_guest(), "GET", "/v2/self", None, remote)[0] == 421
    assert call(member.as_guest(), "GET", "/v2/self", None, {"Via": "1.1 oxetcd", "X-Oxetcd-Host": "n1"})[0] == 421
    assert post_step(worker.as_root(), {"kind": "other"})[0] == 400


def test_a_host_hears_of_its_drains(member, worker):
    apply_everywhere(member, worker)
    revision = call(worker.as_guest(), "GET", "/v2/self?wait=true&after=0")[1]["revision"]
    with worker.as_guest() as stream, send(stream, "GET", f"/v2/self?wait=true&after={revision}") as response:
        assert drain(member.as_root(), "/v2/hosts/w1/drain", "operator", "new disk") == 200
        assert [one["reason"] for one in json.load(response)["drains"]] == ["new disk"]
    assert drain(worker.as_root(), "/v2/self/drain", "operator", None) == 401
    for reason, causes in ("kernel", ["operator", "reboot"]), (None, ["operator"]):
        assert drain(worker.as_root(), "/v2/self/drain", "reboot", reason) == 200
        assert [one["cause"] for one in list_records(member)["drains"]] == causes


def test_an_enrolled_host_changes_only_its_own_records(programs, processes):
    fleet = Fleet(programs, processes, 1)
    member = fleet.start_member(fleet.members[0]).wait_until_served()
    worker = fleet.start_worker("w1", fleet.make_token(role="reader")).wait_until_served()
    view = {"index": 1, "state": "s", "content": "c"}
    applied = {"kind": "applied", "view": view}
    for api in "v2", "v3":
        assert take_step(worker, "applied", 1, {**APP, "api": api}) == "accepted"
        secret = {**APP, "api": api, "key": "/secret"}
        assert post_step(worker.as_root(), applied, group=secret)[0] == 401
        assert take_step(member, "applied", 1, secret) == "accepted"
    assert post_step(worker.as_guest(), applied)[0] == 401
    claim = {"Via": "1.1 oxetcd", "X-Oxetcd-Host": "w1"}
    client = fleet.add_client("alice", "reader")
    assert call(connect(member.port, client), "GET", "/v2/self", None, claim)[1]["host"] == "alice"
    assert drain(worker.as_guest(), "/v2/self/drain", "reboot", "no") == 401
    assert drain(worker.as_root(), "/v2/hosts/w1/drain", "reboot", "no") == 401
    assert drain(worker.as_root(), "/v2/self/drain", "reboot", "kernel") == 200
    seen = list_records(worker)
    assert ([one["key"] for one in seen["rollouts"]], seen["drains"]) == (["/config/app"] * 2, [])
    assert "Insufficient credentials" in worker.ctl("rollout", "resume", "/config/app", status=4)
    [only] = json.loads(worker.ctl("-o", "json", "rollout", "status", "v3:/config/app"))["rollouts"]
    assert (only["api"], only["hosts"][0]["name"]) == ("v3", "w1")
    # The worker may wait for this rollout, and is told that its own hook has not confirmed yet.
    assert "w1" in worker.ctl("rollout", "wait", "/config/app", "--api", "v3", "--timeout", "0.5", status=5)


def test_a_standby_gives_its_own_name(programs, processes):
    fleet = Fleet(programs, processes, 1)
    member = fleet.members[0].start().wait_until_served()
    assert request(member.as_root(), "PUT", "/v2/admin/config", {"activeSize": 3})[0] == 200
    others = [Host(fleet, f"n{number}").start("-peers", fleet.peers) for number in (2, 3, 4)]

    def find_standby():
        return next((host for host in others if host.try_read()[0] == 307), None)

    standby = wait_for(find_standby, "one host is a standby")
    wait_for(lambda: call(standby.as_root(), "GET", "/v2/self")[1].get("host") == standby.label, "it forwards")
