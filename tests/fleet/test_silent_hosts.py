"""The turn and the place in the queue of a host that falls silent. The test plays the hooks. Needs root."""

import json
import time

import pytest
from fixture.backends import Site
from fixture.fleet import Fleet, Host, request
from fixture.processes import kill_tree, wait_for
from test_coordinator import APP, call, take_step
from test_names import wait_for_finding

VIEW = {"index": 2, "state": "new", "content": "new"}
BUSY = {"wait": {"kind": "busy", "host": "w1"}}


@pytest.fixture
def member(programs, processes):
    return Fleet(programs, processes, 1, logging=()).members[0].start().wait_until_served()


def start_as_w1(daemon):
    # Let the member handle the last requests of a killed daemon first, because a late one makes its successor look like a copy.
    daemon.fleet.members[0].wait_until_served()
    return daemon.start("-proxy", "on", "-peers", daemon.fleet.peers, "-name", "w1").wait_until_served()


def report_applied(daemon, has_held):
    """Report that a host is up to date, until the holder counts as silent. Return the response."""
    body = {**APP, "seen": 0, "atOnce": 1, "recursive": True, "step": {"kind": "applied", "view": VIEW}, "facts": {"hasHeld": has_held}}

    def attempt():
        status, text = request(daemon.as_root(), "POST", "/v2/self/rollout", body)
        if status == 503:
            return None

        response = json.loads(text)
        body["seen"] = response.get("revision")
        return response.get("verdict") != "outdated" and response

    return wait_for(attempt, "the report is decided", interval=0.5)


def assert_cannot_end_turn(copy, member):
    response = report_applied(copy, has_held=False)
    assert take_step(member, "ask")["verdict"] == BUSY
    assert "several daemons run under the name w1" in response["message"]


def test_a_restarted_copy_cannot_end_the_turn_but_the_restarted_holder_can(member):
    holder, copy = (start_as_w1(Host(member.fleet, label)) for label in ("holder", "copy"))
    assert take_step(holder, "ask")["verdict"] == "accepted"
    wait_for_finding(member, "problem: w1: two daemons report under this name")

    kill_tree(holder.process)
    kill_tree(copy.process)
    assert_cannot_end_turn(start_as_w1(copy), member)

    assert report_applied(start_as_w1(holder), has_held=True)["verdict"] == "accepted"
    assert take_step(member, "ask")["verdict"] == "accepted"


def test_a_copy_cannot_end_the_turn_after_a_restart_of_all_members(member):
    holder, copy = (start_as_w1(Host(member.fleet, label)) for label in ("holder", "copy"))
    take_step(copy, "applied", "old")
    # Make the copy older than the turn by well over the allowance for clocks.
    time.sleep(15)
    assert take_step(holder, "ask")["verdict"] == "accepted"

    kill_tree(holder.process)
    kill_tree(member.process)
    member.start().wait_until_served()
    assert_cannot_end_turn(copy.wait_until_served(), member)

    member.ctl("rollout", "release", "w1")
    assert take_step(member, "ask")["verdict"] == "accepted"


def test_a_replacement_ends_the_turn_but_does_not_expose_the_last_instance(programs, processes):
    site = Site(programs, processes, "v2", 2)
    holder, last = site.backends
    assert take_step(holder.daemon, "ask")["verdict"] == "accepted"
    holder.switch_off()

    # A copy that first starts now sends the same requests as a host that was reinstalled from its image.
    replacement = start_as_w1(Host(site.member.fleet, "replacement"))
    assert report_applied(replacement, has_held=False)["verdict"] == "accepted"

    blocker = take_step(last.daemon, "ask")["blocker"]
    assert "w1" in blocker["reason"] and "/services/web" in blocker["reason"]


def test_the_queued_reboot_of_a_dead_host_delays_no_turn(member):
    dead = start_as_w1(Host(member.fleet, "w1"))
    wait_for(lambda: "w1 " in member.ctl("host", "list"), "the worker reports")
    for host in member, dead:
        take_step(host, "applied", "old")

    assert take_step(member, "ask")["verdict"] == "accepted"
    reboot = {"cause": "reboot", "reason": "kernel", "queue": {"services": [], "isOverdue": False}}
    wait_for(lambda: "wait" in call(dead, "PUT", "/v2/self/drain", reboot)["verdict"], "the reboot is queued")
    kill_tree(dead.process)
    wait_for(lambda: "silent" in member.ctl("host", "list"), "the worker is silent", interval=0.5)

    take_step(member, "applied")
    next_change = {"index": 3, "state": "next", "content": "next"}
    assert take_step(member, "ask", view=next_change)["verdict"] == "accepted"
