"""Rounds in which one service on all hosts has parallel turns, a broken host, or a second job. Each takes a `PlanSeries`."""

import contextlib
import copy
import signal
from collections import Counter
from typing import TYPE_CHECKING

from fixture.processes import wait_for
from fixture.sites import FAILED

from ..findings import Anomaly, Finding
from . import model, turns
from .fleet import COMMAND_TIMEOUT, Job
from .model import Site

if TYPE_CHECKING:
    from .series import PlanSeries

SERVICE = "web"
SIGNALS = [signal.SIGINT, signal.SIGTERM, signal.SIGKILL]


def spread(series: "PlanSeries", at_once: int | str | None, has_start_commands: bool = True) -> bool:
    """Let the service restart on all hosts."""
    site = copy.deepcopy(series.site)
    service = site[SERVICE]
    service.hosts, service.verb, service.at_once = model.HOSTS, "restart", at_once
    service.start_commands = (service.start_commands or 1) if has_start_commands else 0
    return site == series.site or series.run_trial(site, [f"spread {SERVICE}, at-once {at_once}"])


def release(site: Site, defect: str | None = None) -> Site:
    """Return the site with a new version of the service, which fails in the command that `defect` names."""
    site = copy.deepcopy(site)
    site[SERVICE].heading += 1
    if defect:
        site[SERVICE].copies[f"bad-{defect}"] = b""
    return site


def judge_status(job: Job, wanted: int) -> list[Finding]:
    status = job.wait()
    return [] if status == wanted else [Finding(Anomaly.FALSE_STATUS, f"{job.name} exits with {status}, not {wanted}")]


def count_turns(least: int, most: int) -> dict[str, range]:
    return dict.fromkeys(model.HOSTS, range(least, most + 1))


def run_parallel_turns(series: "PlanSeries") -> bool:
    """Let both hosts after the canary take their turns together. The change may fail on one of them."""
    # With `before-start`, the hosts restart one at a time.
    has_start_commands = series.dice.randrange(2) == 0
    if not spread(series, series.dice.choice([2, "100%"]), has_start_commands):
        return False

    fleet = series.fleet
    canary, other = series.dice.sample(model.HOSTS, 2)
    defect = series.dice.choice([None, f"{'after-start' if has_start_commands else 'check'}-on-{other}"])
    site = release(series.site, defect)

    def apply_from_canary(_change: turns.Change) -> Job:
        return Job(fleet, "apply", ".", "--first", canary, secrets=fleet.write_site(site))

    return series.run_trial(site, ["parallel turns", defect or "good"], apply_from_canary)


def run_overlap(series: "PlanSeries") -> bool:
    """Start a second job during the canary's turn of a first one, which may be cancelled."""
    if not spread(series, series.dice.choice([None, 2])):
        return False

    fleet, dice = series.fleet, series.dice
    defects = dice.choices([None, None, "before-start", "after-start"], k=2)
    first = release(series.site, defects[0])
    second = release(release(series.site), defects[1])
    cancellation = dice.choice([None, *SIGNALS])
    change = series.begin_trial(second)

    with fleet.closing_gates(SERVICE, "before-start"):
        earlier = fleet.start_apply(first)
        fleet.wait_at_gate(earlier, SERVICE, "before-start")
        if cancellation:
            earlier.cancel(cancellation)
        later = fleet.start_apply(second)

    findings = [] if cancellation else judge_status(earlier, FAILED if defects[0] else 0)
    findings += judge_status(later, FAILED if defects[1] else 0)
    series.collect_steps(change)

    # A bad change takes up to two turns, on one host.
    good = [site for site, defect in zip((first, second), defects, strict=True) if not defect]
    bad = 2 - len(good)
    findings += turns.judge_restart_counts(change, SERVICE, count_turns(len(good), len(good) + 2 * bad))
    total = sum(change.list_actions(SERVICE, host).count(SERVICE) for host in model.HOSTS)
    if total > len(good) * len(model.HOSTS) + 2 * bad:
        findings.append(Finding(Anomaly.NEEDLESS_RESTART, f"the two changes have restarted {SERVICE} {total} times"))

    series.site = good[-1] if good else series.site
    labels = [" during ".join(defect or "good" for defect in reversed(defects)), cancellation.name if cancellation else "overlap"]
    return series.end_trial(labels, findings, Counter(changes=2, sites=2, bad=bad))


def run_revert(series: "PlanSeries") -> bool:
    """Cancel a job during its canary's turn, and take its change back. No further host may get that change."""
    if not spread(series, series.dice.choice([None, 2])):
        return False

    fleet, dice = series.fleet, series.dice
    kind = dice.choice(["check", "before-start", "after-start"])
    uses_undo = dice.randrange(3) == 0
    change = series.begin_trial(series.site)

    with fleet.closing_gates(SERVICE, kind):
        job = fleet.start_apply(release(series.site))
        canary = fleet.wait_at_gate(job, SERVICE, kind)
        job.cancel(dice.choice(SIGNALS))

        abandoned = fleet.find_last_change(SERVICE)
        revert = Job(fleet, "undo", str(abandoned), "--wait") if uses_undo else fleet.start_apply(series.site)

        def has_written() -> bool:
            return revert.process.poll() is not None or fleet.find_last_change(SERVICE) != abandoned

        wait_for(has_written, f"{revert.name} takes the change back", interval=0.5)

    findings = judge_status(revert, 0)
    series.collect_steps(change)

    # A change that is cancelled before its files are replaced is not installed.
    restarts = range(1) if kind == "check" else range(1, 3)
    findings += turns.judge_restart_counts(change, SERVICE, count_turns(0, 0) | {canary.name: restarts})

    labels = [f"cancelled in `{kind}`", "undo" if uses_undo else "revert"]
    return series.end_trial(labels, findings, Counter(changes=2, sites=2))


def run_broken_host(series: "PlanSeries") -> bool:
    """Apply a change beside a unit that cannot start. Only a bad change may be undone."""
    if not spread(series, series.dice.choice([None, 2])):
        return False

    fleet = series.fleet
    broken = fleet.hosts[series.dice.choice(model.HOSTS)]
    defect = series.dice.choice([None, None, "after-start"])
    site = release(series.site, defect)
    change = series.begin_trial(site)

    def read_instances() -> set[str]:
        return {host for service, host in fleet.list_instances() if service == SERVICE}

    broken.break_unit(SERVICE)
    wait_for(lambda: broken.name not in read_instances(), f"{broken.name} withdraws", interval=0.5)
    wait_for(lambda: fleet.attempt("status", ".").returncode == FAILED, "the cluster knows of the fault", interval=0.5)

    findings = judge_status(fleet.start_apply(site), FAILED)
    series.collect_steps(change)
    if not defect:
        series.site = site

    # The failed starts of the broken unit are not among the steps, but each try of the change has a `before-start`.
    counts = count_turns(0, 2) if defect else count_turns(1, 1)
    findings += turns.judge_restart_counts(change, SERVICE, counts | {broken.name: range(1)})
    if change.list_actions(SERVICE, broken.name).count("before-start") > 1:
        findings.append(Finding(Anomaly.NEEDLESS_RESTART, f"{broken.name} has tried the change more than once"))

    healthy = [host for host in fleet.hosts.values() if host is not broken]
    if defect and all(SERVICE in change.list_actions(SERVICE, host.name) for host in healthy):
        findings.append(Finding(Anomaly.NEEDLESS_RESTART, "the bad change has reached both healthy hosts"))
    if late := [host.name for host in healthy if host.read_files() != model.list_files(series.site, host.name)]:
        findings.append(Finding(Anomaly.FALSE_STATUS, f"apply has ended before {late} had the right files"))

    def has_recovered() -> bool:
        # The repaired host finishes a good change in a further turn, although its unit already runs.
        if not defect and f"{SERVICE} after-start" not in broken.read("/run/steps"):
            return False
        if SERVICE not in fleet.read_hosts()[broken.name]["inForce"]:
            return False

        # A file can vanish while the host works.
        with contextlib.suppress(FileNotFoundError):
            has_files = broken.read_files() == model.list_files(series.site, broken.name)
            return has_files and fleet.attempt("status", ".").returncode == 0
        return False

    broken.repair_unit(SERVICE)
    if not findings:
        fleet.write_site(series.site)
        wait_for(has_recovered, f"{broken.name} recovers by itself", COMMAND_TIMEOUT, interval=1)
        series.collect_steps(change)
        findings += turns.judge_restart_counts(change, SERVICE, count_turns(0, 0) | {broken.name: range(1, 3)})

    labels = [f"{broken.name} is broken", "bad" if defect else "good"]
    return series.end_trial(labels, findings, Counter(changes=1, sites=1, bad=bool(defect)))


ROUNDS = {run_parallel_turns: 2, run_overlap: 2, run_revert: 2, run_broken_host: 1}
