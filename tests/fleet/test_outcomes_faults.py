"""A pending automatic undo, when its job, the leader or its author's rights are lost. Needs root."""

import json

import pytest
from fixture.fleet import request
from fixture.keys_file import PREFIX
from fixture.pipeline import Pipeline
from fixture.processes import kill_tree, wait_for


def kill_leader(ci):
    """Kill the leader and return it. The pipeline then asks another member."""

    def is_leader(member):
        return json.loads(request(member.as_root(), "GET", "/v2/stats/self")[1])["state"] == "leader"

    leader = wait_for(lambda: next(filter(is_leader, ci.fleet.members), None), "there is a leader")
    kill_tree(leader.process)
    ci.member = next(member for member in ci.fleet.members if member is not leader)
    return leader


def test_a_change_is_undone_once_although_leaders_die_before_and_after_the_undo(programs, processes):
    ci = Pipeline(programs, processes, size=3)
    host = ci.add_host("w1")
    job, gate = ci.start_held_job(host, "bad")
    rollback_gate = host.flag("hold-first")

    leader = kill_leader(ci)
    gate.unlink()
    ci.member.wait_until_served()
    ci.fleet.start_member(leader).wait_until_served()
    wait_for(ci.list_undone, "the change is undone", interval=1)

    kill_leader(ci)
    rollback_gate.unlink()
    job.finish(5)
    assert host.read() == ci.get() == "first"

    ci.start_job(value="good").finish(0)
    assert ci.list_undone() == [job.change]


def test_a_pending_undo_outlasts_its_job_and_a_crash_of_the_only_member(programs, processes):
    ci = Pipeline(programs, processes, "v3")
    host = ci.add_host("w1", rollout=None)
    job, gate = ci.start_held_job(host, "bad")

    job.kill()
    kill_tree(ci.member.process)
    gate.unlink()
    ci.fleet.start_member(ci.member).wait_until_served()

    assert wait_for(ci.list_undone, "the change is undone", interval=1) == [job.change]
    assert ci.list_changes()[0]["by"] == "ci"
    host.wait_for("up to date", "first")


@pytest.mark.parametrize(
    "revocation",
    [("role", "revoke", "ci", "--path", f"{PREFIX}/*", "--write"), ("host", "forget", "ci")],
    ids=["right", "certificate"],
)
def test_an_author_who_has_lost_the_right_to_write_undoes_nothing(programs, processes, revocation):
    ci = Pipeline(programs, processes)
    host = ci.add_host("w1")
    job, gate = ci.start_held_job(host, "bad")

    ci.member.ctl(*revocation)
    gate.unlink()
    host.wait_for("rolled back", "first")

    undo = wait_for(lambda: ci.read_outcome(job.change).get("undo"), "the change fails", interval=1)
    assert undo["kind"] == "declined"
    assert ci.get() == "bad"
