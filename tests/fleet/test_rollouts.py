"""Hooks with `rollout` on two members and a read-only worker, with managed TLS; and across a restore. Needs root."""

import json
import shutil
from concurrent.futures import ThreadPoolExecutor

from fixture.fleet import Fleet, Host
from fixture.hooks import HookHost
from fixture.processes import wait_for


class Rollout:
    """The hook `app` of one keyspace on all hosts. The first host is a member."""

    def __init__(self, fleet, daemons, api):
        self.api = api
        self.hosts = [
            HookHost(fleet.programs, fleet.processes, one.label, f"unix://{one.socket}", api) for one in daemons
        ]
        self.admin = self.hosts[0]

    def ctl(self, verb, *arguments, status=0):
        return self.admin.ctl("rollout", verb, "/config/app", "--api", self.api, *arguments, status=status)

    def list_registered(self):
        rollouts = json.loads(self.admin.ctl("-o", "json", "rollout", "status"))["rollouts"]
        return [host["name"] for one in rollouts if one["api"] == self.api for host in one["hosts"]]

    def find_first(self, value):
        """Wait for the first host that begins with a value, and return it and the others."""
        first = wait_for(lambda: next((host for host in self.hosts if host.count("begins", value)), None), value)
        return first, [host for host in self.hosts if host is not first]

    def wait_until_applied(self, value):
        self.ctl("wait", "--timeout", "55s")
        assert [host.read() for host in self.hosts] == [value] * len(self.hosts)

    def check_turns(self):
        """After the first files, no host begins while another one is changing or broken."""
        holder = None
        for host, event, value in self.admin.read_journal():
            if value != "first":
                assert holder in (None, host), self.admin.read_journal()
                holder = None if event == "serves" else host


def check_a_host_keeps_its_turn_across_a_kill(rollout):
    rollout.admin.put("first")
    for host in rollout.hosts:
        host.configure(rollout={"at-once": 1 if host is rollout.admin else 3}, verify="test -s app.conf").start()
    wait_for(lambda: len(rollout.list_registered()) == 3, "all hosts register")
    rollout.wait_until_applied("first")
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


def check_a_bad_value_stops_at_one_host(rollout):
    rollout.admin.put("bad")
    first, others = rollout.find_first("bad")
    first.wait_for("rolled back", "two", "exit 3")
    for host in others:
        host.wait_for("halted", "two", f"failed on {first.name}")
    assert first.name in rollout.ctl("wait", "--timeout", "55s", status=5)
    assert "rollout resume" in first.hook("retry", "app", status=1)
    # Neither a dry run nor a lost file is a way around the halt.
    halted = others[-1]
    assert "+bad" in halted.ctl("hook", "run", "--once", "--dir", halted.hook_file.parent)
    halted.file.unlink()
    wait_for(lambda: halted.read() == "two", "the good file is back")
    rollout.ctl("resume")
    wait_for(lambda: sum(host.count("fails", "bad") for host in rollout.hosts) == 2, "one more try")
    rollout.admin.put("three")
    for host in rollout.hosts:
        host.wait_until_settled("three")
    rollout.wait_until_applied("three")
    assert sum(host.count("begins", "bad") for host in rollout.hosts) == 2


def check_a_repair_needs_a_turn(rollout):
    member, _, worker = rollout.hosts
    hold = worker.flag("hold-three")
    worker.file.write_text("edited")
    worker.wait_for_count("begins", "three", 2)
    member.file.unlink()
    member.wait_for("waiting for its turn", None, "w1 has the turn")
    hold.unlink()
    member.wait_for_count("serves", "three", 2)
    member.wait_until_settled("three")


def check_removed_hooks_leave(rollout):
    member, other, worker = rollout.hosts
    worker.hook_file.unlink()
    other.kill()
    other.configure().start()
    wait_for(lambda: rollout.list_registered() == [member.name], "two hosts leave")


def check_a_host_that_cannot_read_all_keys_takes_no_part(rollout, members):
    member, _, worker = rollout.hosts
    if rollout.api == "v2":
        member.ctl("set", "/part/secret", "1")
        grant, part, whole, advice = ["--path"], "/part", "/part/*", "grant it /part/*"
    else:
        member.ctl("v3", "put", "/part", "1")
        grant, part, whole, advice = ["--prefix", "--key"], "/part/", "/part", "grant it the prefix /part"
    member.ctl("role", "grant", "reader", "--read", *grant, part)
    worker.kill()
    worker.configure(key="/part", templates=[{"dest": str(worker.file), "inline": "part"}], rollout={"at-once": 1})
    worker.start().wait_for("failing", "three", advice)
    member.ctl("role", "grant", "reader", "--read", *grant, whole)
    for one in members:
        # Its linearizable read waits until it knows the permission.
        one.wait_until_served()
    worker.kill()
    worker.start().wait_until_settled("part")


def wait_for_outage(host):
    """The status depends on which fails first: a request for a turn, or the watch."""
    wait_for(lambda: host.read_status().get("status") in ("failing", "waiting for the cluster"), "the hook fails")


def check_no_host_begins_without_a_quorum(host, other_member):
    other_member.process.kill()
    other_member.process.wait()
    host.file.write_text("edited")
    wait_for_outage(host)
    assert (host.read(), host.count("begins", "three")) == ("edited", 2)


def run_scenario(rollout):
    check_a_host_keeps_its_turn_across_a_kill(rollout)
    check_a_bad_value_stops_at_one_host(rollout)
    check_a_repair_needs_a_turn(rollout)
    check_removed_hooks_leave(rollout)
    rollout.check_turns()


def test_hosts_take_turns(programs, processes):
    fleet = Fleet(programs, processes, 2, logging=())
    for member in fleet.members:
        fleet.start_member(member, "-peers", fleet.peers, "-cluster-size", "2")
    worker = fleet.start_worker("w1", fleet.make_token(role="reader"), "-proxy", "readonly")
    daemons = [daemon.wait_until_served() for daemon in (*fleet.members, worker)]
    fleet.wait_for_voters()
    rollouts = [Rollout(fleet, daemons, api) for api in ("v2", "v3")]
    # A process ends with the thread that has started it.
    with ThreadPoolExecutor() as pool:
        list(pool.map(run_scenario, rollouts))
        for rollout in rollouts:
            check_a_host_that_cannot_read_all_keys_takes_no_part(rollout, fleet.members)
        check_no_host_begins_without_a_quorum(rollouts[0].admin, fleet.members[1])


def restore(member, backup):
    member.stop()
    shutil.rmtree(member.data)
    member.fleet.ctl("snapshot", "restore", backup, "--data-dir", member.data, "--name", member.label)
    member.start().wait_until_served()


def check_a_turn_outlives_a_restore(rollout, member, backup):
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


def check_a_restore_revives_no_halted_state(rollout, member, backup):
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


def test_a_restore(programs, processes):
    fleet = Fleet(programs, processes, 1, logging=())
    member = fleet.members[0].start().wait_until_served()
    worker = Host(fleet, "w1").start("-proxy", "on", "-peers", fleet.peers).wait_until_served()
    rollout, backup = Rollout(fleet, [member, worker], "v2"), fleet.folder / "backup"
    rollout.admin.put("first")
    for host in rollout.hosts:
        host.configure(rollout={"at-once": 1}).start()
    wait_for(lambda: len(rollout.list_registered()) == 2, "all hosts register")
    rollout.wait_until_applied("first")
    member.ctl("snapshot", "save", backup)
    check_a_turn_outlives_a_restore(rollout, member, backup)
    check_a_restore_revives_no_halted_state(rollout, member, backup)
    rollout.check_turns()
