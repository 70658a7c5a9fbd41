#!/usr/bin/env -S python3 -B
"""Measures the v3 API of three members beside Debian's etcd 3.4, with the same gRPC client.

Takes about two minutes, and needs a host that is otherwise idle.
"""

import argparse
import contextlib
import json
import os
import signal
import time
from pathlib import Path

import page
from results import Results
from side import list_leader_first, prepare_cluster
from tables import SIDES, median_with_spread, table
from usage import count_cpu

import host

ROOT = Path(__file__).resolve().parents[2]
WORKLOADS = {"range": "linearizable range", "put": "put"}
QUANTITIES = {"rate": "requests/s", "cpu": "server CPU per request, µs"}
# After a load, members finish snapshots and collect garbage.
SETTLE_SECONDS = 5
PAUSE_SECONDS = 0.5


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    add = parser.add_argument
    add("--programs", default=ROOT / "target/dist", help="folder with etcd of oxetcd and examples/grpc-load")
    add("--build", default="the `dist` profile (fat LTO)", help="how they were built, for the report")
    add("--theirs", default="/usr/bin/etcd", help="etcd 3.4")
    add("--rounds", type=int, default=7, help="turns of each side for each load")
    add("--duration", type=float, default=2, help="seconds of a turn")
    add("--keys", type=int, default=100_000, help="keys in each store")
    add("--dir", default=ROOT / "target", help="folder for data directories and the raw results, v3.json")
    add("--write", action="store_true", help="update docs/performance.md")
    return parser.parse_args()


def run_load(args, cluster, workload, *seconds):
    addresses = [f"127.0.0.1:{member.client_port}" for member in cluster.members]
    command = [f"{args.programs}/examples/grpc-load", workload, str(args.keys), *map(str, seconds), *addresses]
    output, used = count_cpu(cluster, command)
    done = json.loads(output)
    return {"rate": done["requests"] / done["seconds"], "cpu": used["cpu"] / done["requests"]}


def read_resident_megabytes(member):
    return int(Path(f"/proc/{member.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / 1e6


def measure(args, results):
    with contextlib.ExitStack() as stack:
        clusters = {}
        for side, program in zip(SIDES, (f"{args.programs}/etcd", args.theirs)):
            cluster = clusters[side] = stack.enter_context(prepare_cluster(side, program, args.dir))
            stack.enter_context(cluster)
            run_load(args, cluster, "fill")
            time.sleep(SETTLE_SECONDS)
            for member in list_leader_first(cluster):
                results.add("memory", side, {"MB": read_resident_megabytes(member)})
        for workload in WORKLOADS:
            for turn in range(args.rounds):
                # Alternating, because the speed of a host varies.
                for side in SIDES[:: 1 if turn % 2 else -1]:
                    results.add(workload, side, run_load(args, clusters[side], workload, args.duration))
                    time.sleep(PAUSE_SECONDS)


def format_report(args, results):
    def row(title, work, quantity):
        sides = [median_with_spread(results.get(work, quantity, side)) for side in SIDES]
        return [title, *sides, median_with_spread(results.ratios(work, quantity, "etcd"))]

    rows = [row(f"{name}: {unit}", work, quantity)
            for work, name in WORKLOADS.items() for quantity, unit in QUANTITIES.items()]
    rows.append(row(f"{args.keys:,} keys: resident memory of a member, MB", "memory", "MB"))
    about = f"Host: {results.about['host']}. Built with {args.build}. {args.rounds} turns of {args.duration:g} s a side."
    return f"{table(['64 callers', *SIDES, '× etcd'], rows)}\n\n{about}"


def main():
    args = parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    results = Results(f"{args.dir}/v3.json", {"host": host.describe(args.dir)})
    measure(args, results)
    report = format_report(args, results)
    print(report)
    if args.write:
        page.replace(ROOT / "docs", "v3.py", report)


if __name__ == "__main__":
    main()
