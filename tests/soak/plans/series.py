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
from fixture.sites import FAILED, SiteFleet, read_tree

from ..findings import Anomaly, Finding
from ..scenarios import deal
from . import model, oracle

# One in so many rounds has a host that is off.
OUTAGE_ODDS = 10

# Longer than the five minutes without progress after which `apply` gives up, and says what it has waited for.
COMMAND_TIMEOUT = 420


def read_files(host):
    files = read_tree(host.root, "srv/**/*")
    for name in model.SERVICES:
        files |= read_tree(host.root, f"etc/systemd/system/{name}*.service")
    return files


def read_announcers(host):
    """Return the generated units, which a plan names but the model does not describe."""
    return read_tree(host.root, "etc/systemd/system/etcd-announce@production.*")


class PlanSeries:
    def __init__(self, options, seed, report, is_over):
        self.options = options
        self.seed = seed
        self.report = report
        self.is_over = is_over
        self.dice = random.Random(seed)
        self.edits = deal(model.WEIGHTS, self.dice)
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
        self.fleet = SiteFleet(self.options.programs, processes)
        self.fleet.timeout = COMMAND_TIMEOUT
        self.fleet.start_site(model.HOSTS)
        self.absent = None

        has_passed = self.run_trial(model.make_site(), ["first apply"])
        while has_passed and not self.is_over():
            has_outage = self.dice.randrange(OUTAGE_ODDS) == 0
            has_passed = self.run_outage() if has_outage else self.run_edits()
        return has_passed

    def run_edits(self):
        """Apply some edits. After a bad one, usually apply the others again without it."""
        site, labels = self.edit_site()
        has_passed = self.run_trial(site, labels)
        if not has_passed or site is self.site or self.dice.randrange(4) == 0:
            return has_passed

        for service in site.values():
            service.copies.pop("bad", None)
        return self.run_trial(site, [*labels, "corrected"])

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
                has_files = read_files(host) == model.list_files(self.site, name)
                return has_files and self.fleet.read_hosts()[name]["inForce"] == services

        self.fleet.power_on(name)
        self.absent = None
        wait_for(has_caught_up, f"{name} catches up by itself", timeout=self.fleet.timeout, interval=0.5)

        errors = oracle.list_errors_of_return(self.missed, name, host.take_steps())
        findings = [Finding(Anomaly.INEXACT_PLAN, f"{name}: {error}") for error in errors]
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
            if edit is model.fail_check:
                break
        return site, labels

    def run_trial(self, site, labels):
        self.number += 1
        self.fleet.transcript.clear()
        totals = Counter(changes=1, sites=1)
        if any("bad" in service.copies for service in site.values()):
            totals["bad"] = 1
            findings = self.apply_bad(site)
        else:
            findings = self.apply_good(site, totals)

        for name, host in self.list_live_hosts():
            if wrong := oracle.list_effects(model.list_files(self.site, name), read_files(host), []):
                findings.append(Finding(Anomaly.FALSE_STATUS, f"{name} differs from the site: {list(wrong)}"))
        for service, name in self.fleet.list_instances():
            if name not in self.site[service].hosts and name != self.absent:
                findings.append(Finding(Anomaly.FALSE_STATUS, f"{name} still announces {service}"))
        if self.fleet.attempt("plan", ".", secrets=model.write_site(self.site, self.fleet)).returncode != 0:
            findings.append(Finding(Anomaly.INEXACT_PLAN, "the second plan is not empty"))
        assert not any("s3cr3t" in output for output in self.fleet.transcript), "etcdctl has printed a secret"

        title = f"seed {self.seed} plan {self.number} ({'; '.join(labels)})"
        self.report.add(title, findings, totals, self.list_evidence(self.fleet.processes.folder))
        return not findings

    def apply_bad(self, site):
        status = self.fleet.attempt("apply", ".", secrets=model.write_site(site, self.fleet)).returncode
        # A plan does not describe a rollback.
        for host in self.fleet.hosts.values():
            host.take_steps()
        return [] if status == FAILED else [Finding(Anomaly.FALSE_STATUS, f"a bad site exits with {status}")]

    def apply_good(self, site, totals):
        before = {name: read_files(host) | read_announcers(host) for name, host in self.fleet.hosts.items()}
        secrets = model.write_site(site, self.fleet)
        plan = self.fleet.plan(secrets=secrets)
        verdicts = self.fleet.apply(secrets=secrets)

        findings = []
        if name := self.absent:
            self.missed.append(plan)
            is_affected = model.list_files(self.site, name) != model.list_files(site, name)
            errors = oracle.list_errors_of_silent_host(plan, name, verdicts.get(name), is_affected)
            findings += [Finding(Anomaly.INEXACT_PLAN, f"{name}: {error}") for error in errors]
        self.site = site

        for name, host in self.list_live_hosts():
            after = read_files(host) | read_announcers(host)
            steps = host.take_steps()
            errors = oracle.list_errors(plan, name, before[name], after, steps)

            effects = oracle.list_effects(before[name], after, steps)
            has_changed = any(not effect.endswith(" check") and "etcd-announce@" not in effect for effect in effects)
            if verdicts.get(name) != ("changed" if has_changed else "unchanged"):
                errors.append(f"apply calls the host {verdicts.get(name)}")
            findings += [Finding(Anomaly.INEXACT_PLAN, f"{name}: {error}") for error in errors]

            certain, unknown = oracle.list_predictions(plan, name)
            totals.update(certain=certain.total(), unknown=unknown.total())
        return findings

    def list_evidence(self, folder):
        repeat = f"tests/soak/run --fleets 0 --sites 1 --seed {self.seed} --changes {max(self.number, 1)}"
        return [*(self.fleet.transcript if self.fleet else []), f"logs: {folder}", f"repeat: {repeat}"]
