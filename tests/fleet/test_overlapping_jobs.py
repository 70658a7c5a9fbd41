"""Guarded jobs queue behind the open changes of their hooks, and succeed only if their whole file is in force. Needs root."""

import json
import signal
import time

import pytest
from fixture.hook_group import HOOKS, HookGroup
from fixture.keys_file import PREFIX
from fixture.pipeline import BALANCER, FIRST, Job, Pipeline
from fixture.processes import TIMEOUT, pause, wait_for

WARNING = "an automatic undo may be impossible"


@pytest.fixture
def api():
    return "v2"


@pytest.fixture
def ci(programs, processes, api):
    return Pipeline(programs, processes, api)


def write_prefix(ci, prefix, keys):
    path = ci.file.with_name(prefix.replace("/", "_"))
    path.write_text(json.dumps({"api": ci.api, "keys": {prefix: keys}}))
    return path


def queue_job(ci, file):
    """Start a job, and check that it waits without having written."""
    before = len(ci.list_changes())
    job = Job(ci, file)
    wait_for(lambda: "waiting for" in job.read_output() or len(ci.list_changes()) > before, "the job waits or writes")
    assert len(ci.list_changes()) == before, job.read_output()
    return job


def test_jobs_start_in_their_order_after_the_change_ahead_and_its_undo(ci):
    host = ci.add_host("w1")
    cancelled, gate = ci.start_held_job(host, "good")
    cancelled.kill()
    assert "nothing was changed" in ci.ctl("apply", ci.commit(value="late"), "--undo-on-failure", "--timeout", "0.1", status=5)

    # The last job reverts the commits before it, so it has no difference when it arrives.
    jobs = [queue_job(ci, ci.commit(value=value)) for value in ("bad", "better", "good")]
    gate.unlink()
    for job, status in zip(jobs, (5, 0, 0), strict=True):
        assert WARNING not in job.finish(status)

    assert ci.list_undone() == [jobs[0].wait_until_written().change]
    assert [value for _, event, value in host.read_journal() if event == "begins"] == ["first", "good", "bad", "good", "better", "good"]


@pytest.mark.parametrize(("api", "rollout"), [("v2", {"at-once": 1}), ("v3", None)])
def test_jobs_for_other_prefixes_of_one_hook_wait_for_each_other_and_for_an_unreadable_change(ci, rollout):
    private = "/config/private"
    template = {"inline": "{{ get('/config/lb/mode') ~ get('/config/private/mode', '') ~ get('/config/app/value') }}"}
    host = ci.add_host("w1", key=[PREFIX, BALANCER, private], template=template, rollout=rollout)
    gate = host.flag("hold-new-first")
    ci.member.ctl("apply", write_prefix(ci, private, {"mode": "new-"}))

    good = queue_job(ci, write_prefix(ci, PREFIX, FIRST | {"value": "good"}))
    bad = queue_job(ci, write_prefix(ci, BALANCER, FIRST | {"mode": "bad"}))
    gate.unlink()
    good.finish(0)
    bad.finish(5)
    assert ci.list_undone() == [bad.wait_until_written().change]
    assert host.read() == "new-good"


def test_a_repair_passes_a_failed_or_paused_change_with_a_warning(ci):
    host = ci.add_host("w1")
    ci.ctl("apply", ci.commit(value="bad"), "--wait", status=5)
    assert f"has failed; {WARNING}" in ci.start_job(value="good").finish(0)

    ci.ctl("rollout", "pause", PREFIX)
    ci.ctl("apply", ci.commit(value="doubtful"))
    repair = ci.start_job(value="better")
    ci.ctl("rollout", "unpause", PREFIX)
    assert f"is paused; {WARNING}" in repair.finish(0)
    assert host.read() == "better"


@pytest.mark.parametrize(("api", "value", "status"), [("v2", "bad", 5), ("v3", "good", 0)])
def test_a_job_shares_the_outcome_of_the_open_change_that_wrote_its_other_value(ci, value, status):
    host = ci.add_host("w1")
    ci.add_host("lb", BALANCER, rollout=None)
    cancelled, gate = ci.start_held_job(host, value)
    cancelled.kill()

    job = ci.start_job(value=value, balancer="new")
    wait_for(lambda: ci.read_outcome(job.change) == {"kind": "succeeded"}, "its own change succeeds", interval=0.2)
    gate.unlink()
    job.finish(status)
    assert bool(ci.diff()) == bool(status)


def test_a_job_ends_only_after_the_undo_of_the_change_that_wrote_its_other_value(ci):
    # The hook's `wait` delays the undo beyond the end of the rollback.
    host = ci.add_host("w1", wait={"min": 4, "max": 4})
    ci.add_host("lb", BALANCER, rollout=None)
    cancelled, gate = ci.start_held_job(host, "bad")
    cancelled.kill()

    job = ci.start_job(value="bad", balancer="new")
    job.wait_for_text(f"following change {cancelled.change}")
    gate.unlink()
    job.finish(5)
    assert ci.read_rollout()["halt"] is None


def test_a_halt_of_another_hook_fails_a_job_only_if_that_hook_lacks_a_value_of_the_file(ci):
    template = {"inline": "{{ get('/config/private/mode', '') ~ get('/config/app/value') }}"}
    host = ci.add_host("w1", key=[PREFIX, "/config/private"], template=template)
    ci.add_host("lb", BALANCER, rollout=None)
    ci.member.ctl("set", "/config/private/mode", "bad")
    ci.wait_for_report(host, "rolled back")
    ci.ctl("apply", ci.commit(balancer="new"), "--wait")

    ci.ctl("apply", ci.commit(balancer="new", value="second"), "--wait", status=5)
    done = ci.attempt("-o", "json", "apply", ci.commit(balancer="newer", value="second"), "--wait")
    assert done.returncode == 5, done
    assert not json.loads(done.stdout)["wait"]["complete"]
    assert "failed on w1" in done.stderr


def test_a_value_that_is_replaced_during_the_wait_fails_the_job_unless_its_successor_succeeds(ci):
    host = ci.add_host("w1")
    ci.add_host("lb", BALANCER, rollout=None)

    for successor, status in ("good", 0), ("bad", 5):
        job, gate = ci.start_held_job(host, f"before-{successor}")
        ci.ctl("apply", write_prefix(ci, BALANCER, FIRST | {"value": successor}), "--wait", status=status)
        gate.unlink()
        job.finish(status)


def test_an_edit_of_a_hook_and_a_change_of_its_keys_wait_for_each_other(programs, processes):
    group = HookGroup(programs, processes, "v2")
    group.change(group.to_hook())
    [gate] = group.flag("hold-slow")
    group.flag("fail-wrong")
    group.ctl("apply", group.commit(group.to_hook("B", "slow")))

    jobs = []
    for name, prefix, keys in ("value", PREFIX, {"value": "2"}), ("edit", HOOKS, {"app.yaml": group.to_hook("C", "wrong")}):
        jobs.append(processes.start(name, *group.etcdctl, "apply", write_prefix(group, prefix, keys), "--undo-on-failure"))
        wait_for(lambda name=name: "waiting for change" in processes.read_log(name), f"the job for the {name} waits")
    gate.unlink()

    assert [job.wait(2 * TIMEOUT) for job in jobs] == [0, 5]
    group.ctl("diff", group.commit(group.to_hook("B", "slow"), "2"))
    assert group.hosts[0].read() == "B2"


def test_a_repeated_job_is_not_failed_by_the_bad_job_behind_it(ci):
    host = ci.add_host("w1")
    first, gate = ci.start_held_job(host, "good")
    repeated = ci.start_job(value="good")
    repeated.wait_for_text("w1:")

    # Let the bad job be the first to notice that the good change has ended.
    pause(repeated.process)
    gate.unlink()
    first.finish(0)
    bad, gate = ci.start_held_job(host, "bad")
    repeated.process.send_signal(signal.SIGCONT)
    wait_for(lambda: "w1:" in repeated.read_output().partition("w1: applied")[2], "the repeated job sees the next turn")

    gate.unlink()
    bad.finish(5)
    repeated.finish(0)
    assert host.read() == "good"


def test_the_wait_for_an_undo_fails_if_that_undo_has_succeeded_and_was_undone(ci, processes):
    host = ci.add_host("w1")
    job = ci.start_job(value="good")
    job.finish(0)

    gate = host.flag("hold-first")
    waiting = processes.start("undo", *ci.etcdctl, "undo", str(job.change), "--wait")
    wait_for(lambda: "w1:" in processes.read_log("undo"), "the command follows its undo")
    undo = ci.list_changes()[0]["id"]

    pause(waiting)
    # The member holds the last request for 250 ms, and would answer it with the success.
    time.sleep(1)
    gate.unlink()
    wait_for(lambda: ci.read_outcome(undo) == {"kind": "succeeded"}, "the undo succeeds", interval=0.2)
    ci.ctl("undo", str(undo))
    waiting.send_signal(signal.SIGCONT)

    assert waiting.wait(TIMEOUT) == 5
    assert f"change {undo} was undone" in processes.read_log("undo")


def test_rollout_wait_fails_if_another_hook_gets_the_awaited_change_undone(ci, processes):
    host = ci.add_host("w1")
    balancer = ci.add_host("lb", BALANCER, rollout=None)
    gate, balancer_gate = host.flag("hold-good"), balancer.flag("hold-bad")
    job = ci.start_job(value="good", balancer="bad")
    host.wait_for_count("begins", "good")

    waiting = processes.start("wait", *ci.etcdctl, "rollout", "wait", PREFIX)
    wait_for(lambda: "w1:" in processes.read_log("wait"), "the command follows the rollout")
    pause(waiting)
    gate.unlink()
    host.wait_until_settled("good")
    balancer_gate.unlink()
    job.finish(5)
    waiting.send_signal(signal.SIGCONT)

    assert waiting.wait(TIMEOUT) == 5
    assert f"change {job.change} was undone" in processes.read_log("wait")
