"""`etcdctl rollout wait` with real hooks, on a member and a worker. Needs root."""

import json

from fixture.fleet import Fleet, Host
from fixture.hooks import HookHost
from fixture.processes import TIMEOUT, kill_tree, wait_for

WAIT = ["rollout", "wait", "/config/app"]


def list_hosts(host):
    rollouts = json.loads(host.ctl("-o", "json", "rollout", "status"))["rollouts"]
    return [one for rollout in rollouts for one in rollout["hosts"]]


def wait_for_phases(host, *phases):
    wait_for(lambda: sorted(one["phase"] for one in list_hosts(host)) == sorted(phases), f"the hosts are {phases}")


def start_wait(host, name):
    """Start a wait. Return a function that returns its status and its output."""
    processes = host.processes
    waiter = processes.start(name, *host.etcdctl, "--debug", *WAIT)
    wait_for(lambda: processes.read_log(name).count("/v2/rollouts") >= 3, "the wait has fixed its target")
    return lambda: (waiter.wait(TIMEOUT), processes.read_log(name))


def check_a_bad_value_that_is_corrected_meanwhile_fails(hosts):
    admin = hosts[0]
    holds = [host.flag("hold-bad") for host in hosts]
    admin.put("bad")
    wait_for(lambda: any(host.count("begins", "bad") for host in hosts), "a host begins")
    finish = start_wait(admin, "corrected")
    admin.put("second")
    bad = next(one["index"] for one in list_hosts(admin) if one["hasTurn"])
    wait_for(lambda: any(one["index"] > bad for one in list_hosts(admin)), "the other host has the later state")
    for hold in holds:
        hold.unlink()
    status, log = finish()
    assert status == 5 and "exit 3; the keys have changed since" in log, log
    assert "applied on 2 hosts" in admin.ctl(*WAIT)


def wait_for_a_skipped_value(hosts, value, *later):
    """Wait for a value that no host sees before a later change."""
    for host in hosts:
        host.kill()
    hosts[0].put(value)
    finish = start_wait(hosts[0], value)
    hosts[0].put(*later)
    for host in hosts:
        host.start()
    return finish()


def check_only_a_later_state_that_keeps_the_change_counts(hosts):
    status, log = wait_for_a_skipped_value(hosts, "skipped", "second")
    assert status == 5 and "the keys were changed back" in log, log
    status, log = wait_for_a_skipped_value(hosts, "third", "more", "other-key")
    assert (status, [host.read() for host in hosts]) == (0, ["third", "third"]), log


def check_a_silent_host_is_named(member, worker, hosts):
    admin, lost = hosts
    lost.kill()
    kill_tree(worker.process)
    # A member that has just started knows no report, which saves the wait for the silence.
    member.stop()
    member.start().wait_until_served()
    admin.put("fourth")
    admin.wait_until_settled("fourth")
    expected = "w1: silent, has not asked for a turn"
    wait_for(lambda: expected in admin.ctl(*WAIT, "--timeout", "0.1", status=5), expected)
    admin.ctl("host", "forget", "w1")
    assert "applied on 1 host" in admin.ctl(*WAIT)


def test_wait_succeeds_only_if_all_hosts_have_the_change(programs, processes):
    fleet = Fleet(programs, processes, 1, logging=())
    member = fleet.members[0].start().wait_until_served()
    worker = Host(fleet, "w1").start("-proxy", "on", "-peers", fleet.peers).wait_until_served()
    hosts = [HookHost(programs, processes, one.label, f"unix://{one.socket}") for one in (member, worker)]
    hosts[0].put("first")
    for host in hosts:
        host.configure(rollout={"at-once": 1}).start()
    wait_for_phases(hosts[0], "applied", "applied")
    check_a_bad_value_that_is_corrected_meanwhile_fails(hosts)
    check_only_a_later_state_that_keeps_the_change_counts(hosts)
    check_a_silent_host_is_named(member, worker, hosts)
