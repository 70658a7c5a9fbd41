"""Applies random good and bad changes to fleets of the real programs, and judges what their users would see.

Needs root. A seed repeats the choices, though not the timing. An anomaly keeps its logs, and prints its timeline.
The first Ctrl-C lets the running trials finish. The last line is `N passed, N failed`, and counts trials.
"""

import argparse
import ctypes
import math
import os
import random
import resource
import signal
import threading
import time
from pathlib import Path

from fixture.processes import run

from .journal import start_thread
from .plans.series import PlanSeries
from .report import Report
from .scenarios import GROUP_OF
from .series import Series
from .timers import DEFAULT, QUICK

CLONE_NEWNS = 0x20000


def main():
    options = parse_options()
    isolate()
    report = Report()
    interrupted = threading.Event()

    def interrupt(*_):
        interrupted.set()
        signal.signal(signal.SIGINT, signal.SIG_DFL)

    def is_over():
        is_late = time.monotonic() - report.began >= options.seconds
        return is_late or report.totals["changes"] >= options.changes or interrupted.is_set()

    signal.signal(signal.SIGINT, interrupt)
    threads = []
    for number in range(options.fleets):
        timers = DEFAULT if number < options.default_timers else QUICK
        threads.append(start_thread(Series(options, options.seed + number, timers, report, is_over).run))
    for number in range(options.sites):
        threads.append(start_thread(PlanSeries(options, options.seed + number, report, is_over).run))
    for thread in threads:
        thread.join()

    report.print_summary()
    return 1 if report.totals["failed"] else 0


def parse_options():
    target = Path(os.environ.get("CARGO_TARGET_DIR", Path(__file__).parents[2] / "target"))
    scenarios = {scenario.__name__: scenario for scenario in GROUP_OF}

    parser = argparse.ArgumentParser(prog="tests/soak/run", description=__doc__)
    add = parser.add_argument
    add("--programs", type=Path, default=target / "debug", help="folder with etcd and etcdctl (default: target/debug)")
    add("--seed", type=int, default=random.randrange(1_000_000), help="seed of the first fleet; the others count up")
    add("--fleets", type=int, default=1, help="fleets that run at once; odd seeds use v3, even ones v2 (default: 1)")
    add("--sites", type=int, default=0, help="further fleets, which check the plans of a site (default: 0)")
    add("--default-timers", type=int, default=0, metavar="FLEETS", help="how many use the default timers (default: 0)")
    add("--changes", type=int, help="begin no trial after this many changes in all (default: 30 without --seconds)")
    add("--seconds", type=int, help="begin no trial after this time")
    add("--keep", action="store_true", help="also keep the logs of fleets without an anomaly")
    add("scenarios", nargs="*", metavar="SCENARIO", help=f"run only these: {', '.join(scenarios)}")
    options = parser.parse_args()

    if unknown := [name for name in options.scenarios if name not in scenarios]:
        parser.error(f"there is no scenario {unknown[0]}; --help lists them")
    if max(options.fleets, options.sites) < 1:
        parser.error("--fleets or --sites must be at least 1")
    if os.geteuid() != 0:
        parser.error("hooks from keys and mount namespaces need root")

    options.scenarios = [scenarios[name] for name in options.scenarios]
    options.programs = options.programs.resolve()
    options.changes = options.changes or (math.inf if options.seconds else 30)
    options.seconds = options.seconds or math.inf
    return options


def isolate():
    """Keep the caller's settings from the programs, and let the fleets' mounts end with this process."""
    for name in list(os.environ):
        if name.lower().endswith("_proxy"):
            del os.environ[name]
    os.environ |= {"ETCDCTL_CONFIG": os.devnull, "ETCDCTL_DEFAULT_API": "2", "LC_ALL": "C"}
    os.umask(0o022)

    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))

    assert ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS) == 0, os.strerror(ctypes.get_errno())
    run("mount", "--make-rprivate", "/")
