#!/usr/bin/env -S python3 -B
"""Measures the v3 API with many watches, many leases and much data; the watches beside etcd 3.5.

Takes about five minutes, and needs a host that is otherwise idle.
"""

import asyncio
import contextlib
import multiprocessing
import os
import sys
import time

from grpc_client import connect, decode, field
from options import ROOT, describe_run, parse, prepare_parser
from results import Results
from side import list_leader_first, prepare_cluster
from tables import SIDES, median_with_spread, table
from usage import cpu_time, run

sys.path.insert(0, str(ROOT / "tests"))
from fixture.members import Member
from fixture.memory import read_memory, read_peak, run_measured
from fixture.processes import wait_for

KEYS, WATCHES, QUIET_WATCHES, SESSIONS = 100_000, 8_000, 1_000, 6
LEASES, TTL, LEASE_SECONDS, ROUND_TRIP_MS = 10_000, 5, 60, 50
# etcd's client looks this often for leases whose last renewal is a third of their TTL old.
RENEWAL_SECONDS = 0.5
CALLERS = 200
DATA_BYTES, DATA_KEYS = 300_000_000, (3_000, 100_000)
# A member returns freed memory to the system every 10 s.
SETTLE_SECONDS = 12
# Fields of responses.
WATCH_CANCELED, WATCH_EVENTS, LEASE_ID = 4, 11, 2


async def call_for_each(items, call):
    items = iter(items)

    async def take():
        for item in items:
            await call(item)

    await asyncio.gather(*(take() for _ in range(CALLERS)))


@contextlib.asynccontextmanager
async def keep_alive(member, ids):
    """Grant leases, and renew them on one stream as etcd's client does: it repeats a renewal until it has a response."""
    async with connect(member) as connection, asyncio.TaskGroup() as tasks:
        stream, due = connection.open("Lease/LeaseKeepAlive"), {}

        async def grant(lease):
            await connection.call("Lease/LeaseGrant", field(1, TTL) + field(2, lease))
            due[lease] = 0

        async def renew():
            while True:
                now = time.monotonic()
                await stream.send([field(1, lease) for lease, moment in due.items() if moment < now])
                await asyncio.sleep(RENEWAL_SECONDS)

        async def read():
            nonlocal stream
            while True:
                try:
                    response = await stream.read()
                    due[response[LEASE_ID][0]] = time.monotonic() + TTL / 3
                except ConnectionError:
                    # After an error, etcd's client opens another stream.
                    stream = connection.open("Lease/LeaseKeepAlive")

        running = [tasks.create_task(task()) for task in (renew, read)]
        await call_for_each(ids, grant)
        yield
        for task in running:
            task.cancel()


async def count_expired(member, ids):
    async with connect(member) as connection:
        response = await connection.call("Lease/LeaseLeases")
        return len(set(ids) - {decode(lease)[1][0] for lease in response[2]})


async def watch(connection, keys, start=0):
    """Return a stream with a watch for each key."""
    stream = connection.open("Watch/Watch")
    await stream.send([field(1, field(1, key) + field(3, start)) for key in keys])
    return stream


async def read_events(stream, count):
    while count:
        count -= len((await stream.read())[WATCH_EVENTS])


async def measure_watches(cluster):
    """Return the CPU time of a member that has the keys of `grpc-load fill`, until each watch has its event."""
    (member,) = cluster.members
    sessions = range(1, SESSIONS + 1)
    async with contextlib.AsyncExitStack() as stack:
        connection = await stack.enter_async_context(connect(member))
        for lease in sessions:
            await stack.enter_async_context(keep_alive(member, [lease]))
        # The one event of a quiet watch shows that it has passed all other changes.
        quiet = [b"/quiet/%d" % number for number in range(QUIET_WATCHES)]
        await call_for_each(quiet, lambda key: connection.call("KV/Put", field(1, key)))
        async with connect(member) as resuming:
            start = cpu_time(cluster)
            await read_events(await watch(resuming, quiet, start=1), QUIET_WATCHES)
            resume = cpu_time(cluster) - start
        # Until the member has ended those watches.
        await asyncio.sleep(1)

        stream = await watch(connection, (b"/bench/%08d" % (number * KEYS // WATCHES) for number in range(WATCHES)))
        for _ in range(WATCHES):
            assert not (await stream.read())[WATCH_CANCELED]
        start = cpu_time(cluster)
        deleted = await connection.call("KV/DeleteRange", field(1, b"/bench/") + field(2, b"/bench0"))
        assert deleted[2] == [KEYS]
        await read_events(stream, WATCHES)
        delete = cpu_time(cluster) - start
        await asyncio.sleep(TTL + 1)
        return {"resume": resume / 1e3, "delete": delete / 1e3, "expired": await count_expired(member, sessions)}


def report_watches(args, results):
    for _ in range(args.rounds):
        for side, program in zip(SIDES, (args.programs / "etcd", args.theirs)):
            with prepare_cluster(side, program, args.dir, size=1) as cluster, cluster:
                run([args.programs / "examples/grpc-load", "fill", str(KEYS), f"127.0.0.1:{cluster.members[0].v3_port}"])
                results.add("watches", side, asyncio.run(measure_watches(cluster)))
    rows = [
        [title, *(median_with_spread(results.get("watches", quantity, side)) for side in SIDES),
         median_with_spread(results.ratios("watches", quantity, "etcd"))]
        for quantity, title in [("delete", f"delete {KEYS:,} keys under {WATCHES:,} watches: CPU, ms"),
                                ("resume", f"resume {QUIET_WATCHES:,} quiet watches: CPU, ms")]
    ]
    expired = (f"{sum(results.get('watches', 'expired', side))} of {SESSIONS * args.rounds}" for side in SIDES)
    return table(["one member", *SIDES, "× etcd"], [*rows, ["leases of other clients that expire", *expired, ""]])


async def measure_leases(members):
    """Return the leases that expire of those at each member, while all of them are renewed."""
    groups = [(member, range(1 + number * LEASES, 1 + (number + 1) * LEASES)) for number, member in enumerate(members)]
    async with contextlib.AsyncExitStack() as stack:
        for group in groups:
            await stack.enter_async_context(keep_alive(*group))
        await asyncio.sleep(LEASE_SECONDS)
        return [await count_expired(*group) for group in groups]


def report_leases(args):
    delay = multiprocessing.RawValue("d", ROUND_TRIP_MS)
    with prepare_cluster("oxetcd", args.programs / "etcd", args.dir, round_trip_ms=delay) as cluster, cluster:
        expired = asyncio.run(measure_leases(list_leader_first(cluster)[:2]))
    head = [f"round trip of {ROUND_TRIP_MS} ms", "at the leader", "at a follower"]
    return table(head, [[f"leases that expire in {LEASE_SECONDS} s", *(f"{count:,} of {LEASES:,}" for count in expired)]])


async def fill(member, keys):
    async with connect(member) as connection:
        for number in range(0, keys, 50):
            puts = (field(1, b"/%08d" % key) + field(2, os.urandom(DATA_BYTES // keys)) for key in range(number, number + 50))
            await asyncio.gather(*(connection.call("KV/Put", put) for put in puts))


def measure_data(args, keys):
    """Return the memory of a member that has the data, and the peaks of what reads all of it, as cells of a table."""
    with prepare_cluster("oxetcd", args.programs / "etcd", args.dir, size=1) as cluster, cluster:
        (member,) = cluster.members
        asyncio.run(fill(member, keys))
        time.sleep(SETTLE_SECONDS)
        running = read_memory(member)
        snapshot = [args.programs / "etcdctl", "-C", member.client_url, "-o", "json", "snapshot"]
        saved, save = run_measured(*snapshot, "save", cluster.folder / "backup.snap")
        assert saved["v3"]["keys"] == keys
        _, restore = run_measured(*snapshot, "restore", cluster.folder / "backup.snap", "--data-dir", cluster.folder / "restored")
        member.kill()
        member.start()
        cluster.wait_until_serving()
        restart, new = read_peak(member), Member(cluster, "new")
        new.start()
        wait_for(new.is_voter, "the new member votes")
        ratios = (f"{peak / running:.2f}" for peak in (restart, restore, read_peak(new)))
        return [f"{running / 1e6:.0f}", f"{save / 1e6:.0f}", *ratios]


def report_data(args):
    head = [f"{DATA_BYTES / 1e6:.0f} MB", "running member, MB", "`snapshot save`, MB", "restart, ×", "restore, ×", "new member, ×"]
    return table(head, [[f"{keys:,} keys", *measure_data(args, keys)] for keys in DATA_KEYS])


def main():
    parser = prepare_parser(__doc__)
    parser.add_argument("--rounds", type=int, default=3, help="members of each side for the watches")
    args = parse(parser)
    tables = [report_watches(args, Results(f"{args.dir}/scale.json", {})), report_leases(args), report_data(args)]
    report = "\n\n".join([*tables, describe_run(args)])
    print(report)


if __name__ == "__main__":
    main()
