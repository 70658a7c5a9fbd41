"""Hosts that leave for good: ephemeral workers, removed members, and `host forget`. The test plays the hooks. Needs root."""

import json
import signal

import pytest
from fixture.fleet import Fleet, Host
from fixture.processes import TIMEOUT, wait_for
from test_records import call, list_records, set_key, take_step


def start_members(programs, processes, size):
    fleet = Fleet(programs, processes, size, elections=["-peer-election-timeout", "1000"])
    for member in fleet.members:
        start_member(fleet, member)
    fleet.wait_for_voters()
    return fleet


def start_member(fleet, member):
    first = fleet.members[0]
    peers = [] if member is first else ["-peers", f"127.0.0.1:{first.peer_port}"]
    return fleet.start_member(prepare_power_off(member), *peers).wait_until_served()


def start_worker(fleet, name, token):
    worker = fleet.restart_worker(prepare_power_off(Host(fleet, name)), token).wait_until_served()
    worker.wait_for_enrolment()
    wait_for(lambda: list_hosts(fleet.members[0])[name]["state"] == "reporting", f"{name} reports")
    return worker


def prepare_power_off(host):
    host.environment["OXETCD_POWER_OFF_MARK"] = str(host.fleet.folder / f"{host.label}.power-off")
    return host


def power_off(host):
    """Stop a daemon as etcd.service does when its host powers off."""
    mark = host.fleet.folder / f"{host.label}.power-off"
    mark.mkdir()
    host.stop()
    mark.rmdir()


def kill(*hosts):
    for host in hosts:
        host.process.kill()
        host.process.wait(TIMEOUT)


def list_hosts(member):
    return {host["name"]: host for host in call(member.as_root(), "GET", "/v2/fleet")[1]["hosts"]}


def list_participants(member):
    return [host["name"] for rollout in list_records(member)["rollouts"] for host in rollout["hosts"]]


def list_members(member):
    return sorted(one["name"] for one in call(member.as_root(), "GET", "/v2/members")[1]["members"])


def register_hooks(hosts):
    index = set_key(hosts[0], 1)
    for host in hosts:
        assert take_step(host, "applied", index) == "accepted"


def test_only_an_ephemeral_worker_is_forgotten_and_only_at_its_power_off(programs, processes):
    fleet = start_members(programs, processes, 1)
    [member], ephemeral = fleet.members, fleet.make_token("--ephemeral")
    gone, rebooting = (start_worker(fleet, name, ephemeral) for name in ("gone", "rebooting"))
    permanent = start_worker(fleet, "permanent", fleet.make_token())
    register_hooks([member, gone, rebooting, permanent])

    rebooting.stop()
    power_off(permanent)
    power_off(gone)
    wait_for(lambda: "gone" not in list_hosts(member), "the worker is forgotten")
    assert sorted(fleet.list_hosts()) == ["permanent", "rebooting"]
    assert list_participants(member) == ["n1", "permanent", "rebooting"]


def test_a_forgotten_worker_returns_with_its_key_and_its_drain(programs, processes):
    fleet = start_members(programs, processes, 1)
    [member], token = fleet.members, fleet.make_token("--ephemeral")
    drained, reused = (start_worker(fleet, name, token) for name in ("drained", "reused"))
    for worker in drained, reused:
        member.ctl("host", "drain", worker.label, "--reason", "repair")
        power_off(worker)
    wait_for(lambda: list(list_hosts(member)) == ["n1"], "both are forgotten")

    fleet.restart_worker(drained, None).wait_until_served()
    assert list_hosts(member)["drained"]["drain"] == {"reason": "repair"}
    member.ctl("host", "resume", "drained")

    # A new host with the name of a drained one is not drained.
    (reused.data / "enrolment").unlink()
    fleet.restart_worker(reused, token).wait_until_served()
    assert list_records(member)["drains"] == []

    power_off(drained)
    wait_for(lambda: "drained" not in list_hosts(member), "it is forgotten again")
    member.ctl("token", "revoke", token)
    fleet.restart_worker(drained, None).wait_for_status("was revoked")
    assert list(fleet.list_hosts()) == ["reused"]


def test_a_replaced_member_is_forgotten_but_for_its_drain(programs, processes):
    fleet = start_members(programs, processes, 3)
    first, second, third = fleet.members
    register_hooks(fleet.members)
    first.ctl("config", "set", "removeDelay", "2")

    # The new host comes first.
    wait_for(start_member(fleet, Host(fleet, "n4")).is_voter, "n4 votes")
    power_off(third)
    wait_for(lambda: sorted(list_hosts(first)) == ["n1", "n2", "n4"], "n3 is forgotten")

    first.ctl("host", "drain", "n2", "--reason", "repair")
    kill(second)
    wait_for(start_member(fleet, Host(fleet, "n5")).is_voter, "n5 votes")
    wait_for(lambda: list_members(first) == ["n1", "n4", "n5"], "n2 is removed")
    wait_for(lambda: list_participants(first) == ["n1"], "n2 has left the rollout")
    wait_for(lambda: [one["host"] for one in list_records(first)["drains"]] == ["n2"], "its drain stays")


@pytest.mark.parametrize("is_in_turn", [False, True])
def test_rollouts_go_on_after_a_recovery(programs, processes, is_in_turn):
    fleet = start_members(programs, processes, 3)
    first, second, third = fleet.members
    register_hooks(fleet.members)
    index = set_key(first, 1)
    if is_in_turn:
        assert take_step(second, "ask", index + 1) == "accepted"
    first.wait_until_served()

    kill(second, third)
    first.stop()
    fleet.start_member(first, "-force-new-cluster").wait_until_served()
    hosts = [first, *(start_member(fleet, Host(fleet, name)) for name in ("n4", "n5"))]
    wait_for(lambda: sorted(list_hosts(first)) == ["n1", "n4", "n5"], "the lost members are forgotten")

    register_hooks(hosts)
    index = set_key(first, 2)
    for host in hosts:
        wait_for(lambda host=host: take_step(host, "ask", index + 1) == "accepted", f"{host.label} gets a turn")
        assert take_step(host, "applied", index + 1) == "accepted"


def test_host_forget_takes_several_hosts_and_a_dead_member(programs, processes):
    fleet = start_members(programs, processes, 3)
    first, _, third = fleet.members
    workers = [start_worker(fleet, name, fleet.make_token()) for name in ("w1", "w2")]
    kill(third, *workers)
    wait_for(lambda: list_hosts(first)["n3"]["state"] == "silent", "n3 is silent")

    # Neither an unknown name nor a running member keeps the others on record.
    first.ctl("host", "forget", "w1", "typo", "n2", "n3", "w2", status=4)
    assert list_members(first) == sorted(list_hosts(first)) == ["n1", "n2"]
    assert fleet.list_hosts() == {}


def test_doctor_names_only_the_cause_of_a_lost_quorum(programs, processes):
    fleet = start_members(programs, processes, 3)
    first, second, third = fleet.members
    worker = start_worker(fleet, "w1", fleet.make_token())
    kill(second, third, worker)
    wait_for(lambda: list_hosts(first)["w1"]["state"] == "silent", "w1 is silent")

    problems = {finding["check"] for finding in json.loads(first.diagnose()) if finding["level"] == "problem"}
    assert {"members", "quorum"} <= problems
    assert "hosts" not in problems


def test_the_service_of_a_worker_that_was_forgotten_while_it_ran_is_announced_again(programs, processes):
    fleet = start_members(programs, processes, 1)
    [member] = fleet.members
    worker = start_worker(fleet, "w1", fleet.make_token("--ephemeral"))
    fleet.restart_worker(worker, None).wait_until_served()
    command = [programs / "etcdctl", "-C", f"unix://{worker.socket}", "announce", "--ttl", "3", "/services/web/w1", "up"]
    announcer = processes.start("announcer", *command)

    def is_announced():
        return call(member.as_root(), "GET", "/v2/keys/services/web/w1")[0] == 200

    wait_for(is_announced, "the service is announced")
    worker.process.send_signal(signal.SIGSTOP)
    member.ctl("host", "forget", "w1")
    wait_for(lambda: not is_announced(), "its key expires")
    # The announcer turns to the member before its daemon can enrol again.
    member.wait_for_log("this key is not enrolled")
    worker.process.send_signal(signal.SIGCONT)
    wait_for(is_announced, "the service is announced again")
    assert announcer.poll() is None
