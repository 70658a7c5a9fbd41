#!/usr/bin/env -S python3 -B
"""Measures three members beside Debian's etcd 3.4 (v2 API), with round trips of 0 to 50 ms between them.

Takes about eight minutes, and needs a host that is otherwise idle.
"""

import argparse
import contextlib
import multiprocessing
import signal
from pathlib import Path

import host
from deployment import FOLLOWER, LEADER, Deployment
from results import Results
from tables import median, median_with_spread, table

ROOT = Path(__file__).resolve().parents[2]
ROUND_TRIPS = (0, 2, 10, 50)
PUTS = [("put", LEADER, clients) for clients in (1, 16, 64, 256)]
READS = [("quorum-get", LEADER, 1), ("quorum-get", LEADER, 64), ("quorum-get", FOLLOWER, 64)]
LOADS = [*PUTS, ("put", FOLLOWER, 64), *READS]
# The loads that are compared with each other side, and at which round trips.
PLAN = {
    "etcd": dict.fromkeys(LOADS, ROUND_TRIPS),
    "secure": {("put", LEADER, 64): (0, 10), ("get", LEADER, 64): (0,)},
    "baseline": dict.fromkeys(PUTS[2:], (0,)),
}
WORKLOADS = {"put": "PUT", "get": "GET", "quorum-get": "quorum GET"}
HOOK_SAMPLES = 11


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    add = parser.add_argument
    add("--programs", default=ROOT / "target/dist", help="folder with etcd and etcdctl of oxetcd")
    add("--build", default="the `dist` profile (fat LTO)", help="how they were built, for the report")
    add("--theirs", default="/usr/bin/etcd", help="etcd 3.4")
    add("--baseline", help="an earlier oxetcd to compare PUT rates with; printed, never written to the page")
    add("--rounds", type=int, default=3, help="turns of each side for each load")
    add("--duration", type=float, default=2, help="seconds of a turn")
    add("--dir", default=ROOT / "target", help="folder for data directories and the raw results, links.json")
    args = parser.parse_args()
    args.ours, args.etcdctl = f"{args.programs}/etcd", f"{args.programs}/etcdctl"
    return args


def label(load):
    workload, role, clients = load
    return f"{WORKLOADS[workload]}, {clients} at {'the leader' if role == LEADER else 'a follower'}"


def work(load, round_trip, other):
    return f"{label(load)}, {round_trip} ms, beside {other}"


def measure(args, results, round_trips, delay):
    """Measure these round trips on new clusters; without relays if `delay` is None."""
    sides = {"oxetcd": ("oxetcd", args.ours), "secure": ("oxetcd", args.ours), "etcd": ("etcd", args.theirs)}
    if args.baseline and delay is None:
        sides["baseline"] = ("baseline", args.baseline)
    with contextlib.ExitStack() as stack:
        clusters = {side: stack.enter_context(Deployment(*program, args, delay)) for side, program in sides.items()}
        clusters["secure"].secure()
        for cluster in clusters.values():
            cluster.bench("put", LEADER, 64, 1)
        for round_trip in round_trips:
            if delay is not None:
                delay.value = round_trip
            # Members measure the round trip over the last second.
            clusters["oxetcd"].bench("put", LEADER, 1, 1)
            for other in filter(clusters.get, PLAN):
                compare(args, results, clusters, other, round_trip)
            for elapsed in clusters["oxetcd"].time_hook(HOOK_SAMPLES):
                results.add(f"hook, {round_trip} ms", "oxetcd", {"ms": elapsed})


def compare(args, results, clusters, other, round_trip):
    """Alternate between oxetcd and the other side, because the speed of a host varies."""
    for load in (load for load, round_trips in PLAN[other].items() if round_trip in round_trips):
        for turn in range(args.rounds):
            for side in ("oxetcd", other)[:: 1 if turn % 2 else -1]:
                results.add(work(load, round_trip, other), side, clusters[side].bench(*load, args.duration))


def format_rates(results, other):
    def cell(load, round_trip):
        ratios = results.ratios(work(load, round_trip, other), "rate", other)
        return median_with_spread([1 / ratio for ratio in ratios] if other == "secure" else ratios)

    return [[label(load), *(cell(load, round_trip) for round_trip in ROUND_TRIPS)] for load in PLAN[other]]


def format_table(sections):
    rows = [row for title, lines in sections.items() for row in [[f"**{title}**", *[""] * len(ROUND_TRIPS)], *lines]]
    return table(["request, clients", *(f"{round_trip} ms" for round_trip in ROUND_TRIPS)], rows)


def format_report(args, results):
    latencies = [
        [label(load), *(median(results.get(work(load, trip, "etcd"), "p50")) for trip in ROUND_TRIPS)]
        for load in (PUTS[0], PUTS[2], *READS[:2])
    ]
    hook = [median(results.get(f"hook, {trip} ms", "ms")) for trip in ROUND_TRIPS]
    sections = {
        "Rate, × etcd": format_rates(results, "etcd"),
        "Rate with TLS and a password, × plain": format_rates(results, "secure"),
        "Median latency, ms": [*latencies, ["PUT to a hook's command at a follower", *hook]],
    }
    about = f"Host: {results.about['host']}. Built with {args.build}. {args.rounds} turns of {args.duration:g} s a side."
    return f"{format_table(sections)}\n\n{about}"


def main():
    args = parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    results = Results(f"{args.dir}/links.json", {"host": host.describe(args.dir)})
    measure(args, results, ROUND_TRIPS[:1], None)
    measure(args, results, ROUND_TRIPS[1:], multiprocessing.RawValue("d", 0))
    report = format_report(args, results)
    print(report)
    if args.baseline:
        print(format_table({"Rate, × baseline": format_rates(results, "baseline")}))


if __name__ == "__main__":
    main()
