"""`with-lock --once-within` runs a job once, although several timers start it."""

import pytest
from fixture.processes import TIMEOUT, wait_for
from test_lock_keyspaces import Site

# It runs until the file `go` exists, and fails once for each file `fail`.
JOB = 'echo "$0" >>order; until [ -e go ]; do sleep 0.02; done; ! rm fail 2>/dev/null'


@pytest.fixture
def site(programs, processes):
    return Site(programs, processes)


def start(site, label, *options, within="1h", job=JOB):
    return site.start(2, *options, "with-lock", "/job", "--once-within", within, "--", "sh", "-c", job, label)


@pytest.mark.parametrize(("fails", "statuses"), [(False, [0] * 5), (True, [0, 0, 0, 0, 1])])
def test_five_timers_run_a_job_until_it_has_succeeded_once(site, fails, statuses):
    if fails:
        (site.folder / "fail").touch()
    timers = [start(site, f"h{number}") for number in range(5)]
    wait_for(lambda: site.count_contenders() == 5, "all are queued")
    (site.folder / "go").touch()

    assert sorted(timer.wait(TIMEOUT) for timer in timers) == statuses
    assert len(site.list_jobs()) == 1 + fails
    assert sum("skipping the job of /job" in timer.log() for timer in timers) == 4 - fails


def test_each_caller_applies_its_own_time(site):
    (site.folder / "go").touch()
    assert start(site, "first").wait(TIMEOUT) == 0

    wait_for(lambda: start(site, "short", within="1").wait(TIMEOUT) == 0 and "short" in site.list_jobs(), "the job is due")
    assert start(site, "long").wait(TIMEOUT) == 0
    assert site.list_jobs() == ["first", "short"]


def test_a_drained_host_does_not_repeat_the_job_after_a_long_wait(site):
    (site.folder / "go").touch()
    site.member.ctl("host", "drain", "n1", "--force")
    drained = start(site, "drained", within="1")
    drained.says("this host is drained")

    other = ["with-lock", "/job", "--ignore-drain", "--once-within", "1", "--"]
    site.run(2, *other, "true")
    wait_for(lambda: site.start(2, *other, "false").wait(TIMEOUT) == 1, "the job is due for a new start")

    site.member.ctl("host", "resume", "n1")
    assert drained.wait(TIMEOUT) == 0 and "skipping the job of /job" in drained.log()
    assert site.list_jobs() == []


def test_a_job_that_was_told_to_stop_has_not_succeeded(site):
    stopped = start(site, "stopped", job=f"trap 'exit 0' TERM; {JOB}")
    wait_for(site.list_jobs, "the job runs")
    stopped.terminate()
    stopped.wait(TIMEOUT)

    (site.folder / "go").touch()
    assert start(site, "next").wait(TIMEOUT) == 0
    assert site.list_jobs() == ["stopped", "next"]


def test_a_success_that_cannot_be_recorded_is_an_error(site):
    (site.folder / "go").touch()
    site.run(2, "mkdir", "/job/_succeeded")

    job = start(site, "first")
    assert job.wait(TIMEOUT) == 4 and "another host may repeat it" in job.log()
    assert site.list_jobs() == ["first"]


def test_the_name_of_a_skipped_job_cannot_control_the_terminal(site):
    job = ["with-lock", "/job\x1b[2J", "--once-within", "1h", "--", "true"]
    site.run(2, *job)
    printed = site.run(2, *job)
    assert "/job\\x1b[2J" in printed
    assert "\x1b" not in printed
