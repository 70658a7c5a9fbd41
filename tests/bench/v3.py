#!/usr/bin/env -S python3 -B
"""Measures puts and ranges of three members beside etcd 3.5, with the same gRPC client, also with delay between members.

Takes about six minutes, and needs a host that is otherwise idle.
"""

import contextlib
import json
import multiprocessing
import sys
import time

from options import ROOT, describe_run, parse, prepare_parser
from results import Results
from side import prepare_cluster
from tables import SIDES, median_with_spread, table
from usage import count_cpu

sys.path.insert(0, str(ROOT / "tests"))
from fixture.memory import read_memory

WORKLOADS = {"range": "linearizable range", "put": "put"}
QUANTITIES = {"rate": "requests/s", "cpu": "server CPU per request, µs"}
ROUND_TRIPS = (2, 10, 50)
# After a load, members finish snapshots and collect garbage.
SETTLE_SECONDS = 5
PAUSE_SECONDS = 0.5


def parse_arguments():
    parser = prepare_parser(__doc__)
    add = parser.add_argument
    add("--baseline", help="etcd of an earlier release to compare rates with")
    add("--rounds", type=int, default=7, help="turns of each side for each load")
    add("--delayed-rounds", type=int, default=5, help="the same for each round trip")
    add("--duration", type=float, default=2, help="seconds of a turn")
    add("--keys", type=int, default=100_000, help="keys in each store")
    args = parse(parser)
    args.client = args.programs / "examples/grpc-load"
    return args


def run_load(args, cluster, workload, *seconds):
    addresses = [f"127.0.0.1:{member.client_port}" for member in cluster.members]
    command = [args.client, workload, str(args.keys), *map(str, seconds), *addresses]
    output, used = count_cpu(cluster, command)
    done = json.loads(output)
    return {"rate": done["requests"] / done["seconds"], "cpu": used["cpu"] / done["requests"]}


@contextlib.contextmanager
def start_filled(args, results, programs, delay=None):
    """Yield a cluster with all keys for each side. Without relays, record its memory."""
    with contextlib.ExitStack() as stack:
        clusters = {}
        for side, program in programs.items():
            cluster = clusters[side] = stack.enter_context(prepare_cluster(side, program, args.dir, round_trip_ms=delay))
            stack.enter_context(cluster)
            run_load(args, cluster, "fill")
            time.sleep(SETTLE_SECONDS)
            for member in cluster.members if delay is None else ():
                results.add("memory", side, {"MB": read_memory(member) / 1e6})
        yield clusters


def take_turns(args, results, clusters, round_trip, rounds):
    for workload in WORKLOADS:
        for turn in range(rounds):
            # Alternating, because the speed of a host varies.
            for side in list(clusters)[:: 1 if turn % 2 else -1]:
                results.add(f"{workload}, {round_trip} ms", side, run_load(args, clusters[side], workload, args.duration))
                time.sleep(PAUSE_SECONDS)


def measure(args, results):
    programs = {"oxetcd": args.programs / "etcd", "etcd": args.theirs}
    with start_filled(args, results, ({"baseline": args.baseline} if args.baseline else {}) | programs) as clusters:
        take_turns(args, results, clusters, 0, args.rounds)
    if args.delayed_rounds:
        delay = multiprocessing.RawValue("d", 0)
        with start_filled(args, results, programs, delay) as clusters:
            for delay.value in ROUND_TRIPS:
                # Members measure the round trip over the last second.
                run_load(args, clusters["oxetcd"], "put", 1)
                take_turns(args, results, clusters, round(delay.value), args.delayed_rounds)


def format_table(args, results):
    def row(title, work, quantity):
        sides = [median_with_spread(results.get(work, quantity, side)) for side in SIDES]
        return [title, *sides, median_with_spread(results.ratios(work, quantity, "etcd"))]

    rows = [row(f"{name}: {unit}", f"{work}, 0 ms", quantity)
            for work, name in WORKLOADS.items() for quantity, unit in QUANTITIES.items()]
    rows.append(row(f"{args.keys:,} keys: resident memory of a member, MB", "memory", "MB"))
    rows += [row(f"{name}, round trip of {trip} ms: requests/s", f"{work}, {trip} ms", "rate")
             for work, name in WORKLOADS.items() for trip in ROUND_TRIPS if args.delayed_rounds]
    return table(["64 callers", *SIDES, "× etcd"], rows)


def format_report(args, results):
    turns = f"{args.rounds} turns of {args.duration:g} s a side"
    if args.delayed_rounds:
        turns += f"; {args.delayed_rounds} with delay"
    return f"{format_table(args, results)}\n\n{describe_run(args)} {turns}."


def main():
    args = parse_arguments()
    results = Results(f"{args.dir}/v3.json", {})
    measure(args, results)
    report = format_report(args, results)
    print(report)
    for work, name in WORKLOADS.items() if args.baseline else ():
        print(f"{name}, × baseline: {median_with_spread(results.ratios(f'{work}, 0 ms', 'rate', 'baseline'))}")


if __name__ == "__main__":
    main()
