"""The oracle reports each broken promise, and accepts a limit only after the fault that explains it."""

from collections import Counter, namedtuple
from dataclasses import replace

import pytest

from .findings import Anomaly, Limit
from .jobs import Job
from .oracle import Disturbance, Evidence, judge, list_allowed_commits
from .paths import FOREIGN, OwnedPath, make_folder, read_listing, to_listing
from .revisions import Revision, edit
from .witness import FailedRequest, Record, Step

Instance = namedtuple("Instance", "name host")
W1, W2 = Instance("web", "w1"), Instance("web", "w2")

OLD = Revision()
NEW = edit(OLD, "value", 1)
BAD = edit(OLD, "crashing value", 2)
NEW_COMMAND = edit(OLD, "command", 3)
NEW_PATHS = edit(OLD, "paths", 4)
COMPANION = edit(OLD, "companion", 5)

NO_FAULT = Disturbance()


class FinishedJob(Job):
    """A job for `web`, at whose exit the hosts had these revisions. All such jobs overlap."""

    def __init__(self, revision, status, on_hosts):
        self.name = "job"
        self.commit = {"web": revision}
        self.status = status
        self.is_cancelled = False
        self.began, self.ended = 0, 10
        self.states_at_exit = {W1: on_hosts[0].to_state(), W2: on_hosts[1].to_state()}


def list_kinds(*jobs, disturbance=NO_FAULT, **record):
    evidence = Evidence({"web": OLD, "api": NEW_PATHS}, jobs, disturbance, Record(**record))
    return [finding.kind for finding in judge(evidence)]


@pytest.mark.parametrize(
    ("revision", "status", "on_hosts", "is_true"),
    [
        (NEW, 0, (NEW, NEW), True),
        (NEW, 0, (NEW, OLD), False),
        (NEW, 5, (NEW, NEW), False),
        (NEW_COMMAND, 0, (OLD, OLD), False),
        (OLD, 0, (OLD, NEW_PATHS), False),
        (OLD, 0, (OLD, COMPANION), False),
        (BAD, 5, (OLD, OLD), True),
        (BAD, 5, (BAD, OLD), False),
        (BAD, 0, (OLD, OLD), False),
    ],
)
def test_an_exit_status_must_match_the_hosts(revision, status, on_hosts, is_true):
    assert list_kinds(FinishedJob(revision, status, on_hosts)) == ([] if is_true else [Anomaly.FALSE_STATUS])


def test_a_success_may_leave_out_only_the_silent_host():
    job = FinishedJob(NEW, 0, (NEW, OLD))
    assert list_kinds(job, disturbance=Disturbance(W2.host, may_be_silent=True)) == [Limit.SILENT_HOST]
    assert list_kinds(job, disturbance=Disturbance(W1.host, may_be_silent=True)) == [Anomaly.FALSE_STATUS]


def test_an_overtaken_revision_must_have_been_served_before_the_exit():
    jobs = FinishedJob(NEW, 0, (NEW, BAD)), FinishedJob(BAD, 5, (NEW, NEW))
    served = (W2, NEW.to_state().response)
    assert list_kinds(*jobs, first_responses={served: 9}) == []
    assert list_kinds(*jobs, first_responses={served: 11}) == [Anomaly.FALSE_STATUS]


def test_only_the_good_one_of_two_changes_may_stay():
    jobs = [FinishedJob(NEW, 0, (NEW, NEW)), FinishedJob(BAD, 5, (NEW, NEW))]
    for order in jobs, jobs[::-1]:
        assert list_allowed_commits({"web": OLD}, order) == [{"web": NEW}]


def test_only_an_interrupted_host_may_repeat_its_command_once():
    job = FinishedJob(NEW, 0, (NEW, NEW))
    killed = Disturbance(W1.host, has_interrupted_hooks=True)
    assert list_kinds(job, restarts=Counter({W1: 1, W2: 1})) == []
    assert list_kinds(job, restarts=Counter({W1: 2}), disturbance=killed) == [Limit.REPEATED_COMMAND]
    assert list_kinds(job, restarts=Counter({W1: 3}), disturbance=killed) == [Anomaly.NEEDLESS_RESTART]
    assert list_kinds(job, restarts=Counter({W2: 2}), disturbance=killed) == [Anomaly.NEEDLESS_RESTART]


def test_a_bad_revision_must_stop_at_the_canary():
    job = FinishedJob(BAD, 5, (OLD, OLD))
    assert list_kinds(job, restarts=Counter({W1: 2})) == []
    assert list_kinds(job, restarts=Counter({W1: 2, W2: 2})) == [Anomaly.NEEDLESS_RESTART]


def test_only_a_death_excuses_a_failed_request():
    assert list_kinds(failed_requests=[FailedRequest("w1", follows_death=True)]) == [Limit.DETECTION_DELAY]
    assert list_kinds(failed_requests=[FailedRequest("w1", follows_death=False)]) == [Anomaly.FAILED_REQUEST]


def make_step(verb, label="c0", own=OLD, others=()):
    return Step(W1, verb, label, 1, {W1: own.to_state(), **dict(others)})


def test_a_listing_shows_each_difference_of_a_folder(tmp_path):
    folder = make_folder(tmp_path / "web.d")
    (folder / FOREIGN).chmod(0o644)
    (folder / "a").touch(0o600)
    (folder / "b").symlink_to("a")
    paths = [OwnedPath("a", "copy", b"", 0o600), OwnedPath("b", "link", b"a"), OwnedPath("c", "absent")]
    seen = [read_listing(folder)]
    assert seen == [to_listing(paths)]

    file = folder / "a"
    for damage in lambda: file.chmod(0o644), lambda: file.write_text("x"), (folder / "c").mkdir, (folder / FOREIGN).unlink:
        damage()
        assert read_listing(folder) not in seen
        seen.append(read_listing(folder))


def test_only_a_new_preparation_runs_once_before_the_files_change():
    revision = edit(OLD, "value and prepare", 6)
    job = FinishedJob(revision, 0, (revision, revision))
    timely, late, earlier = make_step("prepare", "r6"), make_step("prepare", "r6", revision), make_step("prepare", "r1")
    restart = make_step("restart", own=revision)

    assert list_kinds(job, steps=[timely, restart]) == []
    for steps in [restart], [late, restart], [timely, timely, restart], [timely, restart, earlier]:
        assert list_kinds(job, steps=steps) == [Anomaly.WRONG_PREPARATION]


def test_a_later_service_needs_the_change_and_the_old_paths_of_the_earlier_one():
    job = FinishedJob(replace(NEW, after="api"), 0, (NEW, NEW))
    job.commit["api"] = NEW
    unpruned = replace(NEW, paths=NEW_PATHS.paths)
    for api, kinds in (unpruned, []), (NEW_PATHS, [Anomaly.WRONG_ORDER]), (NEW, [Anomaly.WRONG_ORDER]):
        assert list_kinds(job, steps=[make_step("restart", others={Instance("api", "w2"): api.to_state()})]) == kinds


def test_a_restart_must_leave_the_majority_running():
    job = FinishedJob(replace(NEW, min_healthy="majority"), 0, (NEW, NEW))
    running = OLD.to_state()
    for third, kinds in (running, []), (running._replace(response=None), [Anomaly.TOO_FEW_HEALTHY]):
        step = make_step("restart", others={W2: running, Instance("web", "w3"): third})
        assert list_kinds(job, steps=[step]) == kinds


def test_a_requested_restart_must_reach_each_host_before_the_exit():
    job = FinishedJob(OLD, 0, (OLD, OLD))
    job.is_restart = True
    first = make_step("restart")
    assert list_kinds(job, steps=[first, first._replace(instance=W2)]) == []
    assert list_kinds(job, steps=[first, first._replace(instance=W2, time=11)]) == [Anomaly.FALSE_STATUS]


def test_a_good_value_may_stay_beside_the_undone_value_of_a_cancelled_job():
    cancelled, later = FinishedJob(BAD, -15, (OLD, OLD)), FinishedJob(BAD, 5, (OLD, OLD))
    later.commit["api"] = NEW
    later.began, later.ended = 11, 20
    before = {"web": OLD, "api": OLD}
    assert list_allowed_commits(before, [cancelled, later]) == [before]

    cancelled.is_cancelled = True
    assert list_allowed_commits(before, [cancelled, later]) == [before, {"web": OLD, "api": NEW}]
