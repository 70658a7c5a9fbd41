#!/usr/bin/env -S python3 -B
"""Counts the elections that slow links cause with the default timeouts, beside the previous release.

Both clusters run at the same time, with the same delays. No member fails, so each election is needless. It takes about
five minutes, and fails if there are more elections than chance explains.
"""

import contextlib
import math
import multiprocessing
import random
import sys
import time
from pathlib import Path

from options import describe_run, parse, prepare_parser
from side import prepare_cluster
from tables import table

# The usual round trip and that during a stall, in ms. A stall delays each direction by half of its round trip.
LINKS = [(50, 50), (300, 300), (50, 600), (50, 1200)]
# Longer than the heartbeat interval, so that each stall delays a heartbeat.
STALL_SECONDS = 0.15
PAUSE_SECONDS = (1, 2)


def read_term(cluster):
    """Return the highest Raft term of the members. Each election that passes its pre-vote adds one."""
    return max(int(member.gateway.call("maintenance/status")["raftTerm"]) for member in cluster.members)


def count_elections(clusters, round_trip_ms, link, seconds):
    """Return the elections of each cluster during this time on these links."""
    usual, stalled = link
    before = [read_term(cluster) for cluster in clusters]

    end = time.monotonic() + seconds
    while time.monotonic() < end:
        round_trip_ms.value = stalled
        time.sleep(STALL_SECONDS)
        round_trip_ms.value = usual
        time.sleep(random.uniform(*PAUSE_SECONDS))

    round_trip_ms.value = 0
    for cluster in clusters:
        cluster.wait_until_serving()
    return [read_term(cluster) - term for cluster, term in zip(clusters, before, strict=True)]


def main():
    parser = prepare_parser(__doc__)
    parser.add_argument("--baseline", type=Path, required=True, help="folder with the programs of the previous release")
    parser.add_argument("--duration", type=float, default=60, help="seconds on each kind of link")
    args = parse(parser)

    round_trip_ms = multiprocessing.RawValue("d", 0)
    rows, has_more = [], False
    with contextlib.ExitStack() as stack:
        clusters = []
        for programs in (args.programs, args.baseline):
            prepared = prepare_cluster("oxetcd", programs / "etcd", args.dir, round_trip_ms=round_trip_ms)
            clusters.append(stack.enter_context(stack.enter_context(prepared)))

        for usual, stalled in LINKS:
            ours, previous = count_elections(clusters, round_trip_ms, (usual, stalled), args.duration)
            title = f"{usual} ms" if stalled == usual else f"{usual} ms, with stalls of {stalled} ms"
            rows.append([title, str(ours), str(previous)])
            # Timeouts are random, so allow two standard deviations of the difference between two Poisson counts.
            has_more |= ours - previous > 2 * math.sqrt(ours + previous)

    print(f"Elections in {args.duration:g} s:\n\n{table(['round trip', 'oxetcd', 'previous release'], rows)}")
    print(f"\n{describe_run(args)}")
    return int(has_more)


if __name__ == "__main__":
    sys.exit(main())
