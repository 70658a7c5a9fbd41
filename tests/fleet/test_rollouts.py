"""Hooks with `rollout` in both keyspaces, with managed TLS; without a quorum; and across a restore. Needs root."""

import shutil

import pytest
from fixture.fleet import Fleet, Host
from fixture.processes import wait_for
from fixture.turns import Rollout, open_rollout, start_daemons


@pytest.fixture(scope="module")
def daemons(programs, shared_processes):
    return start_daemons(programs, shared_processes)


@pytest.fixture(params=["v2", "v3"])
def rollout(processes, daemons, request):
    with open_rollout(processes, daemons, request.param) as opened:
        yield opened
    opened.check_turns()


def test_a_host_keeps_its_turn_across_a_kill(rollout):
    rollout.start(rollout.admin, verify="test -s app.conf")
    rollout.start(*rollout.hosts[1:], rollout={"at-once": 3}, verify="test -s app.conf")
    holds = [host.flag("hold-two") for host in rollout.hosts]
    rollout.admin.put("two")
    first, others = rollout.find_first("two")
    first.kill()
    for host in others:
        host.wait_for("waiting for its turn", "first", f"{first.name} has the turn")
    assert first.name in rollout.ctl("wait", "--timeout", "1s", status=5)
    for hold in holds:
        hold.unlink()
    first.start()
    rollout.wait_until_applied("two")


def test_a_bad_value_stops_at_one_host(rollout):
    rollout.start()
    rollout.admin.put("bad")
    first, others = rollout.find_first("bad")
    first.wait_for("rolled back", "first", "exit 3")
    for host in others:
        host.wait_for("halted", "first", f"failed on {first.name}")
    assert first.name in rollout.ctl("wait", "--timeout", "55s", status=5)
    assert "rollout resume" in first.hook("retry", "app", status=1)
    # Neither a dry run nor a lost file is a way around the halt.
    halted = others[-1]
    assert "+bad" in halted.ctl("hook", "run", "--once", "--dir", halted.hook_file.parent)
    halted.file.unlink()
    wait_for(lambda: halted.read() == "first", "the good file is back")
    rollout.ctl("resume")
    wait_for(lambda: sum(host.count("fails", "bad") for host in rollout.hosts) == 2, "one more try")
    rollout.admin.put("three")
    for host in rollout.hosts:
        host.wait_until_settled("three")
    rollout.wait_until_applied("three")
    assert sum(host.count("begins", "bad") for host in rollout.hosts) == 2


def test_the_command_of_a_repair_needs_a_turn(rollout):
    rollout.start()
    rollout.admin.put("three")
    rollout.wait_until_applied("three")
    member, _, worker = rollout.hosts
    hold = worker.flag("hold-three")
    worker.file.write_text("edited")
    worker.wait_for_count("begins", "three", 2)
    member.file.unlink()
    member.wait_for("waiting for its turn", "three", "w2 has the turn")
    hold.unlink()
    member.wait_for_count("serves", "three", 2)
    member.wait_until_settled("three")


def test_removed_hooks_leave(rollout):
    rollout.start()
    member, other, worker = rollout.hosts
    worker.hook_file.unlink()
    other.kill()
    other.configure().start()
    wait_for(lambda: rollout.list_registered() == [member.name], "two hosts leave")


def test_a_host_that_cannot_read_all_keys_takes_no_part(rollout):
    member, _, worker = rollout.hosts
    # A grant by path covers both keyspaces, so each has its own key.
    key = f"/part-{rollout.api}"
    if rollout.api == "v2":
        member.ctl("set", f"{key}/secret", "1")
        grant, part, whole, advice = ["--path"], key, f"{key}/*", f"grant it {key}/*"
    else:
        member.ctl("v3", "put", key, "1")
        grant, part, whole, advice = ["--prefix", "--key"], f"{key}/", key, f"grant it the prefix {key}"
    member.ctl("role", "grant", "reader", "--read", *grant, part)
    worker.file.write_text("three")
    worker.configure(key=key, templates=[{"dest": str(worker.file), "inline": "part"}], rollout={"at-once": 1})
    worker.start().wait_for("failing", "three", advice)
    member.ctl("role", "grant", "reader", "--read", *grant, whole)
    worker.kill()
    worker.start().wait_until_settled("part")


def wait_for_outage(host):
    """The status depends on which fails first: a request for a turn, or the watch."""
    wait_for(lambda: host.read_status().get("status") in ("failing", "waiting for the cluster"), "the hook fails")


def test_no_host_begins_without_a_quorum(programs, processes):
    fleet = Fleet(programs, processes, 2, logging=())
    for member in fleet.members:
        fleet.start_member(member, "-peers", fleet.peers, "-cluster-size", "2")
    fleet.wait_for_voters()
    rollout = Rollout(processes, fleet.members)
    rollout.start()
    fleet.members[1].process.kill()
    fleet.members[1].process.wait()
    host = rollout.admin
    host.file.write_text("edited")
    wait_for_outage(host)
    assert (host.read(), host.count("begins", "first")) == ("edited", 1)


@pytest.fixture
def backed_up(programs, processes):
    """A rollout on a member and a worker, the member, and a backup with the value `first`."""
    fleet = Fleet(programs, processes, 1, logging=())
    member = fleet.members[0].start().wait_until_served()
    worker = Host(fleet, "w1").start("-proxy", "on", "-peers", fleet.peers).wait_until_served()
    rollout, backup = Rollout(processes, [member, worker]), fleet.folder / "backup"
    rollout.start()
    member.ctl("snapshot", "save", backup)
    yield rollout, member, backup
    rollout.check_turns()


def restore(member, backup):
    member.stop()
    shutil.rmtree(member.data)
    member.fleet.ctl("snapshot", "restore", backup, "--data-dir", member.data, "--name", member.label)
    member.start().wait_until_served()


def test_a_turn_outlives_a_restore(backed_up):
    rollout, member, backup = backed_up
    holds = [host.flag("hold-lost") for host in rollout.hosts]
    rollout.admin.put("lost")
    first, [other] = rollout.find_first("lost")
    restore(member, backup)
    rollout.admin.put("second")

    def explain():
        # A worker is silent until it has found the restored cluster.
        return rollout.ctl("wait", "--timeout", "0.1", status=5).replace("silent, ", "")

    assert f"{first.name}: has not reported since the restore" in explain()
    wait_for(lambda: f"{other.name}: waiting" in explain(), "the other host has asked")
    for hold in holds:
        hold.unlink()
    rollout.wait_until_applied("second")


def test_a_restore_revives_no_halted_state(backed_up):
    rollout, member, backup = backed_up
    rollout.admin.put("second")
    rollout.wait_until_applied("second")
    rollout.admin.put("bad")
    first, [other] = rollout.find_first("bad")
    first.wait_for("rolled back", "second")
    # With this delay, the hosts could ask for a turn before they have rendered the restored keys.
    for host in rollout.hosts:
        host.kill()
        host.configure(rollout={"at-once": 1}, wait={"min": 3}).start()
    first.wait_for("rolled back", "second")
    other.wait_for("halted", "second")
    member.stop()
    wait_for_outage(other)
    restore(member, backup)
    rollout.wait_until_applied("first")
    for host in rollout.hosts:
        host.wait_until_settled("first")
    assert (first.count("begins", "bad"), other.count("begins", "bad")) == (1, 0)
