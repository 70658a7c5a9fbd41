"""One job at a time, on a healthy fleet."""

from dataclasses import replace

from ..revisions import BAD_EDITS, BALANCER, GOOD_EDITS, SERVICES, Defect


def good_value(trial):
    trial.apply(trial.edit("value"))


def good_edit(trial):
    trial.apply(trial.edit(*GOOD_EDITS))


def bad_edit(trial):
    trial.apply(trial.edit(*BAD_EDITS))


def bad_command(trial):
    trial.apply(trial.edit("missing command", "value and missing command"))


def revert(trial):
    """Return to an earlier value and template."""
    earlier = trial.random.choice(trial.site.history[-8:])[trial.service]
    current = trial.site.current[trial.service]
    trial.apply({trial.service: replace(current, value=earlier.value, template=earlier.template)})


def bad_twice(trial):
    """Start a second bad job as soon as the first has ended, while the hosts still report the first failure."""
    kinds = ["refused value", "invalid value", "missing command"]
    first = trial.edit(*kinds)
    second = first if trial.random.random() < 0.3 else trial.edit(*kinds)
    trial.start_job(first).wait()
    trial.apply(second)


def two_services(trial):
    """Change both services in one file. A failure of either must undo both."""
    first, second = trial.random.sample(SERVICES, 2)
    kinds = trial.random.choice([GOOD_EDITS, BAD_EDITS])
    trial.apply(trial.edit("value", service=first) | trial.edit(*kinds, service=second))


def balancer_edit(trial):
    kinds = ["value", "template", "command", "invalid value", "refused value", "failing template", "missing command"]
    trial.apply(trial.edit(*kinds, service=BALANCER))


def short_time_limit(trial):
    """Set a time limit that the service cannot meet, before or with a new value. The rollback must not use it."""
    name = trial.service
    setting, verb = trial.random.choice([("timeout", "restart"), ("verify-timeout", "verify")])
    trial.edits.append(f"{name}: {setting}")
    instances = trial.site.list_instances(name)
    for instance in instances:
        instance.delays[verb] = 2

    # The limit alone passes if the last change has met it. On a busy machine, a step can also end before the hook has
    # noticed its timeout.
    defect = Defect(restarts=2, stops_at_canary=False, is_certain=False)
    hasty = {name: replace(trial.site.current[name], settings={setting: 1}, defect=defect)}
    if trial.random.random() < 0.7:
        trial.apply(hasty)
    trial.apply(trial.edit("value", base=hasty))

    for instance in instances:
        instance.delays.clear()
    trial.apply({name: replace(trial.site.current[name], settings={})})


WEIGHTS = {
    good_value: 2,
    good_edit: 5,
    bad_edit: 8,
    bad_command: 1,
    revert: 1,
    bad_twice: 2,
    two_services: 2,
    balancer_edit: 2,
    short_time_limit: 1,
}
