#!/usr/bin/env -S python3 -B
"""Counts the log entries of 10,000 renewed leases, and the leases and leaders that stalled disks cost, beside etcd 3.7.

Needs root, for a file system that it freezes, and a host that is otherwise idle.
"""

import argparse
import asyncio
import contextlib
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from options import ROOT, describe_run, parse, prepare_etcd37_parser
from results import Results
from scale import LEASES, TTL, count_expired, keep_alive
from side import list_leader_first, prepare_cluster
from tables import SIDES, median_with_spread, table
from upstream_loads import take_turns
from usage import run

sys.path.insert(0, str(ROOT / "tests"))
from fixture.gateway import encode
from fixture.members import Cluster, Member

STALL_SECONDS, STEADY_SECONDS = 5, 8


@contextlib.contextmanager
def mount_disk(parent: Path) -> Iterator[Path]:
    """Yield the folder of a new file system."""
    with tempfile.TemporaryDirectory(dir=parent) as folder:
        image, disk = Path(folder, "image"), Path(folder, "disk").absolute()
        disk.mkdir()
        run(["mkfs.ext4", "-q", image, "2G"])
        run(["mount", "-o", "loop", image, disk])
        try:
            yield disk
        finally:
            run(["umount", "--lazy", disk])


async def read_status(member: Member, field: str) -> int:
    status = await asyncio.to_thread(member.gateway.call, "maintenance/status")
    return int(status[field])


async def stall(leader: Member, disk: Path) -> None:
    """Freeze the disk of all members, and send a write that has to wait for it."""
    await asyncio.to_thread(run, ["fsfreeze", "--freeze", disk])
    try:
        write = asyncio.to_thread(leader.gateway.try_call, "kv/put", {"key": encode("key")}, STALL_SECONDS)
        await asyncio.gather(write, asyncio.sleep(STALL_SECONDS))
    finally:
        run(["fsfreeze", "--unfreeze", disk])


async def observe(cluster: Cluster, disk: Path) -> dict[str, float]:
    leader, follower, _ = list_leader_first(cluster)
    leases = range(1, LEASES + 1)
    async with keep_alive(follower, leases):
        await asyncio.sleep(TTL)
        index = await read_status(leader, "raftIndex")
        await asyncio.sleep(STEADY_SECONDS)
        entries = await read_status(leader, "raftIndex") - index
        lost_before = await count_expired(follower, leases)

        term = await read_status(leader, "raftTerm")
        await stall(leader, disk)
        await asyncio.sleep(2 * TTL)
        return {
            f"log entries in {STEADY_SECONDS} s of renewals": entries,
            "leases lost before the stall": lost_before,
            f"leases lost by a stall of {STALL_SECONDS} s": await count_expired(follower, leases) - lost_before,
            "elections during that stall": await read_status(leader, "raftTerm") - term,
        }


def measure_side(args: argparse.Namespace, side: str) -> dict[str, float]:
    program = args.etcd37 if side == "etcd" else args.programs / "etcd"
    with mount_disk(args.dir) as disk, prepare_cluster(side, program, args.dir) as cluster:
        # Keep the members' output off that disk, because a blocked log line would stop them for another reason.
        for member in cluster.members:
            member.directory = disk / member.name
        with cluster:
            return asyncio.run(observe(cluster, disk))


def measure(args: argparse.Namespace) -> str:
    """Return the table of both sides."""
    title = f"{LEASES:,} leases with a TTL of {TTL} s"
    results = Results(f"{args.dir}/stalled-disks.json", {})
    take_turns(args, results, title, lambda side: measure_side(args, side))

    counts = results.works.get(title, {})
    rows = [[name, *(median_with_spread(values[side]) for side in SIDES)] for name, values in counts.items()]
    return table([title, *SIDES], rows)


def main() -> None:
    args = parse(prepare_etcd37_parser(__doc__))
    print(f"{measure(args)}\n\n{describe_run(args)}")


if __name__ == "__main__":
    main()
