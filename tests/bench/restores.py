#!/usr/bin/env -S python3 -B
"""Times `etcdutl snapshot restore` of oxetcd and of etcd 3.7, each with its own snapshot of the same keys.

Takes about two minutes, most of them for writing the keys, and needs 2 GB of memory and 3 GB of disk space.
"""

import argparse
import os
import re
import subprocess
import tempfile
import time
from functools import partial
from pathlib import Path

from options import describe_run, parse, prepare_etcd37_parser
from results import Results
from side import prepare_cluster
from tables import SIDES, median, median_with_spread, table
from upstream_loads import SOME, VALUES, take_turns

SIZES = (100_000, 1_000_000)
PUTS_PER_TRANSACTION = 10
COLUMNS = {"cpu": "CPU time, s", "duration": "duration, s", "memory": "memory, MiB"}


def find_program(args: argparse.Namespace, side: str, name: str) -> Path:
    return args.etcd37.with_name(name) if side == "etcd" else args.programs / name


def save_snapshot(args: argparse.Namespace, folder: Path, side: str, keys: int) -> None:
    """Put each key once into a new member, and save its snapshot in `folder`."""
    transactions = keys // PUTS_PER_TRANSACTION
    puts = f"txn-put {VALUES} {SOME} --txn-ops {PUTS_PER_TRANSACTION} --key-space-size {keys} --total {transactions}"
    with prepare_cluster(side, find_program(args, side, "etcd"), args.dir, size=1) as cluster, cluster:
        endpoints = ["--endpoints", cluster.members[0].url]
        fill = [find_program(args, "etcd", "benchmark"), *puts.split(), *endpoints]
        output = subprocess.run(fill, check=True, capture_output=True, text=True).stdout
        assert "Error distribution" not in output, f"{side} has refused keys:\n{output}"

        save = [find_program(args, side, "etcdctl"), *endpoints, "snapshot", "save", folder / side]
        subprocess.run(save, check=True, capture_output=True, env=os.environ | {"ETCDCTL_API": "3"})


def restore(args: argparse.Namespace, folder: Path, side: str) -> dict[str, float]:
    """Return what a side uses to restore its snapshot in `folder`."""
    with tempfile.TemporaryDirectory(dir=folder) as data_dir, tempfile.TemporaryFile("w+") as log:
        command = [find_program(args, side, "etcdutl"), "snapshot", "restore", folder / side, "--data-dir", data_dir]
        began = time.monotonic()
        with subprocess.Popen(command, stdout=log, stderr=log) as process:
            _, status, used = os.wait4(process.pid, 0)
        duration = time.monotonic() - began

        log.seek(0)
        assert status == 0, f"the restore has failed:\n{log.read()}"
    return {"cpu": used.ru_utime + used.ru_stime, "duration": duration, "memory": used.ru_maxrss / 1024}


def format_table(results: Results) -> str:
    rows = []
    for title in results.works:
        cells = [" / ".join(median(results.get(title, quantity, side)) for side in SIDES) for quantity in COLUMNS]
        rows.append([title, median_with_spread(results.ratios(title, "cpu", "etcd")), *cells])
    return table(["restore, oxetcd / etcd", "CPU time, × etcd", *COLUMNS.values()], rows)


def measure(args: argparse.Namespace) -> str:
    """Return the table of all sizes."""
    results = Results(f"{args.dir}/restores.json", {})
    for keys in SIZES:
        title = f"{keys:,} keys"
        if not re.search(args.only, title):
            continue

        with tempfile.TemporaryDirectory(prefix="restores-", dir=args.dir) as folder:
            for side in SIDES:
                save_snapshot(args, Path(folder), side, keys)
            take_turns(args, results, title, partial(restore, args, Path(folder)))
    return format_table(results)


def main() -> None:
    args = parse(prepare_etcd37_parser(__doc__))
    print(f"{measure(args)}\n\n{describe_run(args)}")


if __name__ == "__main__":
    main()
