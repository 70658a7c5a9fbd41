"""The outcome of a change covers every state hook that watches its keys. Needs root."""

import json

import pytest
from fixture.keys_file import PREFIX
from fixture.pipeline import BALANCER, Pipeline
from fixture.processes import kill_tree


@pytest.fixture
def ci(programs, processes):
    return Pipeline(programs, processes)


@pytest.mark.parametrize("api", ["v2", "v3"])
def test_a_failed_check_of_a_hook_without_rollout_undoes_the_change(programs, processes, api):
    ci = Pipeline(programs, processes, api)
    ci.add_host("w1")
    balancer = ci.add_host("lb", BALANCER, rollout=None, on_failure=None, template={"check": "! grep leastcon$ {{path}}"})

    done = ci.attempt("-o", "json", "apply", ci.commit(balancer="leastcon"), "--undo-on-failure")
    assert done.returncode == 5, done
    printed = json.loads(done.stdout)
    change = printed["change"]["id"]
    assert printed["undo"]["id"] == ci.list_changes()[0]["id"]
    assert ci.read_outcome(change) == {"kind": "failed", "suspects": [{"kind": "change", "id": change}], "undo": {"kind": "done"}}
    assert balancer.read() == ci.get(prefix=BALANCER) == "first"

    # Only root reads the output of the check.
    assert "| leastcon" not in done.stderr
    assert "| leastcon" in ci.member.ctl("host", "show", "lb")

    ci.start_job(balancer="leastconn").finish(0)
    assert balancer.count("serves", "leastconn") == 1


def test_a_host_that_may_not_read_the_keys_fails_the_wait_but_undoes_nothing(ci):
    host = ci.add_host("w1")
    ci.member.ctl("role", "add", "outsider")
    ci.wait_for_report(ci.start_host("w2", role="outsider"), "may not read")

    assert "w2" in ci.start_job(value="good").finish(5)
    assert host.read() == ci.get() == "good"


def test_a_hook_that_was_failing_before_does_not_make_the_change_a_suspect(ci):
    balancer = ci.add_host("lb", BALANCER, rollout=None, on_failure="continue")
    ci.put(f"{BALANCER}/value", "bad")
    cause = ci.list_changes()[0]["id"]
    ci.wait_for_report(balancer, "failing")

    ci.ctl("apply", ci.commit(balancer="bad"), "--wait", status=5)
    job = ci.start_job(balancer="bad-too")
    job.finish(5)
    assert ci.read_outcome(job.change)["suspects"] == [{"kind": "change", "id": cause}]
    assert ci.list_undone() == []

    ci.start_job(balancer="good").finish(0)


def test_a_silent_host_is_left_out_and_causes_no_undo_when_it_returns(ci):
    ci.add_host("w1")
    silent = ci.add_host("w2")
    kill_tree(ci.workers["w2"].process)

    job = ci.start_job(value="good", balancer="unwatched")
    output = job.finish(0)
    assert any("w2" in line and "silent" in line for line in output.splitlines()), output
    assert any(BALANCER in line and "no state hook" in line for line in output.splitlines()), output

    silent.flag("fail-good")
    ci.fleet.restart_worker(ci.workers["w2"], None)
    ci.wait_for_report(silent, "rolled back")
    ci.ctl("rollout", "wait", PREFIX, status=5)
    assert ci.read_outcome(job.change) == {"kind": "succeeded"}
    assert ci.list_undone() == []


def test_a_value_that_no_host_has_tried_fails_the_repeated_job_too(ci):
    ci.add_host("w1")
    ci.member.ctl("host", "drain", "w1")

    assert "no host has tried it" in ci.start_job(value="bad").finish(5)
    assert "no host has confirmed" in ci.ctl("apply", ci.commit(value="bad"), "--wait", status=5)


@pytest.mark.parametrize(("api", "is_tracked"), [("v2", False), ("v3", True)])
def test_rollout_wait_covers_a_hook_without_rollout_on_the_same_key(programs, processes, api, is_tracked):
    ci = Pipeline(programs, processes, api)
    ci.add_host("w1")
    plain = ci.add_host("w2", key=[BALANCER, PREFIX], rollout=None, wait={"min": 1})
    if not is_tracked:
        ci.member.ctl("history", "--untrack", PREFIX)

    plain.flag("fail-second")
    ci.put(f"{PREFIX}/value", "second")
    assert "failed on w2" in ci.ctl("rollout", "wait", PREFIX, status=5)

    ci.put(f"{PREFIX}/value", "third")
    ci.ctl("rollout", "wait", PREFIX)
    assert plain.count("serves", "third") == 1
