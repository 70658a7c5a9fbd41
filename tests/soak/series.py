"""The trials of one seed, one after the other."""

import random
import shutil
import subprocess
import tempfile
import time
import traceback
from collections import Counter
from pathlib import Path

from .findings import Anomaly, Finding, Stuck
from .journal import Journal
from .scenarios import GROUP_OF, plan
from .site import Site
from .timers import DEFAULT
from .trial import AnomalyFound, Trial


class Series:
    def __init__(self, options, seed, timers, report, is_over):
        self.options = options
        self.seed = seed
        self.api = "v3" if seed % 2 else "v2"
        self.timers = timers
        self.report = report
        self.is_over = is_over
        self.changes = Counter()
        self.scenarios = enumerate(plan(seed, self.changes, options.scenarios), 1)
        self.journal = None

    def run(self):
        """Run until the soak is over. An anomaly ends its fleet, so that it cannot cause further ones."""
        try:
            self.run_fleet()
            while not self.is_over():
                self.run_fleet()
        except Exception:  # noqa: BLE001 - An error in this thread must fail the run.
            finding = Finding(Anomaly.ERROR, traceback.format_exc())
            self.report.add(f"seed {self.seed}", [finding], {}, self.list_evidence() if self.journal else [])

    def run_fleet(self):
        folder = Path(tempfile.mkdtemp(prefix=f"oxetcd-soak-{self.seed}-"))
        with Journal(folder) as self.journal:
            site = Site(self.options.programs, self.journal, self.api, self.timers)
            site.start()

            has_passed = self.run_trial(site)
            while has_passed and not self.is_over():
                has_passed = self.run_trial(site)
            if not has_passed:
                site.save_evidence()

        if has_passed and not self.options.keep:
            shutil.rmtree(folder)

    def run_trial(self, site):
        """Run the next scenario, and return whether it has passed."""
        number, scenario = next(self.scenarios)
        trial = Trial(site, random.Random(f"{self.seed}/{number}"))
        began = time.monotonic()
        self.journal.timeline.clear()
        self.journal.note("trial", f"{number} {scenario.__name__}")
        try:
            scenario(trial)
            assert not trial.jobs, "the scenario has ended without a verdict"
        except AnomalyFound:
            pass
        except Stuck as error:
            trial.findings.append(Finding(Anomaly.STUCK, str(error)))
        except (AssertionError, subprocess.TimeoutExpired) as error:
            trial.findings.append(Finding(Anomaly.ERROR, str(error)))

        changes = trial.totals["changes"]
        self.changes[GROUP_OF[scenario]] += changes
        trial.totals[GROUP_OF[scenario]] = changes
        if self.timers is DEFAULT:
            trial.totals["default"] = changes

        details = "; ".join([self.api, *trial.edits, f"{time.monotonic() - began:.0f} s"])
        title = f"seed {self.seed} trial {number} {scenario.__name__} ({details})"
        self.report.add(title, trial.findings, trial.totals, self.list_evidence())
        return not trial.has_anomaly()

    def list_evidence(self):
        repeat = [f"tests/soak/run --seed {self.seed} --changes {max(self.changes.total(), 1)}"]
        if self.timers is DEFAULT:
            repeat.append("--default-timers 1")
        repeat += [scenario.__name__ for scenario in self.options.scenarios]
        return [*self.journal.timeline, f"log: {self.journal.path}", f"repeat: {' '.join(repeat)}"]
