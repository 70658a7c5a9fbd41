"""One run of a scenario: the actions that a scenario can take, and the verdict on them."""

import itertools
import time
from collections import Counter
from dataclasses import replace

from . import oracle
from .findings import Anomaly, Finding, Stuck
from .jobs import Job
from .revisions import SERVICES, edit


class AnomalyFound(Exception):
    """The end of a trial whose fleet is no longer in a known state."""


class Trial:
    def __init__(self, site, random):
        self.site = site
        self.random = random
        # The service that the scenario changes, unless it names another.
        self.service = random.choice(SERVICES)
        self.edits = []
        self.findings = []
        self.totals = Counter()

        # The jobs and the fault since the last verdict.
        self.jobs = []
        self.disturbance = oracle.Disturbance()

    def edit(self, *kinds, service=None, base=None):
        """Return a commit with one of these kinds of edit. It has all services of `base`, or else only that service."""
        service = service or self.service
        base = base or {service: self.site.current[service]}
        kind = self.random.choice(kinds)
        self.edits.append(f"{service}: {kind}")
        return base | {service: edit(base[service], kind, next(self.site.numbers))}

    def start_job(self, commit, kind=Job):
        self.jobs.append(kind(self.site, commit))
        self.totals["changes"] += 1
        return self.jobs[-1]

    def start_rollout(self, commit, events=None, kind=Job):
        """Start a job, and return it at a random point of its rollout, or after this number of events.

        A turn has four events: the withdrawal, the stop, the start and the return. The first proves that the job has
        written its change, so the order of jobs does not depend on the speed of the machine.
        """
        witness = self.site.witness
        is_bad = any(revision.defect for revision in commit.values())
        delay = 0 if events else self.random.choice([0, self.random.random()])
        target = witness.record.events + (events or self.random.randint(1, 3 if is_bad else 7))
        restarts = witness.record.restarts.total()
        job = self.start_job(commit, kind)

        def has_begun():
            # A reload of the balancer that removes no backend may be left over from an earlier fault.
            is_rolling = witness.list_unrouted() or witness.record.restarts.total() > restarts
            return job.ended or (is_rolling and witness.record.events >= target)

        if not witness.wait_until(has_begun, self.site.timers.patience):
            raise Stuck(f"the rollout of {job.name} does not advance")
        time.sleep(delay)
        return job

    def apply(self, commit):
        self.start_job(commit)
        self.settle()

    def settle(self, is_ordered=True):
        """Wait for the jobs and the hosts, and judge all that has happened since the last verdict."""
        site = self.site
        for job in self.jobs:
            job.wait()

        stored = self.check_keys(is_ordered)
        if stored:
            self.check_hosts(stored)
        for host in site.hosts.values():
            self.findings += [Finding(Anomaly.ERROR, ended) for ended in host.list_ended()]

        record = site.witness.take_record()
        self.findings += oracle.judge(oracle.Evidence(site.current, self.jobs, self.disturbance, record))
        bad = sum(job.is_bad() for job in self.jobs)
        self.totals.update(bad=bad, requests=record.requests, restarts=record.restarts.total())
        if self.has_anomaly():
            raise AnomalyFound

        site.history.append({name: replace(revision, defect=None) for name, revision in stored.items()})
        self.jobs = []
        self.disturbance = oracle.Disturbance()

    def check_keys(self, is_ordered):
        """Return the commit that the cluster has, or None if the jobs should not have left that commit."""
        site = self.site
        orders = [self.jobs] if is_ordered else itertools.permutations(self.jobs)
        allowed = [commit for jobs in orders for commit in oracle.list_allowed_commits(site.current, jobs)]
        if self.disturbance.has_lost_power and self.jobs[-1].status == oracle.FAILED:
            allowed.append(site.current)
        if stored := next(filter(site.has_keys, allowed), None):
            return stored

        for job in filter(Job.is_bad, self.jobs):
            changed = {name: revision for name, revision in job.commit.items() if revision != allowed[0][name]}
            if kept := [name for name in changed if site.has_keys({name: changed[name]})]:
                self.findings.append(Finding(Anomaly.BAD_CHANGE_STAYS, f"{kept[0]} still has the keys of {job.name}"))
                return None

        kind = Anomaly.BAD_CHANGE_STAYS if all(map(Job.is_bad, self.jobs)) else Anomaly.GOOD_CHANGE_UNDONE
        self.findings.append(Finding(kind, "the keys are not those of the last good file"))
        return None

    def check_hosts(self, commit):
        witness = self.site.witness

        def list_problems():
            states = witness.read_states()
            problems = [oracle.describe(instance, states) for instance in oracle.list_differing(commit, states)]
            return problems + [f"{instance} has no route" for instance in witness.list_unrouted()]

        if not witness.wait_until(lambda: not list_problems(), self.site.timers.patience):
            self.findings.append(Finding(Anomaly.STUCK, "; ".join(list_problems())))
        elif self.disturbance.host:
            # No job waits for a host that catches up, so the next trial's fault could interrupt its hold.
            self.site.wait_for_turns()

    def has_anomaly(self):
        return any(isinstance(finding.kind, Anomaly) for finding in self.findings)
