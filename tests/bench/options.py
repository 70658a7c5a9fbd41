"""The options that the benchmarks beside etcd 3.5 share."""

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


def parse(parser):
    """Return the arguments. From then on, SIGTERM stops the servers too."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    return parser.parse_args()


def describe_run(args):
    return f"Host: {host.describe(args.dir)}. Built with {args.build}."
