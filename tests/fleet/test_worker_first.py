"""With access control and a voter down, a worker tries each kind of change before the other voters. Needs root."""

from fixture.fleet import Fleet, Host
from fixture.hooks import COMMAND
from fixture.processes import kill_tree, wait_for
from fixture.turns import Rollout

# It differs from `COMMAND` in the events that it logs.
EDITED = COMMAND.replace("begins", "begins-edit")


def start_managed(programs, processes):
    """Return a rollout without hooks on three members and a worker, and their daemons."""
    fleet = Fleet(programs, processes, 3, logging=())
    first, *others = fleet.members
    fleet.start_member(first).wait_until_served()
    for member in others:
        fleet.start_member(member, "-peers", fleet.peers)
    fleet.wait_for_voters()

    daemons = [*fleet.members, fleet.start_worker("w1", fleet.make_token()).wait_until_served()]
    return Rollout(processes, daemons), daemons


def start_unmanaged(programs, processes):
    """Do the same without managed TLS, so that the cluster distrusts the worker's reports."""
    fleet = Fleet(programs, processes, 3, logging=())
    first, *others = fleet.members
    first.start().wait_until_served()
    for member in others:
        member.start("-peers", fleet.peers)
    fleet.wait_for_voters()

    first.ctl("role", "add", "guest")
    first.ctl("role", "grant", "guest", "--path", "/config/*", "--read")
    first.ctl("user", "add", "root", "--no-password")
    first.ctl("auth", "enable")
    daemons = [*fleet.members, Host(fleet, "w1").start("-proxy", "on", "-peers", fleet.peers).wait_until_served()]
    return Rollout(processes, daemons), daemons


def lose(rollout, daemon):
    """Kill a host's daemon, and wait until the cluster counts it as down."""
    kill_tree(daemon.process)

    def is_silent():
        lines = rollout.admin.ctl("host", "list").splitlines()
        return any(line.startswith(f"{daemon.label} ") and "silent" in line for line in lines)

    wait_for(is_silent, f"{daemon.label} is silent", interval=1)


def list_order(rollout, event, value):
    return [host for host, *step in rollout.admin.read_journal() if step == [event, value]]


def wait_for_answer(rollout, host, event, value):
    """Wait until the cluster has granted or refused the turn of a host."""
    wait_for(lambda: host.count(event, value) or rollout.read_host(host).get("blocker"), f"{host.name} asks for a turn")


def test_a_worker_goes_first_with_a_new_hook_and_an_edit_that_reach_it_last(programs, processes):
    rollout, daemons = start_managed(programs, processes)
    voter, _, _, worker = rollout.hosts
    rollout.admin.put("first")
    lose(rollout, daemons[2])

    rollout.join(voter)
    wait_for_answer(rollout, voter, "begins", "first")
    rollout.join(worker)
    rollout.wait_until_applied("first")
    assert list_order(rollout, "begins", "first") == ["w1", "n1"]

    voter.configure(rollout={"at-once": 1}, command=EDITED)
    wait_for_answer(rollout, voter, "begins-edit", "first")
    worker.configure(rollout={"at-once": 1}, command=EDITED)
    rollout.wait_until_applied("first")
    assert list_order(rollout, "begins-edit", "first") == ["w1", "n1"]


def test_a_voter_does_not_wait_for_ever_for_a_dead_worker_whose_reports_are_distrusted(programs, processes):
    rollout, daemons = start_unmanaged(programs, processes)
    voter, _, _, worker = rollout.hosts
    rollout.start(voter, worker)
    lose(rollout, daemons[2])

    rollout.ctl("pause")
    rollout.admin.put("two")
    for host in voter, worker:
        rollout.wait_for_phase(host, "waiting")
    worker.kill()
    kill_tree(daemons[3].process)

    rollout.ctl("unpause")
    voter.wait_for_count("serves", "two")
