"""The edits of one seed, each of which is planned, applied and planned again."""

import contextlib
import copy
import random
import shutil
import tempfile
import traceback
from collections import Counter
from pathlib import Path

from fixture.processes import Processes, wait_for
from fixture.sites import FAILED

from ..findings import Anomaly, Finding
from ..scenarios import deal
from . import model, oracle, rollouts, turns
from .fleet import SoakedFleet

# The commands during which a host can crash.
CRASH_POINTS = {"packages": 1, "prepare": 1, "check": 1, "before-start": 2, "after-start": 2}


class PlanSeries:
    def __init__(self, options, seed, report, is_over):
        self.options = options
        self.seed = seed
        self.report = report
        self.is_over = is_over
        self.dice = random.Random(seed)
        self.edits = deal(model.WEIGHTS, self.dice)
        self.rounds = deal(ROUNDS | rollouts.ROUNDS, self.dice)
        self.crash_points = deal(CRASH_POINTS, self.dice)
        self.number = 0
        self.fleet = None
        # The site that is in force.
        self.site = None
        # The host that is off, and the plans that it has missed.
        self.absent = None
        self.missed = []

    def run(self):
        """Run until the soak is over. An anomaly ends its fleet, and an error ends the series."""
        while self.number == 0 or not self.is_over():
            folder = Path(tempfile.mkdtemp(prefix=f"oxetcd-soak-site-{self.seed}-"))
            try:
                with Processes(folder) as processes:
                    has_passed = self.run_fleet(processes)
            except Exception:  # noqa: BLE001 - An error in this thread must fail the run.
                finding = Finding(Anomaly.ERROR, traceback.format_exc())
                self.report.add(f"seed {self.seed} plan {self.number}", [finding], {}, self.list_evidence(folder))
                return

            if has_passed and not self.options.keep:
                shutil.rmtree(folder)

    def run_fleet(self, processes):
        self.fleet = SoakedFleet(self.options.programs, processes)
        self.site = {name: model.Service([], service.verb) for name, service in model.make_site().items()}
        self.absent = None

        has_passed = self.run_trial(model.make_site(), ["first apply"])
        while has_passed and not self.is_over():
            has_passed = next(self.rounds)(self)
        return has_passed

    def run_edits(self):
        """Apply some edits. After a bad one, usually apply the others again without it."""
        site, labels = self.edit_site()
        has_passed = self.run_trial(site, labels)
        if not has_passed or site is self.site or self.dice.randrange(4) == 0:
            return has_passed

        for service in site.values():
            model.correct(service)
        return self.run_trial(site, [*labels, "corrected"])

    def run_crash(self):
        """Change all steps of a service's turn, and crash the first host that reaches one of its commands."""
        site = copy.deepcopy(self.site)
        name = self.dice.choice(list(site))
        service = site[name]
        if not service.hosts:
            model.move(service, self.dice)
        service.package, service.user = self.dice.sample(range(2, 10**6), 2)
        service.start_commands = service.start_commands or 1
        # Use a number that no undone change has had, because a host skips the `prepare` that it ran last.
        service.release = service.package
        service.heading += 1

        kind = next(self.crash_points)
        cuts_power = self.dice.randrange(2) == 0
        labels = [f"{'power cut' if cuts_power else 'killed hook service'} in `{kind}` of {name}"]
        if self.dice.randrange(4) == 0:
            service.copies["bad-after-start"] = b""
            labels.append("bad")

        def apply_and_crash(change):
            with self.fleet.closing_gates(name, kind):
                job = self.fleet.start_apply(site)
                host = self.fleet.wait_at_gate(job, name, kind)
                change.crashed = host.name
                if cuts_power:
                    self.fleet.power_off(host.name)
                    self.fleet.power_on(host.name)
                else:
                    host.crash_hook_service()
            return job

        return self.run_trial(site, labels, apply_and_crash)

    def run_outage(self):
        """Change one service while a host is off. Both other hosts run it, so that no rule holds back their turns."""
        absent = self.dice.choice(model.HOSTS)
        name = self.dice.choice(list(self.site))
        others = [host for host in model.HOSTS if host != absent]
        site = copy.deepcopy(self.site)
        site[name].hosts = model.HOSTS if self.dice.randrange(4) else others
        if not self.run_trial(site, [f"spread {name}"]):
            return False

        self.fleet.power_off(absent)
        self.absent = absent
        self.missed = []
        wait_for(lambda: self.fleet.read_hosts()[absent]["isSilent"], f"{absent} is silent", interval=0.5)

        for _ in range(self.dice.randint(1, 3)):
            site = copy.deepcopy(self.site)
            service = site[name]
            edit = next(self.edits) if absent in service.hosts else model.move
            # Taking the shared file would change a second service.
            if edit in (model.move, model.take_shared_file):
                edit = model.move
                service.hosts = others if absent in service.hosts else model.HOSTS
            else:
                edit(service, self.dice)
            if not self.run_trial(site, [f"{edit.__name__} {name}", f"{absent} is off"]):
                return False
        return self.catch_up(absent)

    def catch_up(self, name):
        host = self.fleet.hosts[name]
        services = sorted(service for service, settings in self.site.items() if name in settings.hosts)

        def has_caught_up():
            # A file can vanish while the host works.
            with contextlib.suppress(FileNotFoundError):
                has_files = host.read_files() == model.list_files(self.site, name)
                return has_files and self.fleet.read_hosts()[name]["inForce"] == services

        self.fleet.power_on(name)
        self.absent = None
        wait_for(has_caught_up, f"{name} catches up by itself", timeout=self.fleet.timeout, interval=0.5)

        self.fleet.take_journal()
        errors = oracle.list_errors_of_return(self.missed, name, host.take_steps())
        findings = [Finding(Anomaly.INEXACT_PLAN, f"{name}: {error}") for error in errors]
        findings += self.check_hosts()
        title = f"seed {self.seed} plan {self.number} ({name} is back)"
        self.report.add(title, findings, {}, self.list_evidence(self.fleet.processes.folder))
        return not findings

    def list_live_hosts(self):
        return [(name, host) for name, host in self.fleet.hosts.items() if name != self.absent]

    def edit_site(self):
        site = copy.deepcopy(self.site)
        labels = []
        for _ in range(self.dice.randint(1, 3)):
            name = self.dice.choice(list(site))
            edit = next(self.edits) if site[name].hosts else model.move
            model.make_edit(site, name, edit, self.dice)
            labels.append(f"{edit.__name__} {name}")
            if model.is_bad(site[name]):
                break
        return site, labels

    def run_trial(self, site, labels, start_job=None):
        """Plan and apply a site, and judge the result. `start_job` may start the apply, and disturb it."""
        change = self.begin_trial(site)
        is_bad = any(map(model.is_bad, site.values()))
        totals = Counter(changes=1, sites=1, bad=is_bad)

        before = {name: host.read_files() | host.read_announcers() for name, host in self.list_live_hosts()}
        # A plan does not describe a rollback.
        plan = None if is_bad else self.fleet.plan(secrets=self.fleet.write_site(site))
        job = start_job(change) if start_job else self.fleet.start_apply(site)
        status = job.wait()
        self.collect_steps(change)

        if status != (FAILED if is_bad else 0):
            findings = [Finding(Anomaly.FALSE_STATUS, f"a {'bad' if is_bad else 'good'} site exits with {status}")]
        elif is_bad:
            findings = list(turns.judge_failure(change))
        else:
            findings = [*turns.judge_success(change), *self.check_plan(plan, job.read_verdicts(), change, before, totals)]
            self.site = site
        return self.end_trial(labels, findings, totals)

    def begin_trial(self, site):
        self.number += 1
        self.fleet.transcript.clear()
        return turns.Change(self.site, site, {name: host.list_packages() for name, host in self.list_live_hosts()})

    def collect_steps(self, change):
        change.journal = self.fleet.take_journal()
        change.steps = {name: host.take_steps() for name, host in self.list_live_hosts()}

    def end_trial(self, labels, findings, totals):
        """Check that `self.site` is in force, report the trial, and return whether it has passed."""
        findings += self.check_hosts()
        if self.fleet.attempt("plan", ".", secrets=self.fleet.write_site(self.site)).returncode != 0:
            findings.append(Finding(Anomaly.INEXACT_PLAN, "the second plan is not empty"))
        assert not any("s3cr3t" in output for output in self.fleet.transcript), "etcdctl has printed a secret"

        title = f"seed {self.seed} plan {self.number} ({'; '.join(labels)})"
        self.report.add(title, findings, totals, self.list_evidence(self.fleet.processes.folder))
        return not findings

    def check_hosts(self):
        """Compare the files, packages, owners and announcements of the hosts with the site that is in force."""
        problems = []
        for name, host in self.list_live_hosts():
            if wrong := oracle.list_effects(model.list_files(self.site, name), host.read_files(), []):
                problems.append(f"{name} differs from the site: {list(wrong)}")

            installed = host.list_packages()
            for title, service in self.site.items():
                if name not in service.hosts:
                    continue
                if missing := set(model.list_packages(title, service)) - installed:
                    problems.append(f"{name} lacks the packages {missing}")
                if service.user and host.read_owner(f"/srv/{title}/owned") != model.to_user(title, service):
                    problems.append(f"a file of {title} has the wrong owner on {name}")

        for service, name in self.fleet.list_instances():
            if name not in self.site[service].hosts and name != self.absent:
                problems.append(f"{name} still announces {service}")
        return [Finding(Anomaly.FALSE_STATUS, problem) for problem in problems]

    def check_plan(self, plan, verdicts, change, before, totals):
        findings = []
        if name := self.absent:
            self.missed.append(plan)
            is_affected = model.list_files(change.old, name) != model.list_files(change.new, name)
            errors = oracle.list_errors_of_silent_host(plan, name, verdicts.get(name), is_affected)
            findings += [Finding(Anomaly.INEXACT_PLAN, f"{name}: {error}") for error in errors]

        for name, host in self.list_live_hosts():
            after = host.read_files() | host.read_announcers()
            steps = change.steps[name]
            errors = oracle.list_errors(plan, name, before[name], after, steps, has_crashed=name == change.crashed)

            effects = oracle.list_effects(before[name], after, steps)
            has_changed = any(oracle.alters_host(effect) for effect in effects)
            if verdicts.get(name) != ("changed" if has_changed else "unchanged"):
                errors.append(f"apply calls the host {verdicts.get(name)}")
            findings += [Finding(Anomaly.INEXACT_PLAN, f"{name}: {error}") for error in errors]

            certain, unknown = oracle.list_predictions(plan, name)
            totals.update(certain=certain.total(), unknown=unknown.total())
        return findings

    def list_evidence(self, folder):
        repeat = f"tests/soak/run --fleets 0 --sites 1 --seed {self.seed} --changes {max(self.number, 1)}"
        return [*(self.fleet.transcript if self.fleet else []), f"logs: {folder}", f"repeat: {repeat}"]


# The kinds of round, and their weights.
ROUNDS = {PlanSeries.run_edits: 10, PlanSeries.run_crash: 3, PlanSeries.run_outage: 1}
