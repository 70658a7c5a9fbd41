"""A host's report can be older than its rollout steps, and must not override them. Needs root."""

import contextlib
import json
import time

import pytest
from fixture.fleet import request
from fixture.hooks import HookHost
from fixture.keys_file import PREFIX
from fixture.late_reports import LateReports
from fixture.pipeline import Pipeline


@pytest.fixture
def ci(programs, processes):
    return Pipeline(programs, processes)


@contextlib.contextmanager
def host_with_late_reports(ci, text):
    """Yield a host, not yet started, whose reports stop at the first one that contains the text."""
    fleet = ci.fleet
    worker = fleet.start_worker("w1", fleet.make_token()).wait_until_served()
    with LateReports(worker.socket, fleet.processes.folder / "relay", text) as relay:
        yield HookHost(fleet.programs, fleet.processes, "w1", relay.url).configure(rollout={"at-once": 1})


def test_the_report_of_an_undone_failure_does_not_excuse_the_next_change(ci):
    with host_with_late_reports(ci, "firstIndex") as host:
        ci.wait_for_report(host.start(), "up to date")

        rollback = host.flag("hold-first")
        first = ci.start_job(value="bad1")
        ci.wait_for_report(host, "firstIndex")
        rollback.unlink()
        first.finish(5)

        second = ci.start_job(value="bad2")
        output = second.finish(5)
        assert ci.list_undone() == [second.change, first.change], output
        assert host.read() == ci.get() == "first"
        ci.ctl("rollout", "wait", PREFIX)


def test_the_report_of_an_edit_that_has_passed_adds_no_suspect(ci):
    with host_with_late_reports(ci, "isEdited") as host:
        first_run = host.flag("hold-first")
        ci.wait_for_report(host.start(), "isEdited")
        first_run.unlink()
        ci.start_job(value="good").finish(0)

        job = ci.start_job(value="bad")
        output = job.finish(5)
        assert ci.list_undone() == [job.change], output
        assert host.read() == ci.get() == "good"


def test_an_undo_warns_if_no_report_tells_of_its_leftovers(ci):
    with host_with_late_reports(ci, "isEdited") as host:
        first_run = host.flag("hold-first")
        ci.wait_for_report(host.start(), "isEdited")
        first_run.unlink()
        job = ci.start_job(value="good")
        job.finish(0)

        undone = ci.attempt("undo", str(job.change), "--wait")
        assert undone.returncode == 0, undone
        assert "a host has not reported whether the undo has left paths" in undone.stderr
        assert host.read() == "first"


def test_a_member_holds_the_request_for_an_outcome_until_the_report_has_arrived(ci):
    def await_progress(milliseconds):
        path = f"/v2/rollouts/progress?waitMs={milliseconds}"
        began = time.monotonic()
        progress = json.loads(request(ci.member.as_root(), "POST", path, {"change": job.change})[1])
        return progress, time.monotonic() - began

    fleet = ci.fleet
    worker = fleet.start_worker("w1", fleet.make_token()).wait_until_served()
    with LateReports(worker.socket, fleet.processes.folder / "relay", "actedAt") as relay:
        host = HookHost(fleet.programs, fleet.processes, "w1", relay.url).configure(rollout={"at-once": 1})
        ci.wait_for_report(host.start(), "actedAt")
        host.wait_for("up to date", "first")
        job = ci.start_job(value="good")
        job.finish(0)

        progress, seconds = await_progress(500)
        assert progress["awaitsEffects"]
        assert seconds >= 0.5

        relay.release()
        progress, seconds = await_progress(20_000)
        assert not progress.get("awaitsEffects")
        assert progress["hooks"][0]["changed"]
        assert seconds < 10
