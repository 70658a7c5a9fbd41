"""Judges the order of restarts and preparations, by what the hosts had when each began."""

from collections import Counter

from .findings import Anomaly, Finding


def judge_steps(evidence):
    yield from judge_preparation_counts(evidence)
    for job in evidence.jobs:
        for name, revision in job.commit.items():
            steps = [step for step in evidence.record.steps if step.instance.name == name]
            if revision.preparation != evidence.before[name].preparation:
                yield from judge_preparation_order(revision, steps)

            restarts = [step for step in steps if step.verb == "restart"]
            if revision.after in job.commit:
                yield from judge_after(revision.after, job, restarts, evidence)
            if revision.min_healthy:
                yield from judge_min_healthy(revision.min_healthy, restarts)
            if job.is_restart and job.status == 0:
                yield from judge_requested_restart(job, restarts)


def judge_preparation_counts(evidence):
    """Check that a host runs only a new `prepare`, and only once. One that fails may be retried, but on one host."""
    disturbance = evidence.disturbance
    runs = Counter((step.instance, step.label) for step in evidence.record.steps if step.verb == "prepare")
    for (instance, label), count in runs.items():
        revisions = [job.commit[instance.name] for job in evidence.jobs if instance.name in job.commit]
        allowed = sum(revision.preparation == label for revision in revisions)
        if not allowed or label == evidence.before[instance.name].preparation:
            yield Finding(Anomaly.WRONG_PREPARATION, f"{instance} ran the earlier preparation {label}")
            continue

        if "refused" in label:
            count = sum(other == label for _, other in runs)
        if disturbance.has_interrupted_hooks and instance.host is disturbance.host:
            allowed += 1
        if count > allowed:
            yield Finding(Anomaly.WRONG_PREPARATION, f"{label} ran {count} times instead of {allowed} ({instance})")


def judge_preparation_order(revision, steps):
    """Check that no host has the file of a revision before it has run the revision's `prepare`."""
    prepared = set()
    for step in steps:
        has_file = step.states[step.instance].file == revision.to_state().file
        if has_file and step.instance not in prepared:
            yield Finding(Anomaly.WRONG_PREPARATION, f"{step.instance} had its file before {revision.preparation}")
        if step.verb == "prepare" and step.label == revision.preparation:
            prepared.add(step.instance)


def judge_after(earlier, job, restarts, evidence):
    """Check that a service restarts only while the earlier one serves the change, and still has its old paths.

    An undo goes in reverse, so this also holds for its restarts.
    """
    wanted = job.commit[earlier].to_state()
    paths = {*wanted.paths.split(), *evidence.before[earlier].to_state().paths.split()}
    for step in restarts:
        for instance, state in step.states.items():
            if instance.name != earlier:
                continue
            if not state.response or state.response.text != wanted.file:
                yield Finding(Anomaly.WRONG_ORDER, f"{step.instance} restarted while {instance} lacked the change")
            elif missing := paths - set(state.paths.split()):
                yield Finding(Anomaly.WRONG_ORDER, f"{step.instance} restarted while {instance} lacked {missing}")


def judge_min_healthy(setting, restarts):
    for step in restarts:
        instances = [instance for instance in step.states if instance.name == step.instance.name]
        running = [instance for instance in instances if step.states[instance].response]
        needed = len(instances) // 2 + 1 if setting == "majority" else setting
        if step.instance in running and len(running) <= needed:
            yield Finding(Anomaly.TOO_FEW_HEALTHY, f"the restart of {step.instance} left {len(running) - 1} running")


def judge_requested_restart(job, restarts):
    """Check that a successful `etcdctl restart` has restarted each instance."""
    restarted = {step.instance for step in restarts if step.time <= job.ended}
    for instance in job.states_at_exit:
        if instance.name in job.commit and instance not in restarted:
            yield Finding(Anomaly.FALSE_STATUS, f"{job.name} exited with 0, but has not restarted {instance}")
