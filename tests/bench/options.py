"""The options that the benchmarks beside etcd share."""

import argparse
import signal
from pathlib import Path

import host

ROOT = Path(__file__).resolve().parents[2]


def prepare_parser(description):
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    add = parser.add_argument
    add("--programs", type=Path, default=ROOT / "target/dist", help="folder with the programs and examples of oxetcd")
    add("--build", default="the `dist` profile (fat LTO)", help="how they were built, for the report")
    add("--theirs", default=ROOT / "target/v3-tools/upstream35/usr/bin/etcd", help="etcd 3.5, which tests/v3/run unpacks")
    add("--dir", type=Path, default=ROOT / "target", help="folder for data directories and raw results")
    return parser


def prepare_etcd37_parser(description):
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    add = parser.add_argument
    add("--programs", type=Path, default=ROOT / "target/release", help="folder with the programs of oxetcd")
    add("--build", default="`cargo build --release`", help="how they were built, for the report")
    add("--etcd37", type=Path, required=True, metavar="FILE", help="etcd 3.7, with `benchmark` and `etcdutl` beside it")
    add("--only", default="", metavar="PATTERN", help="a regular expression for the titles of the rows")
    add("--rounds", type=int, default=3, help="turns of each side for each row")
    add("--dir", type=Path, default=ROOT / "target", help="folder for data directories and raw results")
    return parser


def parse(parser):
    """Return the arguments. From then on, SIGTERM stops the servers too."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    return parser.parse_args()


def describe_run(args):
    return f"Host: {host.describe(args.dir)}. Built with {args.build}."
