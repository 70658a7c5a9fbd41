#!/usr/bin/env -S python3 -B
"""Measures the takeover of a cluster of etcd: its time and its peak memory, for a data set and for a tenth of it.

Takes about two minutes, and needs a host that is otherwise idle.
"""

import base64
import os
import statistics
import sys
import tempfile
import time
from pathlib import Path

from options import ROOT, describe_run, parse, prepare_parser
from tables import table

sys.path.insert(0, str(ROOT / "tests"))
from fixture.gateway import encode
from fixture.memory import read_memory, read_peak
from fixture.processes import Processes
from fixture.switch import EVERYTHING, SwitchingCluster, remove_ours

VALUE_BYTES, BATCH = 3000, 100
# A member returns freed memory to the system every 10 s.
SETTLE_SECONDS = 12


def parse_arguments():
    parser = prepare_parser(__doc__)
    parser.add_argument("--keys", type=int, default=100_000, help=f"keys of the larger data set, each with {VALUE_BYTES} bytes")
    parser.add_argument("--rounds", type=int, default=5, help="takeovers of each data set")
    return parse(parser)


def fill(gateway, keys):
    for first in range(0, keys, BATCH):
        puts = [
            {"request_put": {"key": encode(f"/key/{number:09}"), "value": base64.b64encode(os.urandom(VALUE_BYTES)).decode()}}
            for number in range(first, first + BATCH)
        ]
        gateway.call("kv/txn", {"success": puts})


def measure(args, processes, keys):
    """Return the median seconds until two hosts of three serve, and their highest peak and lowest later memory."""
    with SwitchingCluster(args.theirs, args.programs / "etcd", processes, election_ms=2000) as cluster:
        fill(cluster.leader().gateway, keys)
        pair, seconds = cluster.members[:2], []
        for _ in range(args.rounds):
            cluster.kill()
            for member in pair:
                remove_ours(member)
            os.sync()
            started = time.monotonic()
            cluster.switch(*pair)
            seconds.append(time.monotonic() - started)
            for member in pair:
                assert member.gateway.call("kv/range", {**EVERYTHING, "count_only": True})["count"] == str(keys)
        time.sleep(SETTLE_SECONDS)
        peak, running = max(map(read_peak, pair)) / 1e6, min(map(read_memory, pair)) / 1e6
        cluster.kill()
        return statistics.median(seconds), peak, running


def main():
    args = parse_arguments()
    rows = []
    with tempfile.TemporaryDirectory(dir=args.dir) as folder, Processes(Path(folder).absolute()) as processes:
        for keys in args.keys // 10, args.keys:
            seconds, peak, running = measure(args, processes, keys)
            data = f"{keys:,} keys, {keys * VALUE_BYTES / 1e6:.0f} MB"
            rows.append([data, f"{seconds:.2f}", f"{peak:.0f}", f"{running:.0f}", f"{peak / running:.2f}"])
    report = table(["data", "until both serve, s", "peak memory, MB", "running member, MB", "peak ÷ running"], rows)
    report += f"\n\n{describe_run(args)}"
    print(report)


if __name__ == "__main__":
    main()
