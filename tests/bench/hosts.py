#!/usr/bin/env -S python3 -B
"""Measures the reports of simulated workers: log entries, CPU time beside mere polls, and the view after a failover.

Takes about two minutes, and needs root and a host that is otherwise idle. Exits with 1 if a target is missed.
"""

import argparse
import asyncio
import contextlib
import hashlib
import json
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from options import describe_run, parse, prepare_parser
from tables import median_with_spread, table

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from fixture.fleet import Fleet, Host, request
from fixture.processes import TIMEOUT, Processes

HEADER = "x-oxetcd-report"
# The targets: percent of one core for all members together, and seconds.
EXTRA_CPU_MAX, FAILOVER_MAX = 5, 10
# The largest ratio of the costs per worker, to those in the smallest fleet. A quadratic cost gives 10 for 200 and 20.
GROWTH_MAX = 2
# The smallest difference that can be measured, in percent of one core.
RESOLUTION = 0.05


@dataclass
class Crowd:
    """The settings that all simulated workers follow."""

    members: list[Host]
    change_every: float
    is_reporting: bool
    # Raised to change every report.
    generation: int = 0


@dataclass
class Result:
    """The measurements for one number of workers. CPU time is in percent of one core."""

    polling: list[float]
    reporting: list[float]
    entries: int
    failover: float

    def list_extra(self) -> list[float]:
        return [one - other for one, other in zip(self.reporting, self.polling, strict=True)]


def parse_arguments() -> argparse.Namespace:
    parser = prepare_parser(__doc__)
    add = parser.add_argument
    add("--workers", type=int, nargs="+", default=[20, 200], help="numbers of simulated workers")
    add("--rounds", type=int, default=5, help="number of measurements")
    add("--duration", type=float, default=10, help="seconds of each; a multiple of the 5 s between exchanges")
    add("--change-every", type=float, default=30, help="seconds between two changes of each report")
    return parse(parser)


def make_report(name: str, generation: int, index: int) -> bytes:
    """Return the report of a host with three hooks, two services and a lock."""
    ok = {"level": "ok", "detail": ""}
    hooks = [{**ok, "name": f"hook{n}", "state": "up to date", "key": f"/config/{n}", "index": index} for n in range(3)]
    services = [{**ok, "name": f"web{n}", "state": "announced", "key": f"/services/web{n}/{name}"} for n in range(2)]
    locks = [{**ok, "name": "/locks/job", "state": "waiting"}]
    host = {"name": name, "role": "worker", "hostname": name, "version": str(generation), "started": 1}
    return json.dumps({**host, "hooks": hooks, "services": services, "locks": locks}).encode()


async def send(
    stream: tuple[asyncio.StreamReader, asyncio.StreamWriter], line: str, header: str, body: bytes = b""
) -> dict[str, str]:
    """Send a request, and return the headers of its response."""
    reader, writer = stream
    length = f"content-length: {len(body)}\r\n" if body else ""
    writer.write(f"{line} HTTP/1.1\r\nhost: 127.0.0.1\r\nuser-agent: oxetcd\r\n{length}{header}\r\n".encode() + body)
    lines = (await reader.readuntil(b"\r\n\r\n")).decode().splitlines()[1:-1]
    headers = {name.lower(): value for name, value in (one.split(": ", 1) for one in lines)}
    await reader.readexactly(int(headers.get("content-length", 0)))
    return headers


async def simulate(crowd: Crowd, number: int, phase: float) -> None:
    """Make the requests of a worker: two each second, and its report when the member wants it."""
    name, via, member = f"w{number}", "via: 1.1 oxetcd\r\n", number
    await asyncio.sleep(phase)
    while True:
        try:
            stream = await asyncio.open_connection("127.0.0.1", crowd.members[member % len(crowd.members)].port)
            while True:
                await send(stream, "GET /v2/members", via)
                report = make_report(name, crowd.generation, int(time.monotonic() / crowd.change_every + phase))
                heartbeat = f"{HEADER}: {name}={hashlib.sha256(report).hexdigest()[:16]}\r\n"
                response = await send(stream, "GET /v2/leader", heartbeat if crowd.is_reporting else via)
                if response.get(HEADER) == "wanted":
                    await send(stream, "PUT /v2/fleet", "", report)
                await asyncio.sleep(1)
        except (OSError, asyncio.IncompleteReadError):
            member += 1


def read_metric(member: Host, name: str) -> float:
    lines = request(member.as_root(), "GET", "/metrics")[1].splitlines()
    return next(float(line.split()[1]) for line in lines if line.startswith(f"{name} "))


def count_entries(members: list[Host]) -> int:
    return int(max(read_metric(member, "etcd_server_proposals_committed_total") for member in members))


def read_cpu_time(members: list[Host]) -> float:
    # The clock that clock_getcpuclockid(3) returns.
    return sum(time.clock_gettime((~member.process.pid << 3) | 2) for member in members)


def wait_until_complete(crowd: Crowd, members: list[Host], count: int) -> None:
    """Wait until each of the members has the current report of every worker."""
    end = time.monotonic() + TIMEOUT
    for member in members:
        while True:
            hosts = json.loads(request(member.as_root(), "GET", "/v2/fleet")[1])["hosts"]
            current = [one for one in hosts if (one["state"], one["version"]) == ("reporting", str(crowd.generation))]
            if len(current) == count:
                break
            assert time.monotonic() < end, f"{member.label} has {len(current)} of {count} reports"
            time.sleep(0.1)


def observe(args: argparse.Namespace, baseline: Crowd, crowd: Crowd, count: int) -> Result:
    members, polling, reporting = crowd.members, [], []
    wait_until_complete(crowd, members, count)
    # The entries with which the members have joined.
    time.sleep(2)
    before = count_entries(members)
    for _ in range(args.rounds):
        # Both at once, because the speed of a host varies.
        start, used = time.monotonic(), [read_cpu_time(one.members) for one in (baseline, crowd)]
        time.sleep(args.duration)
        for shares, one, earlier in zip((polling, reporting), (baseline, crowd), used, strict=True):
            shares.append(100 * (read_cpu_time(one.members) - earlier) / (time.monotonic() - start))
    entries = count_entries(members) - before
    [leader] = (member for member in members if read_metric(member, "etcd_server_is_leader"))
    leader.process.kill()
    # So that no report from before the kill counts.
    crowd.generation += 1
    start = time.monotonic()
    wait_until_complete(crowd, [member for member in members if member is not leader], count)
    return Result(polling, reporting, entries, time.monotonic() - start)


@contextlib.contextmanager
def run_members(args: argparse.Namespace) -> Iterator[list[Host]]:
    with tempfile.TemporaryDirectory(dir=args.dir) as folder, Processes(Path(folder).absolute()) as processes:
        fleet = Fleet(args.programs.absolute(), processes, 3, logging=())
        for member in fleet.members:
            member.start("-peers", fleet.peers, "-cluster-size", "3", "-peer-election-timeout", "1000")
        yield [member.wait_until_served() for member in fleet.members]


async def measure(args: argparse.Namespace, count: int) -> Result:
    with run_members(args) as polled, run_members(args) as members:
        baseline = Crowd(polled, args.change_every, is_reporting=False)
        crowd = Crowd(members, args.change_every, is_reporting=True)
        workers = [
            asyncio.create_task(simulate(one, number, number / count))
            for one in (baseline, crowd)
            for number in range(count)
        ]
        try:
            return await asyncio.to_thread(observe, args, baseline, crowd, count)
        finally:
            for worker in workers:
                worker.cancel()


def list_missed(results: dict[int, Result]) -> Iterator[str]:
    """Describe each target that is missed."""
    fewest = min(results)
    per_worker = max(median(results[fewest].list_extra()), RESOLUTION) / fewest
    for count, result in results.items():
        extra = median(result.list_extra())
        if result.entries:
            yield f"{count} workers add {result.entries} log entries"
        if extra > EXTRA_CPU_MAX:
            yield f"{count} workers add {extra:.2f} % of a core, more than {EXTRA_CPU_MAX} %"
        if extra / count > GROWTH_MAX * per_worker:
            yield f"each of {count} workers costs {extra / count / per_worker:.1f} times as much as each of {fewest}"
        if result.failover > FAILOVER_MAX:
            yield f"the view of {count} workers is complete after {result.failover:.1f} s, more than {FAILOVER_MAX} s"


def main() -> None:
    args = parse_arguments()
    results = {count: asyncio.run(measure(args, count)) for count in args.workers}
    head = ["workers", "polling, % of a core", "with reports", "difference", "difference per worker, µs/s"]
    rows = [
        [
            str(count),
            median_with_spread(result.polling),
            median_with_spread(result.reporting),
            f"{median(result.list_extra()):.2f}",
            f"{median(result.list_extra()) * 1e4 / count:.0f}",
            str(result.entries),
            f"{result.failover:.1f}",
        ]
        for count, result in results.items()
    ]
    report = table([*head, "log entries", "view complete after a leader kill, s"], rows)
    report += f"\n\n{describe_run(args)}"
    print(report)
    if missed := list(list_missed(results)):
        sys.exit("\n".join(missed))


if __name__ == "__main__":
    main()
