"""Owned paths, retirement, `prepare`, `after`, `min-healthy` and `etcdctl restart`."""

from dataclasses import replace

from ..hosts import DAEMON, HOOKS
from ..jobs import RestartJob
from ..paths import OwnedPath
from ..revisions import SERVICES
from .faults import interrupt, pick_backend


def amend(trial, name, **fields):
    """Return a commit that changes these fields of a service."""
    return {name: replace(trial.site.current[name], **fields)}


def removed_paths(trial):
    """Change nothing but the paths that must go: some of the hook's own, and a file that it has not created."""
    name = trial.service
    if all(path.kind == "absent" for path in trial.site.current[name].paths):
        trial.apply(trial.edit("paths"))

    paths = trial.site.current[name].paths
    dropped = trial.random.choice([path for path in paths if path.kind != "absent"])
    kept = [path for path in paths if path != dropped and trial.random.random() < 0.7]
    if trial.random.random() < 0.5:
        stray = OwnedPath(f"stray{next(trial.site.numbers)}", "absent")
        for instance in trial.site.list_instances(name):
            (instance.folder / stray.name).touch()
        kept.append(stray)
    trial.apply(amend(trial, name, paths=tuple(kept)))


def undone_paths(trial):
    """Fail a change of paths, possibly after it has passed on some hosts."""
    commit = trial.edit("paths", "paths", "companion")
    trial.apply(trial.edit("value that one host rejects", "refused value", "invalid value", base=commit))


def retirement(trial):
    """Remove a hook: alone, in a change that is undone, or while a hook service is killed."""
    if not trial.site.current[trial.service].companion_paths:
        trial.apply(trial.edit("companion"))

    commit = trial.edit("retirement")
    match trial.random.choice(["alone", "undone", "killed"]):
        case "alone":
            trial.apply(commit)
        case "undone":
            trial.apply(trial.edit("refused value", base=commit))
        case "killed":
            trial.start_job(commit)
            interrupt(trial, pick_backend(trial), HOOKS, 2, is_killed=True)


def undone_preparation(trial):
    """Fail a change with a new `prepare`. Neither the rollback nor the undo may run the earlier one."""
    if not trial.site.current[trial.service].preparation:
        trial.apply(trial.edit("value and prepare"))

    commit = trial.edit("value and prepare")
    trial.apply(trial.edit("failing prepare", "refused value", "value that one host rejects", base=commit))


def ordered_services(trial):
    """Change two services, of which one comes after the other. The earlier one also renames a file, if it has one."""
    earlier, later = trial.random.sample(SERVICES, 2)
    renamed = OwnedPath(f"certificate{next(trial.site.numbers)}", "copy", b"certificate")
    paths = (renamed, *trial.site.current[earlier].paths[1:])
    trial.apply(amend(trial, later, after=earlier))

    first = amend(trial, earlier, paths=paths, prunes=True)
    first = trial.edit("value", "value", "value", "refused value", service=earlier, base=first)
    trial.apply(first | trial.edit("value", "value that one host rejects", service=later))
    trial.apply(amend(trial, later, after=None))


def healthy_majority(trial):
    """Allow three turns at once, so that only `min-healthy` keeps two of the three instances running."""
    trial.service = "web"
    trial.apply(amend(trial, "web", at_once=3, min_healthy=trial.random.choice([2, "majority"])))

    instances = trial.site.list_instances("web")
    for instance in instances:
        instance.delays["restart"] = 1
    if trial.random.random() < 0.5:
        trial.start_job(trial.edit("value"))
    else:
        trial.start_job(trial.edit("nothing"), kind=RestartJob)
    trial.settle()

    for instance in instances:
        instance.delays.clear()
    trial.apply(amend(trial, "web", at_once=1, min_healthy=None))


def requested_restart(trial):
    """Restart a service in turns, and possibly kill the leader or a hook service meanwhile."""
    trial.start_rollout(trial.edit("nothing"), kind=RestartJob)
    if program := trial.random.choice([None, DAEMON, HOOKS]):
        host = trial.site.find_leader() if program == DAEMON else pick_backend(trial)
        interrupt(trial, host, program, 1, is_killed=True)
    else:
        trial.settle()


WEIGHTS = {
    removed_paths: 2,
    retirement: 2,
    undone_preparation: 2,
    ordered_services: 2,
    healthy_majority: 1,
    requested_restart: 2,
    undone_paths: 3,
}
