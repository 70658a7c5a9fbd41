"""The results of all fleets."""

import resource
import threading
import time
from collections import Counter

from .findings import Anomaly, Limit
from .scenarios import GROUPS


class Report:
    def __init__(self):
        self.began = time.monotonic()
        self.lock = threading.Lock()
        self.totals = Counter()
        # The findings of each kind, with the titles of their trials.
        self.findings = {kind: [] for kind in (*Anomaly, *Limit)}

    def add(self, title, findings, totals, evidence):
        """Count and print a trial. The lines of `evidence` are printed only after an anomaly."""
        anomalies = [finding for finding in findings if isinstance(finding.kind, Anomaly)]
        lines = [f"{'FAILED' if anomalies else 'ok'} {title}"]
        if anomalies:
            lines += [f"{finding.kind.value}: {finding.detail}" for finding in anomalies] + evidence

        with self.lock:
            self.totals.update(totals)
            self.totals["failed" if anomalies else "passed"] += 1
            for finding in findings:
                self.findings[finding.kind].append((title, finding))
            print("\n    ".join(lines), flush=True)

    def print_summary(self):
        totals = self.totals
        groups = ", ".join(f"{totals[group]} {group}" for group in (*GROUPS, "sites"))
        print(f"\n{totals['changes']} changes ({groups}): {totals['bad']} bad, {totals['default']} with default timers")
        print(f"{totals['restarts']} restarts, {totals['requests']} requests")
        print(f"plans named {totals['certain']} files and commands as certain, and {totals['unknown']} as unknown")

        own, children = (sum(resource.getrusage(who)[:2]) for who in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
        print(f"{time.monotonic() - self.began:.0f} s; CPU time: {children:.0f} s for programs, {own:.0f} s for Python")

        self.print_findings("Documented limits", Limit)
        self.print_findings("Anomalies", Anomaly)
        print(f"\n{totals['passed']} passed, {totals['failed']} failed")

    def print_findings(self, heading, kinds):
        print(f"\n{heading}:")
        for kind in kinds:
            print(f"{sum(finding.count for _, finding in self.findings[kind]):6} {kind.value}")
            for title, finding in self.findings[kind]:
                print(f"         {title}: {finding.detail}")
