"""One job and one fault. Each scenario repairs its fault before the verdict."""

import time

from fixture.processes import TIMEOUT

from ..hosts import DAEMON, HOOKS
from ..oracle import Disturbance

GOOD = ("value", "value", "template", "value and command", "paths", "value and prepare")
BAD = ("crashing value", "refused value", "refused value", "value and missing command", "bad paths")

# A host is silent 10 s after its last report, which may be some seconds old when the fault begins.
SILENT_AFTER = 5


def pick_backend(trial, needs_worker=False):
    """Return a host of the changed service, and prefer the one that is in its turn."""
    instances = trial.site.list_instances(trial.service)
    if needs_worker:
        instances = [instance for instance in instances if not instance.host.is_member]
    trial.random.shuffle(instances)

    if trial.random.random() < 0.5:
        instances.sort(key=trial.site.witness.balancer.has_route)
    return instances[0].host


def interrupt(trial, host, program, seconds, is_killed=False):
    """End a program, start it again after some seconds, and judge the trial."""
    began = time.monotonic()
    trial.site.journal.note("fault", f"{host.name}/{program} is {'killed' if is_killed else 'stopped'}")
    if is_killed:
        host.kill(program)
    else:
        host.stop(program)

    time.sleep(seconds)
    host.start(program)
    trial.site.journal.note("fault", f"{host.name}/{program} is back")

    may_be_silent = program == DAEMON and time.monotonic() - began >= SILENT_AFTER
    trial.disturbance = Disturbance(host, may_be_silent=may_be_silent, has_interrupted_hooks=program == HOOKS)
    trial.settle()


def leader_killed(trial):
    trial.start_rollout(trial.edit(*GOOD, *BAD))
    interrupt(trial, trial.site.find_leader(), DAEMON, trial.random.choice([1, 7]), is_killed=True)


def worker_restarted(trial):
    trial.start_rollout(trial.edit(*GOOD, *BAD))
    interrupt(trial, pick_backend(trial, needs_worker=True), DAEMON, 0)


def hook_service_restarted(trial):
    trial.start_rollout(trial.edit(*GOOD, *BAD))
    interrupt(trial, pick_backend(trial), HOOKS, 0)


def hook_service_killed(trial):
    trial.start_rollout(trial.edit(*GOOD, *BAD))
    interrupt(trial, pick_backend(trial), HOOKS, trial.random.choice([1, 5]), is_killed=True)


def balancer_agent_away(trial):
    """Keep the balancer on the list of the first withdrawal, for less than the 60 s that turns wait for it."""
    trial.start_rollout(trial.edit(*GOOD, "refused value"), events=trial.random.randint(1, 3))
    program = trial.random.choice([HOOKS, DAEMON])
    interrupt(trial, trial.site.witness.balancer.host, program, trial.random.choice([8, 15]))


def power_cut(trial):
    trial.start_rollout(trial.edit(*GOOD, *BAD))
    host = pick_backend(trial)
    trial.site.journal.note("fault", f"{host.name} loses power")
    host.switch_off()

    time.sleep(trial.random.choice([3, 15]))
    trial.site.journal.note("fault", f"{host.name} boots")
    host.switch_on()
    trial.disturbance = Disturbance(host, may_be_silent=True, has_lost_power=True, has_interrupted_hooks=True)
    trial.settle()


def apply_beside_dead_backend(trial, is_broken):
    witness = trial.site.witness
    instance = trial.random.choice(trial.site.list_instances(trial.service))
    instance.can_start = not is_broken
    instance.kill()
    assert witness.wait_until(lambda: not witness.balancer.has_route(instance), TIMEOUT), f"{instance} keeps its route"

    trial.start_job(trial.edit(*GOOD, *BAD)).wait()

    trial.site.journal.note("fault", f"{instance} is repaired")
    instance.can_start = True
    instance.start()
    trial.disturbance = Disturbance(instance.host, dead_instance=instance, is_broken=is_broken)
    trial.settle()


def backend_dead(trial):
    """Apply a change while a backend is down that a restart repairs."""
    apply_beside_dead_backend(trial, is_broken=False)


def backend_broken(trial):
    """Apply a change while a backend cannot start. With only two backends, that would need an operator."""
    trial.service = "web"
    apply_beside_dead_backend(trial, is_broken=True)


WEIGHTS = {
    leader_killed: 3,
    worker_restarted: 3,
    hook_service_restarted: 3,
    hook_service_killed: 3,
    balancer_agent_away: 2,
    power_cut: 3,
    backend_dead: 2,
    backend_broken: 1,
}
