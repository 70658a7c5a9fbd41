#!/usr/bin/env -S python3 -B
"""Measures three members beside etcd 3.5 through Kubernetes' API server, in about six minutes.

Fails above half of etcd's CPU time, or above its memory or 99th percentile.
With --steady it runs oxetcd alone under a light load, and fails if memory or disk usage grow.
"""

import collections
import contextlib
import itertools
import statistics
import sys
import tempfile
import time
from pathlib import Path

from kubernetes_load import ControlPlane
from options import ROOT, describe_run, parse, prepare_parser
from tables import SIDES, number, table

sys.path.insert(0, str(ROOT / "tests"))
from fixture.memory import read_memory, read_peak
from fixture.processes import Processes

MIX = ["update", "get"] * 9 + ["list"]
CREATES_PER_TURN, TURN_SECONDS = 200, 0.5
CPU_LIMIT, GROWTH_LIMIT = 0.5, 1.1
# Requests a second with --steady. A replacement deletes an object, creates one, and records an Event with a lease.
STEADY_UPDATES, STEADY_REPLACEMENTS = 8, 2
# Large objects, so that a member takes snapshots and shortens its log in each third of that run.
STEADY_OBJECTS, STEADY_BYTES = 500, 25_000


def parse_arguments():
    parser = prepare_parser(__doc__)
    add = parser.add_argument
    add("--apiserver", type=Path, default=ROOT / "target/v3-tools/kubernetes/bin/kube-apiserver",
        help="kube-apiserver, which tests/v3/run installs")
    add("--objects", type=int, nargs="+", default=[2000, 20_000], help="rising numbers of objects, each of 4 kB")
    add("--watchers", type=int, default=200, help="namespaces, each with one watcher")
    add("--no-watch-cache", action="store_true", help="pass each watch and list on to the store")
    add("--rate", type=int, default=300, help="requests a second of the mixed load")
    add("--rounds", type=int, default=20, help="turns of each side with the mixed load")
    add("--steady", type=int, metavar="MINUTES", help="judge growth over 30 minutes or more")
    return parse(parser)


def measure_turns(planes, turns, seconds):
    """Give both sides the same turns. Return their CPU time per request, and their latencies by verb."""
    cpu, latencies = collections.Counter(), {side: collections.defaultdict(list) for side in SIDES}
    for index, requests in enumerate(turns):
        # Alternating, because the speed of a host varies.
        for side in SIDES[:: 1 if index % 2 else -1]:
            measured, used = planes[side].take_turn(requests, seconds)
            cpu[side] += used / sum(map(len, turns))
            for verb, values in measured.items():
                latencies[side][verb] += values
    return [cpu[side] for side in SIDES], latencies


def to_percentiles(latencies, *verbs):
    pooled = ([value for verb in verbs for value in latencies[side][verb]] for side in SIDES)
    return [statistics.quantiles(values, n=100)[-1] * 1e3 for values in pooled]


def measure_size(args, planes, present, objects):
    """Yield a title, the values of both sides, and the limit of their ratio."""
    creates = [("create", one) for one in range(present, objects)]
    turns = [creates[first : first + CREATES_PER_TURN] for first in range(0, len(creates), CREATES_PER_TURN)]
    cpu, latencies = measure_turns(planes, turns, 0)
    yield "create: CPU per request, µs", cpu, CPU_LIMIT
    yield "create: p99, ms", to_percentiles(latencies, "create"), 1
    choices, count = planes["oxetcd"].choices, round(args.rate * TURN_SECONDS)
    turns = [list(zip(itertools.cycle(MIX), choices.sample(range(objects), count))) for _ in range(args.rounds)]
    cpu, latencies = measure_turns(planes, turns, TURN_SECONDS)
    yield "mixed: CPU per request, µs", cpu, CPU_LIMIT
    yield "mixed: p99, ms", to_percentiles(latencies, *set(MIX)), 1
    yield "update to watcher: p99, ms", to_percentiles(latencies, "watch"), 1
    yield "peak memory of a member, MB", [max(map(read_peak, planes[side].cluster.members)) / 1e6 for side in SIDES], 1


def compare(args, processes):
    """Return a table, and the titles of the rows that miss their limit."""
    programs = zip(SIDES, (args.programs / "etcd", args.theirs))
    planes = {side: ControlPlane(args, path, processes, "--etcd-compaction-interval=30s") for side, path in programs}
    rows, misses = [], []
    for present, objects in itertools.pairwise([0, *args.objects]):
        for title, (ours, theirs), limit in measure_size(args, planes, present, objects):
            rows.append([f"{objects:,}: {title}", number(ours), number(theirs), f"{ours / theirs:.2f}"])
            print(*rows[-1], file=sys.stderr)
            if ours > limit * theirs:
                misses.append(rows[-1][0])
    return table(["objects", *SIDES, "× etcd"], rows), misses


def read_disk_usage(member):
    total = 0
    for path in member.directory.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            total += path.stat().st_blocks * 512
    return total


def read_store_size(member):
    return int(member.gateway.call("maintenance/status")["dbSize"])


def judge_growth(args, processes):
    """Compare the peaks of the last two thirds of a run: the API server first compacts after ten minutes."""
    plane = ControlPlane(args, args.programs / "etcd", processes, "--event-ttl=2m", value_bytes=STEADY_BYTES)
    plane.take_turn([("create", one) for one in range(STEADY_OBJECTS)])
    readers = {"resident memory": read_memory, "data directory": read_disk_usage, "keys and history": read_store_size}
    peaks, started = {title: [0, 0, 0] for title in readers}, time.monotonic()
    for second in range(args.steady * 60):
        gone = range(second * STEADY_REPLACEMENTS, (second + 1) * STEADY_REPLACEMENTS)
        kept = range(gone.stop, gone.start + STEADY_OBJECTS)
        requests = [("update", one) for one in plane.choices.sample(kept, STEADY_UPDATES)]
        for one in gone:
            requests += [("delete", one), ("create", one + STEADY_OBJECTS), ("record", one)]
        time.sleep(max(0, started + second - time.monotonic()))
        plane.take_turn(requests)
        if second % 10 == 0:
            sample = {title: max(map(read, plane.cluster.members)) / 1e6 for title, read in readers.items()}
            print(f"{second} s:", *(f"{title} {value:.1f} MB;" for title, value in sample.items()), file=sys.stderr)
            third = second // (args.steady * 20)
            for title, value in sample.items():
                peaks[title][third] = max(peaks[title][third], value)
    head = ["peak of a member, MB", *(f"to minute {args.steady * third // 3}" for third in (1, 2, 3))]
    misses = [title for title, (_, middle, last) in peaks.items() if last > GROWTH_LIMIT * middle]
    return table(head, [[title, *map(number, values)] for title, values in peaks.items()]), misses


def main():
    args = parse_arguments()

    with tempfile.TemporaryDirectory(dir=args.dir) as folder, Processes(Path(folder).absolute()) as processes:
        report, misses = (judge_growth if args.steady else compare)(args, processes)
    report += f"\n\n{describe_run(args)}"
    print(report)
    if misses:
        sys.exit(f"above the limit: {'; '.join(misses)}")


if __name__ == "__main__":
    main()
