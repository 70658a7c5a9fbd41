"""Judges jobs by files, responses, restarts and exit statuses. It reads no message and no status of the programs."""

import math
from collections import Counter
from dataclasses import dataclass

from .findings import Anomaly, Finding, Limit
from .steps import judge_steps
from .witness import Record

FAILED = 5


@dataclass
class Disturbance:
    """What a fault has done to one host. The oracle tolerates nothing else."""

    host: object = None
    may_be_silent: bool = False
    has_lost_power: bool = False
    has_interrupted_hooks: bool = False
    # An instance that was down before the change, and whether it could not start either.
    dead_instance: object = None
    is_broken: bool = False


@dataclass
class Evidence:
    # The commit that was in force before the jobs.
    before: dict
    jobs: list
    disturbance: Disturbance
    record: Record


def judge(evidence):
    for job in evidence.jobs:
        if job.status == 0:
            yield from judge_success(job, evidence)
        elif not job.is_cancelled:
            yield from judge_failure(job, evidence)
    yield from judge_restarts(evidence)
    yield from judge_spread(evidence)
    yield from judge_steps(evidence)
    yield from judge_requests(evidence.record)


def list_allowed_commits(before, jobs):
    """Return the commits that may be in force after these jobs have written in this order."""
    allowed = [before]
    for position, job in enumerate(jobs):
        if not job.is_bad():
            allowed = [commit | job.commit for commit in allowed]
            continue

        # If an earlier job has written the bad part of the file, this job's own change is good, and may stay.
        # The change of a cancelled job goes on after that job has ended.
        ahead = [other for other in jobs[:position] if other.is_cancelled or job.overlaps(other)]
        earlier = [item for other in ahead for item in other.commit.items()]
        own = {name: revision for name, revision in job.commit.items() if (name, revision) not in earlier}
        if own and not any(revision.defect for revision in own.values()):
            allowed += [commit | own for commit in allowed]
    return allowed


def list_differing(commit, states):
    """Return the instances of a commit's services on which it is not in force."""
    named = [instance for instance in states if instance.name in commit]
    return [instance for instance in named if states[instance] != commit[instance.name].to_state()]


def describe(instance, states):
    file, response, paths, companion_paths = states[instance]
    service = f"serves {response.text} ({response.label}) with [{response.paths}]" if response else "is down"
    return f"{instance} has the file {file}, the paths [{paths}] and [{companion_paths}], and {service}"


def judge_success(job, evidence):
    if job.is_bad():
        yield Finding(Anomaly.FALSE_STATUS, f"{job.name} exited with 0 for a bad file")
        return

    differing = list_differing(job.commit, job.states_at_exit)
    missing = [instance for instance in differing if not is_overtaken(job, instance, evidence)]
    if missing:
        disturbance = evidence.disturbance
        is_left_out = disturbance.may_be_silent and all(instance.host is disturbance.host for instance in missing)
        details = "; ".join(describe(instance, job.states_at_exit) for instance in missing)
        kind = Limit.SILENT_HOST if is_left_out else Anomaly.FALSE_STATUS
        yield Finding(kind, f"{job.name} exited with 0, but {details}")


def is_overtaken(job, instance, evidence):
    """Return whether an instance had served a job's revision, and another job was changing it at the job's exit."""
    name = instance.name
    rivals = [other for other in evidence.jobs if job.overlaps(other) and name in other.commit]
    if all(rival.commit[name] == job.commit[name] for rival in rivals):
        return False

    response = job.commit[name].to_state().response
    was_in_force = response == evidence.before[name].to_state().response
    return was_in_force or evidence.record.first_responses.get((instance, response), math.inf) <= job.ended


def judge_failure(job, evidence):
    disturbance = evidence.disturbance
    exited = f"{job.name} exited with {job.status}"
    if job.status != FAILED:
        yield Finding(Anomaly.FALSE_STATUS, exited)
    elif job.is_bad():
        yield from judge_recovery(job, evidence)
    elif disturbance.is_broken:
        yield Finding(Limit.SET_ASIDE, exited)
    elif disturbance.has_lost_power:
        yield Finding(Limit.HOST_FAILED, exited)
    else:
        yield Finding(Anomaly.FALSE_STATUS, f"{exited} for a good file")


def judge_recovery(job, evidence):
    """Check that a lone failed job has ended only after the rollback and the undo."""
    if len(evidence.jobs) > 1:
        return

    restored = {name: evidence.before[name] for name in job.commit}
    differing = list_differing(restored, job.states_at_exit)
    if late := [instance for instance in differing if instance.host is not evidence.disturbance.host]:
        details = "; ".join(describe(instance, job.states_at_exit) for instance in late)
        yield Finding(Anomaly.FALSE_STATUS, f"{job.name} exited before the recovery: {details}")


def count_needed_restarts(name, evidence):
    """Return how often the jobs may restart a service on one host."""
    count = 0
    running = evidence.before[name]
    for job in evidence.jobs:
        revision = job.commit.get(name, running)
        is_undone = job.is_bad() or (evidence.disturbance.has_lost_power and job.status == FAILED)
        if revision.defect:
            count += revision.defect.restarts
        elif job.is_restart or revision.to_state().response != running.to_state().response:
            count += 2 if is_undone else 1

        # A hook that others come after removes its paths in a further turn.
        has_successor = any(other.after == name for other in job.commit.values())
        if has_successor and not revision.defect and revision.paths != running.paths:
            count += 1

        if not is_undone:
            running = revision
    return count


def judge_restarts(evidence):
    disturbance = evidence.disturbance
    for instance, count in evidence.record.restarts.items():
        # Its hook rightly keeps trying to start it.
        if disturbance.is_broken and instance is disturbance.dead_instance:
            continue

        needed = count_needed_restarts(instance.name, evidence)
        if count <= needed:
            continue

        was_interrupted = disturbance.has_interrupted_hooks and instance.host is disturbance.host
        has_failed_while_down = instance is disturbance.dead_instance and any(job.is_bad() for job in evidence.jobs)
        if was_interrupted and needed > 0 and count == needed + 1:
            kind = Limit.REPEATED_COMMAND
        elif has_failed_while_down and count <= 2 * needed:
            kind = Limit.DOWN_HOST_RETRY
        else:
            kind = Anomaly.NEEDLESS_RESTART
        yield Finding(kind, f"{instance} was restarted {count} times instead of {needed}", count - needed)


def judge_spread(evidence):
    """Check that each revision that fails everywhere has restarted at most one undisturbed host."""
    for name, before in evidence.before.items():
        revisions = [job.commit[name] for job in evidence.jobs if job.commit.get(name, before) != before]
        if not revisions or not all(revision.defect and revision.defect.stops_at_canary for revision in revisions):
            continue

        hosts = {instance.host for instance in evidence.record.restarts if instance.name == name}
        hosts.discard(evidence.disturbance.host)
        if len(hosts) > len(revisions):
            yield Finding(Anomaly.NEEDLESS_RESTART, f"a bad revision of {name} restarted {len(hosts)} hosts")


def judge_requests(record):
    for request, count in Counter(record.failed_requests).items():
        kind = Limit.DETECTION_DELAY if request.follows_death else Anomaly.FAILED_REQUEST
        yield Finding(kind, f"{count} to {request.target}", count)
