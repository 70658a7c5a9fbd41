"""Throughput, latency and cost of requests, measured with `etcdctl bench` on oxetcd and etcd in turn."""
import contextlib
import json
import statistics
from typing import NamedTuple

import host
import usage
from cluster import BareServer, Cluster

# How often each cluster gets each load in a round.
TURNS = 3
WARM_UP_SECONDS, SYSCALL_SECONDS = 3, 0.5
# The members that clients connect to.
ALL, LEADER, FOLLOWER = slice(None), slice(0, 1), slice(1, 2)


class Load(NamedTuple):
    name: str
    workload: str
    clients: int
    members: slice = ALL
    once: bool = False


SINGLE = Load("3 members, PUT c=1", "put", 1, LEADER)
PEAK = Load("3 members, PUT c=256", "put", 256)
PACED = Load("3 members, PUT at half of etcd's peak rate", "put", 64)
# The loads by number of members. Those with `once` are measured in the first round only.
LOADS = {
    1: [Load("1 member, PUT c=1", "put", 1, once=True),
        Load("1 member, PUT c=64", "put", 64),
        Load("1 member, GET c=64", "get", 64),
        Load("1 member, GET c=256", "get", 256)],
    3: [SINGLE,
        Load("3 members, PUT c=8", "put", 8, once=True),
        Load("3 members, PUT c=64", "put", 64),
        PEAK,
        Load("3 members, PUT c=1000", "put", 1000, once=True),
        Load("3 members, quorum GET c=64 at the leader", "quorum-get", 64, LEADER),
        Load("3 members, quorum GET c=64 at a follower", "quorum-get", 64, FOLLOWER),
        Load("3 members, mixed c=1000", "mixed", 1000),
        PACED],
    5: [Load("5 members, PUT c=64", "put", 64, once=True)],
}


def measure(args, results, count, is_first):
    """One round of the loads for this number of members, on new clusters."""
    loads = [load for load in LOADS[count] if args.only in load.name and (is_first or not load.once)]
    if not loads:
        return
    if PACED in loads and PEAK not in loads:
        loads.insert(0, PEAK)
    with contextlib.ExitStack() as stack:
        clusters = [stack.enter_context(Cluster(side, path, count, args.dir)) for side, path in args.sides]
        bare = [stack.enter_context(BareServer(args.bare))] if count == 1 else []
        for cluster in clusters:
            bench(args, cluster, seconds=WARM_UP_SECONDS)
        for cluster in bare:
            bench(args, cluster, "get")
        for load in loads:
            measure_load(args, results, load, clusters + bare if load.workload == "get" else clusters, is_first)


def measure_load(args, results, load, clusters, is_first):
    plan = (load.workload, load.clients, load.members, find_peak_rate(results) / 2 if load == PACED else None)
    # A turn includes connecting, which takes 1,000 clients some tenths of a second.
    stretch = 3 if load.clients >= 1000 else 1
    for turn in range(TURNS):
        # A turn is recorded only as a whole, so that neighbours have the same position in the results.
        sides = {cluster.kind: bench(args, cluster, *plan, seconds=args.duration * stretch)
                 for cluster in clusters[::1 if turn % 2 else -1]}
        if load == SINGLE:
            sides["disk"] = {"p50": host.time_sync(args.dir, 3)}
        for side, values in sides.items():
            results.add(load.name, side, values)
    if is_first and usage.find_syscall_counter():
        for cluster in clusters:
            counted = bench(args, cluster, *plan, seconds=SYSCALL_SECONDS * stretch, count=usage.count_syscalls)
            results.add(load.name, cluster.kind, {"syscalls": counted["syscalls"]})


def find_peak_rate(results):
    """The highest median rate of PUT that three members of etcd have reached, with any number of clients."""
    rates = [results.get(load.name, "rate", "etcd") for load in LOADS[3] if load.workload == "put"]
    return max(statistics.median(values) for values in rates if values)


def bench(args, cluster, workload="put", clients=64, members=ALL, rate=None, seconds=None, count=usage.count_cpu):
    """The rate and latency of one run, with what `count` counts at the members, for a request."""
    command = [args.etcdctl, "-C", ",".join(cluster.urls()[members]), "-o", "json", "bench", "--workload", workload]
    # Before it reads, the client writes its keys, and it deletes them at the end. A run of one request costs just that.
    setup = {} if workload == "put" else count(cluster, command + ["--total", "1"])[1]
    command += ["--clients", str(clients), "--duration", str(seconds or args.duration)]
    output, used = count(cluster, command + (["--rate", str(rate)] if rate else []))
    report = json.loads(output)
    return {"rate": report["per_second"], "p50": report["latency_ms"]["p50"], "p99": report["latency_ms"]["p99"],
            "failed": report["failed"],
            **{name: (total - setup.get(name, 0)) / report["requests"] for name, total in used.items()}}
