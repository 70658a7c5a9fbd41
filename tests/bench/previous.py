#!/usr/bin/env -S python3 -B
"""Measures healthy rollouts and plain writes beside the previous release. Needs root, and a host that is otherwise idle.

It takes about four minutes, and fails if a rollout takes over 1.1 times as long, or if writes keep less than 0.97 of their rate.
"""

import contextlib
import functools
import os
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import history
from options import ROOT, describe_run, parse, prepare_parser
from tables import median_with_spread, table

sys.path.insert(0, str(ROOT / "tests"))
from fixture.fleet import Fleet
from fixture.hooks import HookHost
from fixture.processes import Processes, wait_for

DURATION_RATIO_MAX = 1.1
RATE_RATIO_MIN = 0.97

# These two scripts restart a service as systemd does with etcd-announce@: the announcer stops before it, and starts after it.
SUPERVISE = 'while :; do "$@" & read -r _ <stop; kill $!; wait; echo >stopped; read -r _ <start; done'
RESTART = "echo >stop; read -r _ <stopped; rm running; sleep 0.2; touch running; echo >start"
CHECK = "test -e running"

# The settings of cloud-config/fleet-keys/web/ and of the unit.
ANNOUNCER = ["--ttl", "10", "--check", CHECK, "--check-failures", "2", "--stop-delay", "3"]


class Site:
    """A member and its workers, with managed TLS."""

    def __init__(self, stack, args, programs, size):
        folder = stack.enter_context(tempfile.TemporaryDirectory(dir=args.dir))
        self.processes = stack.enter_context(Processes(Path(folder).absolute()))
        self.fleet = Fleet(programs.resolve(), self.processes, 1, logging=())
        self.member = self.fleet.start_member(self.fleet.members[0]).wait_until_served()
        self.value = 0
        self.member.ctl("set", "/config/app/value", "0")

        token = self.fleet.make_token()
        workers = [self.fleet.start_worker(f"w{number}", token) for number in range(size)]
        self.hosts = [self.make_host(worker) for worker in workers]

    def make_host(self, worker):
        worker.wait_until_served()
        return HookHost(self.fleet.programs, self.processes, worker.label, f"unix://{worker.socket}")

    def start_services(self):
        """Start an announcer on each host, and a balancer's hook on a further worker."""
        for host in self.hosts:
            host.flag("running")
            host.file.write_text("0")
            for name in ("stop", "stopped", "start"):
                os.mkfifo(host.folder / name)
            announce = [*host.etcdctl, "announce", *ANNOUNCER, f"/services/web/{host.name}", "up"]
            self.processes.start(f"{host.name}-announcer", "sh", "-c", SUPERVISE, "sh", *announce, cwd=host.folder)

        balancer = self.make_host(self.fleet.start_worker("lb", self.fleet.make_token()))
        template = {"dest": str(balancer.file), "inline": "{{ ls('/services/web') | length }}"}
        settings = {"templates": [template], "command": "sleep 0.05", "wait": {"min": 1, "max": 1}, "on_failure": None}
        balancer.configure(key="/services/web", **settings).start()
        wait_for(lambda: balancer.read() == str(len(self.hosts)), "the balancer has all backends")

    def start_hooks(self, command, **settings):
        logged = f'{command}; echo "$HOST serves $(cat app.conf)" >>"$JOURNAL"'
        for host in self.hosts:
            host.configure(command=logged, rollout={"at-once": 1}, **settings).start()
        for host in self.hosts:
            host.wait_for("up to date", "0")
        self.member.ctl("rollout", "wait", "/config/app")

    def roll_out(self):
        """Return the seconds from the write of a new value to the end of `rollout wait`."""
        self.value += 1
        wait = [self.fleet.programs / "etcdctl", "-C", f"unix://{self.member.socket}", "rollout", "wait", "/config/app"]

        began = time.monotonic()
        self.member.ctl("set", "/config/app/value", str(self.value))
        result = subprocess.run(wait, capture_output=True, text=True, check=False)
        seconds = time.monotonic() - began

        assert result.returncode == 0, result.stderr
        assert all(host.count("serves", str(self.value)) == 1 for host in self.hosts), self.hosts[0].read_journal()
        return seconds


def interleave(rounds, measure_previous, measure_current):
    """Return the results of both sides. Their order alternates, because the speed of a host varies."""
    previous = []
    current = []
    sides = [(previous, measure_previous), (current, measure_current)]

    for _ in range(rounds):
        for results, measure in sides:
            results.append(measure())
        sides.reverse()
    return previous, current


def compare(label, previous, current, least=0.0, most=float("inf")):
    """Return a row of the table, and whether the median ratio meets its target."""
    ratios = [new / old for old, new in zip(previous, current, strict=True)]
    ratio = statistics.median(ratios)
    spread = f"{ratio:.3f} ({min(ratios):.2f} to {max(ratios):.2f})"
    return [label, median_with_spread(previous), median_with_spread(current), spread], least <= ratio <= most


def compare_announced(stack, args):
    """Run the fleets at the same time, a second apart, because they mostly wait for holds and stop delays."""
    sites = []
    for programs, services in [(args.baseline, None), (args.programs, None), (args.programs, ["web"])]:
        site = Site(stack, args, programs, 3)
        site.start_services()
        site.start_hooks(RESTART, verify=CHECK, healthy_for=None, wait=None, services=services)
        sites.append(site)

    def measure(site):
        # Begin with settled fleets, whose announcers have repeated their checks.
        time.sleep(10 + sites.index(site))
        return [site.roll_out() for _ in range(args.rounds)]

    with ThreadPoolExecutor() as pool:
        previous, unchanged, named = pool.map(measure, sites)
    yield compare("rollout to 3 announced hosts, s", previous, unchanged, most=DURATION_RATIO_MAX)
    yield compare("the same, now with `services`, s", previous, named, most=DURATION_RATIO_MAX)


def compare_bare(stack, args):
    sites = [Site(stack, args, programs, 10) for programs in (args.baseline, args.programs)]
    for site in sites:
        site.start_hooks("sleep 0.05")
        site.roll_out()

    durations = interleave(4 * args.rounds, *(site.roll_out for site in sites))
    yield compare("rollout to 10 bare hooks, s", *durations, most=DURATION_RATIO_MAX)


def compare_writes(stack, args):
    clusters = [stack.enter_context(history.start(args, programs.resolve())) for programs in (args.baseline, args.programs)]
    loads = [functools.partial(history.write_v2, args, cluster, "--duration", "0.5") for cluster in clusters]
    yield compare("v2 puts/s, 3 members, 64 clients", *interleave(20 * args.rounds, *loads), least=RATE_RATIO_MIN)


MEASUREMENTS = {"writes": compare_writes, "bare": compare_bare, "announced": compare_announced}


def main():
    parser = prepare_parser(__doc__)
    parser.add_argument("--baseline", type=Path, required=True, help="folder with the programs of the previous release")
    parser.add_argument("--rounds", type=int, default=3, help="each has 1 announced rollout, 4 bare ones, and 20 turns of writes")
    parser.add_argument("--only", nargs="+", choices=MEASUREMENTS, default=list(MEASUREMENTS), help="measurements")
    args = parse(parser)

    results = []
    for name in args.only:
        with contextlib.ExitStack() as stack:
            for row, is_met in MEASUREMENTS[name](stack, args):
                print(*row, sep=" | ", file=sys.stderr)
                results.append((row, is_met))

    report = table(["measurement", "previous release", "this release", "ratio"], [row for row, _ in results])
    report += f"\n\n{describe_run(args)}"
    print(report)
    if missed := [row[0] for row, is_met in results if not is_met]:
        sys.exit(f"targets missed: {'; '.join(missed)}")


if __name__ == "__main__":
    main()
