"""A second job during the rollout of a first one, which a pipeline may have cancelled."""

import signal

from ..revisions import SERVICES

GOOD = ("value", "value", "template", "value and command", "paths", "value and prepare")
BAD = ("crashing value", "refused value", "refused value", "short-lived value", "value and missing command", "bad paths")


def overlap(trial, first, second, cancel_chance=0.4):
    job = trial.start_rollout(first)
    if trial.random.random() < cancel_chance:
        job.cancel(trial.random.choice([signal.SIGTERM, signal.SIGKILL]))
    trial.apply(second)


def good_during_good(trial):
    first = trial.edit(*GOOD)
    overlap(trial, first, trial.edit(*GOOD, base=first))


def bad_during_good(trial):
    first = trial.edit(*GOOD)
    overlap(trial, first, trial.edit(*BAD, base=first))


def good_during_bad(trial):
    overlap(trial, trial.edit(*BAD), trial.edit(*GOOD))


def bad_during_bad(trial):
    overlap(trial, trial.edit(*BAD), trial.edit(*BAD))


def unused_key_during_bad(trial):
    first = trial.edit(*BAD)
    overlap(trial, first, trial.edit("unused key", base=first))


def repeated_job(trial):
    commit = trial.edit(*GOOD, *BAD)
    overlap(trial, commit, commit, cancel_chance=0.8)


def run_two_commits(trial, kind):
    """Apply two commits of a file with both services. The second keeps the first's edit, and changes the other one."""
    earlier, later = trial.random.sample(SERVICES, 2)
    first = trial.edit(kind, service=earlier, base={name: trial.site.current[name] for name in SERVICES})
    overlap(trial, first, trial.edit("value", service=later, base=first))


def next_commit_keeps_bad_value(trial):
    run_two_commits(trial, "crashing value")


def next_commit_keeps_good_value(trial):
    run_two_commits(trial, "value")


def separate_files(trial):
    first, second = (trial.edit(*GOOD, *BAD, service=name) for name in trial.random.sample(SERVICES, 2))
    overlap(trial, first, second, cancel_chance=0)


def simultaneous_jobs(trial):
    """Start two jobs for one file together, so that either may write first."""
    for _ in range(2):
        trial.start_job(trial.edit("value", "refused value"))
    trial.settle(is_ordered=False)


WEIGHTS = {
    good_during_good: 2,
    bad_during_good: 3,
    good_during_bad: 2,
    bad_during_bad: 1,
    unused_key_during_bad: 1,
    repeated_job: 2,
    next_commit_keeps_bad_value: 1,
    next_commit_keeps_good_value: 1,
    separate_files: 2,
    simultaneous_jobs: 2,
}
