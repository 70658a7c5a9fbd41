"""The reports of hosts: from hooks, announcers, locks and backups to every member. Needs root."""

import contextlib
import json
import os
import signal
import socket
from http.client import HTTPException

import pytest
from fixture.fleet import Fleet, Host, connect, request
from fixture.processes import TIMEOUT, run, wait_for

HOOK = 'key: /config/app\nonce: true\ncommand: [/bin/sh, -c, "exit 3"]\nwait: {min: 100ms, max: 1}\n'
NOBODY = 65534


def read_view(host):
    with contextlib.suppress(OSError, HTTPException):
        status, text = request(host.as_root(), "GET", "/v2/fleet")
        if status == 200:
            return {one["name"]: one for one in json.loads(text)["hosts"]}
    return {}


def wait_for_host(member, name, condition=lambda host: host["state"] == "reporting"):
    def find():
        host = read_view(member).get(name)
        return host if host and condition(host) else None

    return wait_for(find, f"{member.label} shows {name} as expected")


def list_states(host):
    return {(item["name"], item["state"]) for kind in ("hooks", "services", "locks", "backups") for item in host[kind]}


def make_report(name, **fields):
    return {"name": name, "role": "worker", "version": "1", "started": 1, **fields}


def start_worker(fleet, label, member, *options):
    return Host(fleet, label).start("-proxy", "on", "-peers", f"127.0.0.1:{member.port}", *options)


def start_ctl(host, label, *arguments, **environment):
    command = [host.fleet.programs / "etcdctl", "-C", f"unix://{host.socket}", *arguments]
    return host.fleet.processes.start(label, *command, env=os.environ | environment)


@pytest.fixture(scope="module")
def fleet(programs, shared_processes):
    fleet = Fleet(programs, shared_processes, 3)
    for member in fleet.members:
        member.start("-peers", fleet.peers, "-cluster-size", "3")
    fleet.wait_for_voters()
    assert request(fleet.members[0].as_root(), "PUT", "/v2/cluster/config", {"activeSize": 3})[0] == 200
    return fleet


@pytest.fixture(scope="module")
def worker(fleet):
    return start_worker(fleet, "w1", fleet.members[0]).wait_until_served()


def test_a_standby_reports(fleet):
    Host(fleet, "s1").start("-peers", fleet.peers)
    assert wait_for_host(fleet.members[1], "s1")["role"] == "standby"


def test_statuses_reach_the_view(fleet, worker):
    member = fleet.members[2]
    hooks, state = fleet.folder / "hooks.d", fleet.folder / "state"
    for folder in (hooks, state):
        folder.mkdir(0o755)
    (hooks / "app.yaml").write_text(HOOK)
    worker.ctl("set", "/config/app/port", "1")
    start_ctl(worker, "hook", "hook", "run", "--dir", hooks, "--state-dir", state, "app")
    start_ctl(worker, "web", "announce", "/services/web/w1", "up", "--check", "echo disk full; false")
    announcer = start_ctl(worker, "db", "announce", "/services/db/w1", "up")
    lock = start_ctl(worker, "lock", "lock", "/locks/job", "--", "sleep", "600")
    (state / ".last-success").touch()
    os.utime(state / ".last-success", (1, 1))
    backup = start_ctl(worker, "backup", "host", "report", "--state-dir", state, ETCDCTL_BACKUP_STATE=str(state))
    assert backup.wait(TIMEOUT) == 0
    expected = {("app", "failing"), ("web", "failing"), ("db", "announced"), ("/locks/job", "holding")}
    host = wait_for_host(member, "w1", lambda host: list_states(host) == expected | {("etcd-backup", "overdue")})
    assert (host["role"], host["address"], host["level"]) == ("worker", "127.0.0.1", "problem")

    [line] = (line for line in member.ctl("host", "list").splitlines() if line.startswith("w1 "))
    for text in ("app: failing", "web: check failed (exit status: 1): disk full", "/locks/job", "backup overdue"):
        assert text in line
    assert "/services/web/w1" in member.ctl("host", "show", "w1")
    assert json.loads(member.ctl("-o", "json", "host", "show", "w1"))["hooks"][0]["key"] == "/config/app"
    assert "there is no host w9" in member.ctl("host", "show", "w9", status=4)
    problems = [one["finding"] for one in json.loads(member.diagnose()) if one["level"] == "problem"]
    for text in ("w1: hook app: failing", "w1: service web: failing", "w1: backup etcd-backup: overdue"):
        assert any(problem.startswith(text) for problem in problems), problems
    assert 'oxetcd_hosts_failing{check="hook"} 1' in request(member.as_guest(), "GET", "/metrics")[1]

    announcer.terminate()
    wait_for_host(member, "w1", lambda host: ("db", "not running") in list_states(host))
    lock.terminate()


@pytest.mark.parametrize("kind", ["by-state", "by-event"])
def test_a_hook_that_starts_is_no_problem(programs, processes, kind):
    fleet = Fleet(programs, processes, 1)
    member = fleet.members[0].start().wait_until_served()
    hooks, state = fleet.folder / "hooks.d", fleet.folder / "state"
    for folder in (hooks, state):
        folder.mkdir(0o755)
    (hooks / "app.yaml").write_text("key: /app\ncommand: [/bin/true]\n" + "once: true\n" * (kind == "by-state"))
    # So that the first status, which lasts for a second, is written before the keys are read.
    member.process.send_signal(signal.SIGSTOP)
    start_ctl(member, "hook", "hook", "run", "--dir", hooks, "--state-dir", state, "app")
    wait_for((state / "app.status").exists, "the hook writes its status")
    member.process.send_signal(signal.SIGCONT)

    def is_up_to_date():
        found = [one for one in json.loads(member.diagnose("--state-dir", state)) if one["check"] in ("hooks", "hosts")]
        assert "problem" not in [one["level"] for one in found], found
        return [one["level"] for one in found] == ["ok", "ok"]

    wait_for(is_up_to_date, "doctor finds the hook up to date")


def test_only_root_sets_a_status(fleet, worker):
    push = {"source": "1", "ttl": 60, "hooks": [{"name": "forged", "state": "up to date", "level": "ok"}]}
    fleet.folder.chmod(0o711)
    worker.socket.chmod(0o666)
    as_nobody = socket.socket(socket.AF_UNIX)
    os.seteuid(NOBODY)
    try:
        as_nobody.connect(str(worker.socket))
    finally:
        os.seteuid(0)
    for stream in (as_nobody, worker.as_guest(), fleet.members[0].as_guest()):
        assert request(stream, "PUT", "/v2/local/status", push)[0] == 403
    # A forwarded request is not about this host.
    assert request(fleet.members[0].as_root(), "PUT", "/v2/local/status", push, {"Via": "1.1 oxetcd"})[0] == 404
    assert request(worker.as_guest(), "PUT", "/v2/fleet", make_report("w1"))[0] == 403
    for report in (make_report("n2"), make_report("n9", role="member"), make_report("a\nb")):
        assert request(fleet.members[0].as_guest(), "PUT", "/v2/fleet", report)[0] == 403
    assert ("forged", "up to date") not in list_states(json.loads(request(worker.as_root(), "GET", "/v2/local/report")[1]))


def test_reports_are_bounded(fleet):
    """The members exchange these reports in several requests."""
    member, other, _ = fleet.members
    item = {"name": "\x1b[2J", "state": "up to date", "level": "ok", "detail": "x" * 500}
    names = {f"many{number}" for number in range(4)}
    for name in names:
        assert request(member.as_guest(), "PUT", "/v2/fleet", make_report(name, hooks=[item] * 1200))[0] == 204
    assert request(member.as_guest(), "PUT", "/v2/fleet", {"name": "many0"})[0] == 400
    wait_for(lambda: names <= read_view(other).keys(), "all reports arrive")
    host = read_view(other)["many0"]
    assert host["omitted"] > 0
    assert (host["hooks"][0]["name"], len(host["hooks"]) + host["omitted"]) == (" [2J", 1200)
    for name in names:
        assert request(member.as_root(), "DELETE", f"/v2/hosts/{name}")[0] == 204
    wait_for(lambda: (view := read_view(other)) and not names & view.keys(), "all are forgotten")


def test_lost_hosts_are_silent_until_they_are_forgotten(fleet, worker):
    """It kills a member, so it is the last test of the shared fleet."""
    first, second, third = fleet.members
    gone = start_worker(fleet, "w 2", first).wait_until_served()
    lock = start_ctl(worker, "lock", "lock", "/locks/other", "--", "sleep", "600")
    wait_for_host(second, "w1", lambda host: ("/locks/other", "holding") in list_states(host))
    wait_for_host(second, "w 2")
    for one in (gone, first):
        one.process.kill()
    lock.terminate()
    wait_for_host(second, "w1", lambda host: host["state"] == "reporting" and not host["locks"])
    assert "n1" in json.loads(request(second.as_root(), "GET", "/v2/fleet")[1])["unreached"]
    assert wait_for_host(third, "w 2", lambda host: host["state"] == "silent")["level"] == "problem"
    wait_for_host(third, "n1", lambda host: host["state"] == "silent")
    [silent] = (one for one in json.loads(third.diagnose()) if one["finding"].startswith("w 2: silent for"))
    assert silent["advice"].startswith("it may report to ")
    assert "(silent)" in third.ctl("host", "list")
    check_records_are_shown_and_forgotten(second, third)


def check_records_are_shown_and_forgotten(member, other):
    drain = {"cause": "operator", "reason": "new disk"}
    for path in ("/v2/hosts/w%202/drain", "/v2/hosts/unheard/drain"):
        wait_for(lambda path=path: request(member.as_root(), "PUT", path, drain)[0] < 300, "a drain")
    host = wait_for_host(other, "unheard", lambda host: host["drain"])
    assert (host["role"], host["state"], host["seen"]) == ("unknown", "silent", None)
    assert "drained: new disk" in other.ctl("host", "list")
    assert "n3 is a member" in member.ctl("host", "forget", "n3", status=4)
    for name in ("w 2", "unheard"):
        member.ctl("host", "forget", name)
        wait_for(lambda name=name: (view := read_view(other)) and name not in view, f"{name} is forgotten")
        assert "there is no host" in member.ctl("host", "forget", name, status=4)


def test_a_dead_hook_is_a_problem_also_after_a_restart(programs, processes):
    fleet = Fleet(programs, processes, 1)
    member = fleet.members[0].start().wait_until_served()
    hooks, state = fleet.folder / "hooks.d", fleet.folder / "state"
    for folder in (hooks, state):
        folder.mkdir(0o755)
    running = {}
    for name in ("killed", "stopped"):
        (hooks / f"{name}.yaml").write_text("key: /config/app\ncommand: [/bin/true]\n")
        running[name] = start_ctl(member, name, "hook", "run", "--dir", hooks, "--state-dir", state, name)
        wait_for_host(member, "n1", lambda host, name=name: (name, "up to date") in list_states(host))
        wait_for((state / f"{name}.status").exists, f"{name} has a status file")
    # A second process cannot run that hook, and leaves its status alone.
    status = (state / "stopped.status").read_text()
    assert "in use by another process" in member.ctl("hook", "run", "--dir", hooks, "--state-dir", state, "stopped", status=1)
    assert json.loads((state / "stopped.status").read_text())["process"] == json.loads(status)["process"]
    running["stopped"].terminate()
    assert running["stopped"].wait(TIMEOUT) == 0
    running["killed"].kill()
    running["killed"].wait(TIMEOUT)

    def check(*states):
        def list_hooks(host):
            return [(hook["state"], hook["level"]) for hook in host["hooks"]]

        expected = [(states[0], "problem"), (states[1], "warning")]
        wait_for_host(member, "n1", lambda host: list_hooks(host) == expected)
        assert 'oxetcd_hosts_failing{check="hook"} 1' in request(member.as_guest(), "GET", "/metrics")[1]
        problems = [one["finding"] for one in json.loads(member.diagnose()) if one["level"] == "problem"]
        assert any(problem.startswith(f"n1: hook killed: {states[0]}") for problem in problems), problems

    member.ctl("host", "report", "--state-dir", state)
    check("dead", "not running")
    saved = member.data / "statuses"
    wait_for(lambda: saved.exists() and '"dead"' in saved.read_text(), "the member saves the fault")
    member.stop()
    member.start().wait_until_served()
    check("unknown", "unknown")
    member.ctl("host", "report", "--state-dir", state)
    check("dead", "not running")


def test_an_enrolled_host_reports_only_itself(programs, processes):
    fleet = Fleet(programs, processes, 1)
    member = fleet.start_member(fleet.members[0]).wait_until_served()
    token = fleet.make_token()
    worker = fleet.start_worker("w1", token).wait_until_served()
    host = wait_for_host(member, "w1")
    assert (host["enrolment"]["role"], host["certificateExpiry"]) == ("worker", None)
    assert "only root may read" in worker.ctl("host", "list", status=4)
    check_doctor_on_a_worker(worker)

    other = fleet.make_stranger("w2")
    assert fleet.enrol(other, "w2", token)[0] == 200
    assert (read_view(member)["w2"]["state"], read_view(member)["w2"]["level"]) == ("silent", "warning")
    client = fleet.add_client("alice", "root")
    for files, name, status in [(other, "w1", 403), (other, "w3", 403), (client, "alice", 403), (other, "w2", 204)]:
        assert request(connect(member.port, files), "PUT", "/v2/fleet", make_report(name))[0] == status
    assert request(worker.as_root(), "PUT", "/v2/fleet", make_report("w1"))[0] == 403

    member.stop()
    fleet.start_member(member).wait_until_served()
    wait_for_host(member, "w1")
    assert {name: host["state"] for name, host in read_view(member).items() if name != "w1"} == {
        "n1": "reporting",
        "w2": "silent",
    }


def check_doctor_on_a_worker(worker):
    def list_findings():
        return [(one["level"], one["finding"]) for one in json.loads(worker.diagnose()) if one["check"] == "hosts"]

    [(level, text)] = list_findings()
    assert level == "ok" and "only root on a member can check the other hosts" in text
    push = {"source": "1", "ttl": 600, "services": [{"name": "web", "state": "failing", "level": "problem"}]}
    assert request(worker.as_root(), "PUT", "/v2/local/status", push)[0] == 204
    assert list_findings() == [("problem", "w1: service web: failing")]


def test_with_access_control_a_report_needs_a_certificate_or_a_permission(programs, processes):
    fleet = Fleet(programs, processes, 1)
    member = fleet.members[0].start().wait_until_served()
    for command in ("user add root --no-password", "auth enable"):
        member.ctl(*command.split())
    start_worker(fleet, "w1", member).wait_for_log("a host needs a certificate to report")
    assert read_view(member).keys() == {"n1"}
    wait_for(lambda: "n1: refuses the report of a host: with access control" in member.diagnose(), "doctor warns")
    assert request(member.as_guest(), "GET", "/v2/fleet")[0] == 401
    member.ctl("role", "grant", "guest", "--path", "/_etcd/reports/w1", "--write")
    wait_for_host(member, "w1")

    def read_indices():
        metrics = request(member.as_root(), "GET", "/metrics")[1].splitlines()
        return [line for line in metrics if line.startswith(("oxetcd_store_index", "etcd_server_proposals_committed"))]

    before = read_indices()
    assert request(member.as_guest(), "PUT", "/v2/fleet", make_report("w1"))[0] == 204
    wait_for_host(member, "w1", lambda host: "two daemons" in str(host["problems"]) and host["version"] != "1")
    assert read_indices() == before

    member.stop()
    run(programs / "etcdctl", "tls", "init", fleet.folder / "tls", "--hosts", "all=127.0.0.1", "--days", "10")
    client, peer = (
        [f"-{prefix}{kind}-file={fleet.folder}/tls/all/etcd.{kind}" for kind in ("ca", "cert", "key")]
        for prefix in ("", "peer-")
    )
    member.start(*client, *peer).wait_until_served()
    start_worker(fleet, "w2", member, *peer)
    wait_for_host(member, "w2")
    assert "w2: its certificate expires on" in member.diagnose()
