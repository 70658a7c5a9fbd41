#!/usr/bin/env -S python3 -B
"""Times locks, calls with passwords, calls through a worker, and v2 watches and TTL refreshes, beside etcd.

Each load runs at its usual size, and at ten times that. It needs a host that is otherwise idle.
"""

import argparse
import contextlib
import time
from functools import partial

import loads
from crowd import fill
from options import ROOT, describe_run, parse, prepare_etcd37_parser
from results import Results
from upstream_loads import PUT, Load, Rating, format_table, run_load, start_clusters, take_turns
from usage import cpu_time

from cluster import Cluster

CALLERS = (10, 100)
WATCHERS = (100, 1_000)
EXPIRING_KEYS = (1_000, 10_000)
REFRESHES = 10_000


def list_locks() -> list[Load]:
    """Return the loads of one lock, which either the client's library or the server takes."""
    arguments = "stm --keys 1 --keys-per-txn 1 --total 300 --conns 10"
    lockers = {"in the client": "lock-client", "by the call Lock": "lock-rpc"}
    return [
        Load(f"a lock {manner}, {callers} callers", f"{arguments} --stm-locker {locker} --clients {callers}")
        for manner, locker in lockers.items()
        for callers in CALLERS
    ]


def list_calls(manner: str, rating: Rating = "rate") -> list[Load]:
    """Return ranges and puts, with a connection for each caller."""
    calls = {"range": "range absent --total 10000", "put": f"{PUT} --total 5000"}
    return [
        Load(f"{name} {manner}, {callers} callers", f"{arguments} --clients {callers} --conns {callers}", rating=rating)
        for name, arguments in calls.items()
        for callers in CALLERS
    ]


def measure_v3(args: argparse.Namespace, results: Results) -> None:
    with start_clusters(args) as clusters:

        def compare(load: Load, endpoints: dict[str, str]) -> None:
            take_turns(args, results, load.title, lambda side: run_load(args, clusters[side], load, endpoints.get(side)))

        for load in list_locks():
            compare(load, {})

        workers = {side: cluster.start_worker() for side, cluster in clusters.items()}
        for load in list_calls("through a worker"):
            compare(load, workers)

        # Rate these by their duration, which includes the login of each connection.
        for cluster in clusters.values():
            cluster.enable_access_control()
        for load in list_calls("with a password", "duration"):
            compare(load, {})


def run_watchers(args: argparse.Namespace, clusters: dict[str, Cluster], watchers: int, side: str) -> dict[str, float]:
    options = argparse.Namespace(etcdctl=args.programs / "etcdctl", duration=2)
    turn = loads.bench(options, clusters[side], "watch", watchers)
    assert not turn["failed"], f"{turn['failed']} watches of {side} have failed"
    return {"speed": turn["rate"], "cpu": turn["cpu"]}


def run_refreshes(clusters: dict[str, Cluster], keys: int, side: str) -> dict[str, float]:
    cluster = clusters[side]
    port = cluster.ports[2 * cluster.leader_first()[0]]
    fill(port, (f"/v2/keys/expiring/{number}?ttl=600" for number in range(keys)), b"value")
    paths = (f"/v2/keys/expiring/{number % keys}?ttl=600&refresh=true&prevExist=true" for number in range(REFRESHES))

    began, cpu = time.monotonic(), cpu_time(cluster)
    fill(port, paths, None, connections=64, ahead=1)
    return {"speed": 1 / (time.monotonic() - began), "cpu": cpu_time(cluster) - cpu}


def measure_v2(args: argparse.Namespace, results: Results) -> None:
    with contextlib.ExitStack() as stack:
        programs = {"oxetcd": args.programs / "etcd", "etcd": args.etcd34}
        clusters = {side: stack.enter_context(Cluster(side, path, 3, args.dir)) for side, path in programs.items()}

        for watchers in WATCHERS:
            take_turns(args, results, f"v2 watches, {watchers:,} watchers", partial(run_watchers, args, clusters, watchers))
        for keys in EXPIRING_KEYS:
            take_turns(args, results, f"v2 refreshes of a TTL, {keys:,} keys", partial(run_refreshes, clusters, keys))


def measure(args: argparse.Namespace) -> str:
    """Return the table of all loads."""
    results = Results(f"{args.dir}/further-loads.json", {})
    measure_v3(args, results)
    measure_v2(args, results)
    return format_table(results)


def main() -> None:
    parser = prepare_etcd37_parser(__doc__)
    parser.add_argument("--etcd34", default=ROOT / "target/v3-tools/upstream/usr/bin/etcd", help="etcd 3.4, for the v2 API")
    args = parse(parser)
    print(f"{measure(args)}\n\n{describe_run(args)}")


if __name__ == "__main__":
    main()
