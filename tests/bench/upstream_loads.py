#!/usr/bin/env -S python3 -B
"""Runs the loads of etcd's program `benchmark` against three members of oxetcd, and of etcd 3.7.

Takes about half an hour, and needs a host that is otherwise idle.
"""

import argparse
import contextlib
import re
import resource
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Literal

from options import ROOT, describe_run, parse, prepare_etcd37_parser
from results import Results
from side import list_leader_first, prepare_cluster
from tables import SIDES, median, median_with_spread, table
from usage import count_cpu

sys.path.insert(0, str(ROOT / "tests"))
from fixture.members import Cluster

# After a load, members finish snapshots and collect garbage.
PAUSE_SECONDS = 0.5

ONE = "--clients 1 --conns 1"
SOME = "--clients 64 --conns 8"
MANY = "--clients 1000 --conns 100"
VALUES = "--key-size 16 --val-size 256"
PUT = f"put {VALUES} --key-space-size 10000"
LISTED_KEYS = 50_000

Rating = Literal["rate", "latency", "duration"]


@dataclass(frozen=True)
class Load:
    title: str
    arguments: str
    members: Literal["all", "leader", "follower"] = "all"
    # A load is rated by the rate that it prints, by the latency of its events, or by its whole duration.
    rating: Rating = "rate"


# The reads come first, so that they find exactly the keys of `FILL`.
FILL = Load("fill", f"put {VALUES} --sequential-keys --key-space-size {LISTED_KEYS} --total {LISTED_KEYS} {SOME}")
LOADS = [
    Load("a list of 50,000 keys", "range --prefix --total 10"),
    Load("the same list as a stream", "range --prefix --stream --total 10"),
    Load("the names of 50,000 keys", "range --prefix --keys-only --total 20"),
    Load("a page of 500 of them", "range --prefix --limit 500 --total 200"),
    Load("their count", "range --prefix --count-only --total 200"),
    Load("range, 1 caller at the leader", f"range absent --total 3000 {ONE}", "leader"),
    Load("range, 1 caller at a follower", f"range absent --total 3000 {ONE}", "follower"),
    Load("range, 1,000 callers", f"range absent --total 30000 {MANY}"),
    Load("serializable range, 1,000 callers", f"range absent --consistency s --total 30000 {MANY}"),
    Load("lease renewal, 1 caller", f"lease-keepalive --total 5000 {ONE}", "leader"),
    Load("lease renewal, 64 callers", f"lease-keepalive --total 20000 {SOME}"),
    Load("1,000 watchers of one key, on 10 streams", "watch --streams 10 --watch-per-stream 100 --put-total 500"),
    Load("from a put to 100 watchers", "watch-latency --clients 10 --conns 10 --put-total 300", rating="latency"),
    Load("2,000 watchers that catch up", "watch-get --watchers 2000 --events 200", rating="duration"),
    Load("put, 1 caller at the leader", f"{PUT} --total 1500 {ONE}", "leader"),
    Load("put, 1 caller at a follower", f"{PUT} --total 1500 {ONE}", "follower"),
    Load("put, 64 callers", f"{PUT} --total 15000 {SOME}"),
    Load("put, 1,000 callers", f"{PUT} --total 20000 {MANY}"),
    Load("put of 100 kB, 16 callers", "put --val-size 100000 --total 400 --clients 16 --conns 4"),
    Load("transaction of 64 puts", f"txn-put {VALUES} --txn-ops 64 --key-space-size 10000 --total 600 {SOME}"),
    Load("transactions that read or write", f"txn-mixed absent {VALUES} --key-space-size 10000 --limit 10 --total 400 {SOME}"),
    Load("software transactional memory", f"stm --keys 10000 --keys-per-txn 4 --val-size 256 --total 2000 {SOME}"),
]


def read_figures(output: str, label: str) -> list[float]:
    """Return a figure from each summary of `benchmark`."""
    return [float(figure) for figure in re.findall(rf"^  {label}:\t(\S+)", output, re.MULTILINE)]


def read_client_cpu() -> float:
    """Return the CPU time of all clients that have ended, in µs."""
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (used.ru_utime + used.ru_stime) * 1e6


def run_load(args: argparse.Namespace, cluster: Cluster, load: Load, endpoint: str | None = None) -> dict[str, float]:
    """Return the speed of a load, and the CPU times of the servers and of `benchmark`. `endpoint` replaces the members."""
    leader, *followers = list_leader_first(cluster)
    members = {"all": [leader, *followers], "leader": [leader], "follower": followers[:1]}[load.members]
    command = [args.etcd37.with_name("benchmark"), *load.arguments.split(), "--precise"]
    command += ["--endpoints", endpoint or ",".join(member.url for member in members)]
    if cluster.tls:
        command += ["--cacert", cluster.ca]
    if cluster.login:
        command += ["--user", ":".join(cluster.login)]
    servers = SimpleNamespace(members=[*cluster.members, *filter(None, [cluster.worker])])

    began, client_cpu = time.monotonic(), read_client_cpu()
    output, used = count_cpu(servers, command)
    duration, client_cpu = time.monotonic() - began, read_client_cpu() - client_cpu
    assert "Error distribution" not in output, f"{load.title} has failed:\n{output}"

    if load.rating == "latency":
        # The first summary is about the put, and the second about the time from its response to the events.
        speed = 1 / sum(read_figures(output, "Average"))
    elif load.rating == "duration":
        speed = 1 / duration
    else:
        speed = read_figures(output, "Requests/sec")[-1]
    return {"speed": speed, "cpu": used["cpu"], "client share": 100 * client_cpu / (client_cpu + used["cpu"])}


@contextlib.contextmanager
def start_clusters(args: argparse.Namespace, has_tls: bool = False) -> Iterator[dict[str, Cluster]]:
    """Yield the running cluster of each side."""
    with contextlib.ExitStack() as stack:
        clusters = {}
        for side, program in {"oxetcd": args.programs / "etcd", "etcd": args.etcd37}.items():
            cluster = stack.enter_context(prepare_cluster(side, program, args.dir, has_tls=has_tls))
            clusters[side] = stack.enter_context(cluster)
        yield clusters


def take_turns(args: argparse.Namespace, results: Results, title: str, run: Callable[[str], dict[str, float]]) -> None:
    """Record the rounds of a load, unless `--only` leaves it out. `run` measures the side that it is given."""
    if not re.search(args.only, title):
        return
    for turn in range(args.rounds):
        # Alternate the sides, because the speed of a host varies.
        for side in SIDES[:: 1 if turn % 2 else -1]:
            time.sleep(PAUSE_SECONDS)
            results.add(title, side, run(side))


def measure_loads(args: argparse.Namespace, has_tls: bool) -> Results:
    results = Results(f"{args.dir}/upstream-loads.json", {})
    with start_clusters(args, has_tls) as clusters:
        for cluster in clusters.values():
            run_load(args, cluster, FILL)
        for load in LOADS:
            take_turns(args, results, load.title, lambda side, load=load: run_load(args, clusters[side], load))
    return results


def format_table(plain: Results, secured: Results | None = None) -> str:
    head = ["load", "speed, × etcd", "CPU time, × etcd", "client's share, %"]
    if secured:
        head += ["speed with TLS", "CPU time with TLS"]

    rows = []
    for title in plain.works:
        row = [title, median_with_spread(plain.ratios(title, "speed", "etcd")), median(plain.ratios(title, "cpu", "etcd"))]
        row.append(median(plain.get(title, "client share")))
        if secured:
            row += [median(secured.ratios(title, quantity, "etcd")) for quantity in ("speed", "cpu")]
        rows.append(row)
    return table(head, rows)


def measure(args: argparse.Namespace) -> str:
    """Return the table of all loads."""
    plain = measure_loads(args, has_tls=False)
    return format_table(plain, None if args.no_tls else measure_loads(args, has_tls=True))


def main() -> None:
    parser = prepare_etcd37_parser(__doc__)
    parser.add_argument("--no-tls", action="store_true", help="leave out the second run, with TLS")
    args = parse(parser)
    print(f"{measure(args)}\n\n{describe_run(args)}")


if __name__ == "__main__":
    main()
