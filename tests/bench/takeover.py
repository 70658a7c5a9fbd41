#!/usr/bin/env -S python3 -B
"""Measures the takeover of a cluster of etcd: its time and its peak memory, for a data set and for a tenth of it.

Takes about two minutes, and needs a host that is otherwise idle.
"""

import argparse
import base64
import os
import re
import statistics
import sys
import tempfile
import time
from pathlib import Path

import page
from tables import table

import host

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from fixture.gateway import encode
from fixture.processes import Processes
from fixture.switch import EVERYTHING, SwitchingCluster, remove_ours

ROOT = Path(__file__).resolve().parents[2]
VALUE_BYTES, BATCH = 3000, 100
# A member returns freed memory to the system every 10 s.
SETTLE_SECONDS = 12


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    add = parser.add_argument
    add("--programs", type=Path, default=ROOT / "target/dist", help="folder with etcd of oxetcd")
    add("--build", default="the `dist` profile (fat LTO)", help="how it was built, for the report")
    add("--theirs", default=ROOT / "target/v3-tools/upstream35/usr/bin/etcd", help="etcd 3.5")
    add("--keys", type=int, default=100_000, help=f"keys of the larger data set, each with {VALUE_BYTES} bytes")
    add("--rounds", type=int, default=3, help="takeovers of each data set")
    add("--dir", default=ROOT / "target", help="folder for data directories")
    add("--write", action="store_true", help="update docs/performance.md")
    return parser.parse_args()


def fill(gateway, keys):
    for first in range(0, keys, BATCH):
        puts = [
            {"request_put": {"key": encode(f"/key/{number:09}"), "value": base64.b64encode(os.urandom(VALUE_BYTES)).decode()}}
            for number in range(first, first + BATCH)
        ]
        gateway.call("kv/txn", {"success": puts})


def read_megabytes(member, field):
    return int(re.search(rf"{field}:\s*(\d+)", Path(f"/proc/{member.pid}/status").read_text())[1]) * 1024 / 1e6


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
        peak, running = (pick(read_megabytes(one, field) for one in pair) for pick, field in [(max, "VmHWM"), (min, "VmRSS")])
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
    report += f"\n\nHost: {host.describe(args.dir)}. Built with {args.build}."
    print(report)
    if args.write:
        page.replace(ROOT / "docs", "takeover.py", report)


if __name__ == "__main__":
    main()
