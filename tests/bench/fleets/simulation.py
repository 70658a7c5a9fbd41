"""Many simulated hosts on three members. Meanwhile, another cluster records the requests of real hosts to compare."""

import asyncio
import json
import re
import sys
import time
from argparse import Namespace
from collections import Counter
from pathlib import Path

from fixture.processes import run, wait_for
from tables import number, table

from .comparison import Figures
from .machine import SIMULATED_NETWORK, Machine, Meter
from .oxetcd import OxetcdSite, call, read_metric
from .simulated_host import CHANGED_VALUE, Crowd, SimulatedHost
from .site import SERVICES, make_hooks

STARTS_AT_ONCE = 10
# A real host is not idle before that: its first long polls end after 30 s, and it counts as starting for 60 s.
SETTLE_SECONDS_MIN = 60
# The share by which the rate of a request may differ from a real host's.
RATE_TOLERANCE = 0.1
# The metrics of the requests that stay open. Only the last one includes the waits for drains and turns.
GAUGES = (
    "oxetcd_watches",
    "oxetcd_v3_watch_streams",
    "oxetcd_v3_watches",
    'oxetcd_limit_used{port="client",resource="watches"}',
)


def count_logged_requests(site: OxetcdSite) -> Counter[str]:
    """Count the requests in the members' logs, by method and path. The members must run with -vv."""
    log = "".join(site.processes.read_log(member.name) for member in site.servers)
    requests = [f"{method} {path}" for method, path in re.findall(r" request id=\S+ method=(\w+) path=(\S+)", log)]
    calls = [f"POST {path}" for path in re.findall(r" (?:call handled|stream opened) method=(\S+)", log)]
    return Counter(requests + calls)


def sum_metric(site: OxetcdSite, name: str) -> float:
    return sum(read_metric(member, name) for member in site.servers)


def describe_host(site: OxetcdSite, requests: Counter[str], hosts: int) -> dict[str, float]:
    """Return the requests that the average host has sent, and those that it keeps open."""
    totals = dict(requests) | {name: sum_metric(site, name) for name in GAUGES}
    return {kind: total / hosts for kind, total in totals.items()}


def count_mismatches(real: dict[str, float], simulated: dict[str, float]) -> int:
    """Print both descriptions of a host, and count the kinds of request in which they differ."""
    rows = []
    for kind in sorted(real | simulated):
        expected = real.get(kind, 0)
        found = simulated.get(kind, 0)

        # A periodic request falls into the measurement once more or less, depending on its offset.
        slack = 0 if kind in GAUGES else 1
        differs = abs(found - expected) > max(slack, RATE_TOLERANCE * expected)
        rows.append([kind, number(expected), number(found), "differs" if differs else ""])

    print(table(["for each host", "real", "simulated", "verdict"], rows), file=sys.stderr)
    return sum(bool(row[-1]) for row in rows)


def make_identity(folder: Path, name: str) -> Path:
    """Return a file with a new key and its self-signed certificate."""
    path = folder / f"{name}.pem"
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", path]
    run("openssl", "req", "-x509", *key, "-subj", f"/CN={name}", "-addext", "basicConstraints=CA:FALSE", "-out", path)
    return path


def prepare_crowd(args: Namespace, site: OxetcdSite, recorded: OxetcdSite) -> Crowd:
    # Only an enrolled host shows the ids of the CAs.
    site.start_worker(Machine(site.processes, "worker"))
    [enrolled] = json.loads(call(site.find_leader(), "GET", "/v2/hosts"))["hosts"]

    reports = {recorded.find_api(host): json.loads(call(host, "GET", "/v2/local/report")) for host in recorded.hosts}
    heartbeat_seconds = 2 if args.election_timeout else 1.5
    return Crowd(site.token_file.read_text(), enrolled["cas"], heartbeat_seconds, reports)


def check_registrations(site: OxetcdSite, count: int) -> None:
    """Check that the members take the simulated hosts for working ones."""
    leader = site.find_leader()
    hosts = json.loads(call(leader, "GET", "/v2/fleet"))["hosts"]
    reporting = sum(host["name"].startswith("s") and host["state"] == "reporting" for host in hosts)
    assert reporting == count, f"{reporting} of {count} hosts report"

    overview = json.loads(call(leader, "GET", "/v2/rollouts"))
    phases = Counter(host["phase"] for rollout in overview["rollouts"] for host in rollout["hosts"])
    assert phases == {"applied": count * sum(hook.has_rollout for hook in make_hooks())}, phases

    health = Counter(instance["health"] for instance in overview["instances"])
    assert health == {"healthy": count * len(SERVICES)}, health


def observe(args: Namespace, site: OxetcdSite, recorded: OxetcdSite, crowd: Crowd) -> dict[str, float]:
    count = args.simulated_hosts
    time.sleep(max(args.settle, SETTLE_SECONDS_MIN))

    entries = site.count_log_entries()
    real_before = count_logged_requests(recorded)
    simulated_before = crowd.requests.copy()
    meter = Meter(site.servers)
    time.sleep(args.duration)

    cpu_seconds = meter.read_per_minute().cpu_seconds
    simulated = describe_host(site, crowd.requests.copy() - simulated_before, count)
    real = describe_host(recorded, count_logged_requests(recorded) - real_before, len(recorded.hosts))
    figures = {
        "cpu": cpu_seconds,
        "entries": (site.count_log_entries() - entries) * 60 / args.duration,
        "memory": max(member.read_memory_mb() for member in site.servers),
        "mismatches": count_mismatches(real, simulated),
    }
    print(f"while idle: {figures}", file=sys.stderr)

    written = site.put(f"{make_hooks()[1].key}/value", CHANGED_VALUE)
    wait_for(lambda: len(crowd.arrivals) == count, "all simulated hosts get a change")
    figures["change"] = (max(crowd.arrivals.values()) - written) * 1e3

    check_registrations(site, count)
    figures["lost"] = max(len(crowd.lost_keys), count * len(SERVICES) - site.count_services())
    return figures


async def simulate(args: Namespace, site: OxetcdSite, recorded: OxetcdSite, identities: list[Path]) -> dict[str, float]:
    crowd = prepare_crowd(args, site, recorded)
    starting = asyncio.Semaphore(STARTS_AT_ONCE)

    async def start_host(index: int, identity: Path) -> None:
        api = site.apis[index % len(site.apis)]
        member = site.servers[index % len(site.servers)]
        async with starting:
            host = SimulatedHost(crowd, identity.stem, api, member.address)
            await host.start(str(SIMULATED_NETWORK[index + 1]), identity)

    async with crowd.tasks:
        await asyncio.gather(*(start_host(index, identity) for index, identity in enumerate(identities)))
        print(f"{len(identities)} simulated hosts have started", file=sys.stderr)
        figures = await asyncio.to_thread(observe, args, site, recorded, crowd)

        for task in asyncio.all_tasks() - {asyncio.current_task()}:
            task.cancel()
    return figures


def measure_simulated(args: Namespace, site: OxetcdSite, recorded: OxetcdSite) -> Figures:
    recorded.announce(recorded.add_hosts(len(recorded.apis), make_hooks()))
    identities = [make_identity(site.processes.folder, f"s{index:04}") for index in range(args.simulated_hosts)]
    for hook in make_hooks():
        site.put(f"{hook.key}/value", "first")

    leader_changes = "etcd_server_leader_changes_seen_total"
    changes_before = read_metric(site.servers[0], leader_changes)
    figures = asyncio.run(simulate(args, site, recorded, identities))
    figures["elections"] = read_metric(site.servers[0], leader_changes) - changes_before
    return {"simulated": figures}
