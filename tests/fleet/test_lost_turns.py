"""The turn of a host that powers off, falls silent or is forgotten. Needs root."""

import pytest
from fixture.fleet import Fleet, Host
from fixture.processes import kill_tree, wait_for
from fixture.turns import Rollout
from test_departures import list_hosts, power_off, prepare_power_off

# The turn of a silent host ends after the sum of these limits.
SHORT_LIMITS = {"timeout": 8, "verify_timeout": 2, "verify": "true"}


def start_fleet(programs, processes, members, workers):
    """Return a rollout, and the daemon of each of its hosts by name."""
    fleet = Fleet(programs, processes, members, logging=())
    first, *others = map(prepare_power_off, fleet.members)
    first.start().wait_until_served()
    for member in others:
        member.start("-peers", fleet.peers)
    fleet.wait_for_voters()

    proxies = [prepare_power_off(Host(fleet, f"w{number + 1}")) for number in range(workers)]
    daemons = fleet.members + [proxy.start("-proxy", "on", "-peers", fleet.peers) for proxy in proxies]
    return Rollout(processes, [daemon.wait_until_served() for daemon in daemons]), {daemon.label: daemon for daemon in daemons}


def give_turn(rollout, host, value):
    """Let a host begin a paused change, in which it stays."""
    hold = host.flag(f"hold-{value}")
    rollout.wait_for_phase(host, "waiting")
    rollout.admin.ctl("rollout", "override", host.name)
    host.wait_for_count("begins", value)
    return hold


def find_blocker(rollout, host):
    return rollout.read_host(host).get("blocker", {}).get("kind")


@pytest.mark.parametrize("end", ["power-off", "silence", "forget"])
def test_the_loss_of_the_first_host_keeps_the_value_from_a_second(programs, processes, end):
    rollout, daemons = start_fleet(programs, processes, 1, 2)
    admin, lost, other = rollout.hosts
    rollout.start(lost, other, **(SHORT_LIMITS if end == "silence" else {}))
    rollout.ctl("pause")
    admin.put("two")
    give_turn(rollout, lost, "two")

    lost.kill()
    rollout.ctl("unpause")
    if end == "power-off":
        power_off(daemons[lost.name])
    else:
        kill_tree(daemons[lost.name].process)
    if end == "forget":
        admin.ctl("host", "forget", lost.name)
    assert rollout.wait_for_halt()["host"] == lost.name
    admin.ctl("doctor", status=5)

    # A write of another key is no correction, even if somebody waits for it.
    admin.ctl("set", "/config/app/other", "x", "--wait", status=5)
    assert (other.read(), other.count("begins", "two")) == ("first", 0)
    admin.ctl("set", "/config/app/value", "three", "--wait")
    assert (other.read(), other.count("begins", "two")) == ("three", 0)


def test_after_a_member_is_lost_workers_go_on_and_members_wait_for_its_return(programs, processes):
    rollout, daemons = start_fleet(programs, processes, 3, 2)
    waiting, _, lost, canary, worker = rollout.hosts
    rollout.start(waiting, lost, canary, worker)
    rollout.ctl("pause")
    rollout.admin.put("two")
    give_turn(rollout, canary, "two").unlink()
    rollout.wait_for_phase(canary, "applied")
    hold = give_turn(rollout, lost, "two")

    lost.kill()
    power_off(daemons[lost.name])
    rollout.ctl("unpause")
    worker.wait_for_count("serves", "two")
    wait_for(lambda: find_blocker(rollout, waiting) == "missing-voter", "the other member waits")
    assert (waiting.count("begins", "two"), rollout.read()["halt"]) == (0, None)

    hold.unlink()
    daemons[lost.name].start().wait_until_served()
    lost.start()
    rollout.wait_until_applied("two")


def test_the_turn_of_a_host_that_was_dead_when_the_members_restarted_ends(programs, processes):
    rollout, daemons = start_fleet(programs, processes, 1, 2)
    admin, lost, other = rollout.hosts
    rollout.start(lost, other, **SHORT_LIMITS)
    wait_for(lambda: [host["state"] for host in list_hosts(rollout.member).values()] == ["reporting"] * 3, "all hosts report")
    rollout.ctl("pause")
    admin.put("two")
    give_turn(rollout, lost, "two")

    lost.kill()
    kill_tree(daemons[lost.name].process)
    kill_tree(rollout.member.process)
    rollout.member.start().wait_until_served()
    assert rollout.wait_for_halt()["host"] == lost.name
