#!/usr/bin/env -S python3 -B
"""Measures the CPU time for checking each long list that users write, beside that for a tenth of the list.

Needs no root and no cluster. Exits with 1 if a list costs more than 12 times its tenth.
"""

import argparse
import resource
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from long_inputs import CASES, Input
from options import parse
from tables import number, table

RATIO_MAX = 12


class Cost(NamedTuple):
    title: str
    tenth_seconds: float
    whole_seconds: float

    @property
    def ratio(self) -> float:
        return self.whole_seconds / self.tenth_seconds


def read_cpu_seconds() -> float:
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])


def write_input(given: Input, folder: Path) -> None:
    (folder / "root").mkdir(parents=True)
    for name, text in given.files.items():
        file = folder / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)


def measure_input(programs: Path, given: Input) -> float:
    """Return the CPU time of the input's command and its child processes."""
    with tempfile.TemporaryDirectory() as parent:
        folder = Path(parent) / "input"
        write_input(given, folder)

        program, *arguments = given.command
        for _ in range(2 if given.is_repeated else 1):
            before = read_cpu_seconds()
            done = subprocess.run([programs / program, *arguments], cwd=folder, capture_output=True, text=True, check=False)
            seconds = read_cpu_seconds() - before

    output = done.stdout + done.stderr
    assert done.returncode == given.status and given.expected in output, f"status {done.returncode}: {output[-2000:]}"
    return seconds


def measure(programs: Path, name: str, runs: int) -> Cost:
    """Take the lowest time of several runs, because other work on the machine only adds to it."""
    make, count, title = CASES[name]
    inputs = make(count // 10), make(count)
    tenth, whole = (min(measure_input(programs, given) for _ in range(runs)) for given in inputs)
    return Cost(f"{count:,} {title}", tenth, whole)


def format_table(costs: list[Cost]) -> str:
    rows = [[cost.title, *map(number, (cost.whole_seconds, cost.tenth_seconds, cost.ratio))] for cost in costs]
    return table(["input", "CPU time, s", "for a tenth, s", "ratio"], rows)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("programs", type=Path, help="folder with optimized builds of etcdctl and etcd-cloudinit")
    parser.add_argument("--only", nargs="+", choices=CASES, default=list(CASES), metavar="CASE", help="cases to run")
    parser.add_argument("--runs", type=int, default=3, help="runs of each input")
    args = parse(parser)

    costs = [measure(args.programs.resolve(), name, args.runs) for name in args.only]
    print(format_table(costs))
    return int(any(cost.ratio > RATIO_MAX for cost in costs))


if __name__ == "__main__":
    sys.exit(main())
