#!/usr/bin/env -S python3 -B
"""Measures managed TLS: many workers that enrol at once, and requests through a worker beside one with a password.

With --roles it compares a role with ${host} and a plain one instead.
Takes about a minute, and needs root and a host that is otherwise idle.
"""

import contextlib
import json
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from options import ROOT, describe_run, parse, prepare_parser
from tables import median_with_spread, table

sys.path.insert(0, str(ROOT / "tests"))
from fixture.fleet import Fleet, Host, connect, request, write_private
from fixture.processes import TIMEOUT, Processes

PATHS = ["/config/*", "/etcdctl-bench-*"]
WORKLOADS, CLIENTS = ("get", "put"), 64


def parse_arguments():
    parser = prepare_parser(__doc__)
    add = parser.add_argument
    add("--roles", action="store_true", help="compare a role with ${host} and a plain one")
    add("--workers", type=int, default=200, help="simulated workers that enrol at once")
    add("--rounds", type=int, help="turns of each side for each load: 7, or 11 with --roles")
    add("--duration", type=float, help="seconds of a turn: 2, or 1 with --roles")
    args = parse(parser)
    rounds, duration = (11, 1) if args.roles else (7, 2)
    args.rounds, args.duration = args.rounds or rounds, args.duration or duration
    return args


@contextlib.contextmanager
def prepare_fleet(args):
    with tempfile.TemporaryDirectory(dir=args.dir) as folder, Processes(Path(folder).absolute()) as processes:
        yield Fleet(args.programs.absolute(), processes, 3, logging=())


def start_managed(fleet):
    """Return the options with which etcdctl uses an enrolled worker."""
    write_private(fleet.roles_file, json.dumps({"worker": {"write": PATHS}}))
    for member in fleet.members:
        fleet.start_member(member, "-peers", fleet.peers, "-cluster-size", "3")
    worker = fleet.start_worker("w1", fleet.make_token())
    for one in [*fleet.members, worker]:
        one.wait_until_served()
    return ["-C", f"unix://{worker.socket}"]


def start_with_password(fleet):
    """Return the same for a worker with certificates from files, and a user."""
    fleet.ctl("tls", "init", fleet.folder / "tls", "--hosts", "all=127.0.0.1")
    client, peer = (
        [f"-{prefix}{kind}-file={fleet.folder}/tls/all/etcd.{kind}" for kind in ("ca", "cert", "key")]
        for prefix in ("", "peer-")
    )
    joining = ["-peer-secret-file", fleet.secret_file, "-peers", fleet.peers, "-cluster-size", "3"]
    for member in fleet.members:
        member.start(*client, *peer, *joining)
    worker = Host(fleet, "w1").start(*peer, "-proxy", "on", "-peers", fleet.peers)
    for one in [*fleet.members, worker]:
        one.wait_until_served()
    commands = ["user add root --no-password", "user add worker:password", "role add worker"]
    commands += [f"role grant worker --path {path} --readwrite" for path in PATHS]
    commands += ["user grant worker --roles worker", "auth enable"]
    for command in commands:
        fleet.members[0].ctl(*command.split())
    return ["-C", f"unix://{worker.socket}", "-u", "worker:password"]


def measure_enrolments(fleet, count):
    """Return the seconds until all are enrolled. Each has its own key and connection, and asks once."""
    keys = [fleet.make_stranger(f"simulated{number}") for number in range(count)]
    body = {"token": fleet.make_token(), "cas": fleet.list_hosts()["w1"]["cas"]}
    starts = []
    barrier = threading.Barrier(count, lambda: starts.append(time.monotonic()), TIMEOUT)

    def enrol(number):
        barrier.wait()
        stream = connect(fleet.members[number % 3].port, keys[number])
        status, text = request(stream, "POST", "/v2/enrolment", {**body, "name": keys[number].name})
        assert status == 200, text
        return time.monotonic()

    with ThreadPoolExecutor(count) as threads:
        seconds = max(threads.map(enrol, range(count))) - starts[0]
    assert len(fleet.list_hosts()) == count + 1
    return seconds


def measure_rates(args, fleet, sides, workload, *options):
    """Return the cells of a load: the rate of each side, and the ratios of neighbouring turns."""
    rates = [[], []]
    load = ["--workload", workload, "--clients", str(CLIENTS), "--duration", str(args.duration), *options]
    for turn in range(args.rounds):
        # Alternating, because the speed of a host varies.
        for side in (turn % 2, 1 - turn % 2):
            report = json.loads(fleet.ctl(*sides[side], "-o", "json", "bench", *load))
            assert not report["failed"], report
            rates[side].append(report["per_second"])
    ratios = [enrolled / other for enrolled, other in zip(*rates, strict=True)]
    return [f"{workload}: requests/s", *map(median_with_spread, [*rates, ratios])]


def compare_roles(args):
    """Both sides are clients of the same member, so that no worker's cost hides a difference."""
    roles = {"named": "${host}", "plain": "named"}
    paths = ["/locks/*", "/services/db/{}", "/services/web/{}", "/services/web/{}/*"]
    with prepare_fleet(args) as fleet:
        rights = {role: {"write": [path.format(name) for path in paths]} for role, name in roles.items()}
        write_private(fleet.roles_file, json.dumps(rights))
        for member in fleet.members:
            fleet.start_member(member, "-peers", fleet.peers, "-cluster-size", "3")
        fleet.wait_for_voters()
        sides = [fleet.members[0].to_client_options(fleet.add_client(role, role)) for role in roles]
        options = ["--below", "/services/web/named", "--keys", "100"]
        rows = [measure_rates(args, fleet, sides, workload, *options) for workload in WORKLOADS]
    return [table([f"{CLIENTS} clients at a member", "role with `${host}`", "plain role", "ratio"], rows)]


def compare_workers(args):
    with prepare_fleet(args) as managed, prepare_fleet(args) as other:
        sides = [start_managed(managed), start_with_password(other)]
        rows = [measure_rates(args, managed, sides, workload) for workload in WORKLOADS]
        seconds = measure_enrolments(managed, args.workers)
    return [
        table([f"{CLIENTS} clients at a worker's socket", "enrolled", "with a password", "ratio"], rows),
        f"{args.workers} workers enrol at three members in {seconds:.2f} s.",
    ]


def main():
    args = parse_arguments()
    parts = compare_roles(args) if args.roles else compare_workers(args)
    parts.append(f"{describe_run(args)} {args.rounds} interleaved turns of {args.duration:g} s for each side.")
    report = "\n\n".join(parts)
    print(report)


if __name__ == "__main__":
    main()
