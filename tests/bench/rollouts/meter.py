"""The kernel's counters of one booted host. They include exited processes, and nothing outside the host."""

import contextlib
import os
import re
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import chain
from pathlib import Path

from fixture.processes import run

from .hosts import Host, call, read_cpu_seconds

# The measured services run in this slice, which is not counted.
SERVICE_SLICE = "apps.slice"
ANNOUNCERS = r"system.slice/system-etcd\x2dannounce.slice"
AGENT_GROUPS = {
    "daemon": "system.slice/etcd.service",
    "hook service": "system.slice/etcd-hooks.service",
    "announcers": ANNOUNCERS,
    "Consul": "system.slice/consul.service",
}
SYSTEM_GROUPS = {"systemd": "init.scope"}
PROGRAMS = {"etcd", "etcdctl", "consul"}

PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
# The start, end, offset, name and resident KiB of an entry of /proc/PID/smaps.
MAPPING = re.compile(r"^(\w+)-(\w+) \S+ (\w+) \S+ \d+ *(.*)\n(?s:.*?)^Rss: +(\d+)", re.MULTILINE)
# Bits of an entry of /proc/PID/pagemap.
IS_PRESENT = 1 << 63
IS_FILE_PAGE = 1 << 61


class Usage:
    """The resources that a host has used. All but the memory are rates per minute."""

    def __init__(self, before: "Sample", after: "Sample") -> None:
        minutes = (after.time - before.time) / 60
        self.unit_seconds = {unit: (seconds - before.cpu[unit]) / minutes for unit, seconds in after.cpu.items()}
        self.cpu_seconds = sum(self.unit_seconds.values())
        self.kernel_seconds = (after.kernel_seconds - before.kernel_seconds) / minutes
        self.wakeups = sum(count - before.wakeups.get(thread, 0) for thread, count in after.wakeups.items()) / minutes
        self.traffic_kb = (after.traffic - before.traffic) / 1000 / minutes
        self.memory_parts_mb = {part: size / 1e6 for part, size in after.memory.items()}
        self.memory_mb = sum(self.memory_parts_mb.values())

        # Reading the counter takes one process ID.
        self.started_tasks = (after.last_pid - before.last_pid - 1) / minutes
        self.forking_announcers = len(after.child_faults.items() - before.child_faults.items())


class Sample:
    def __init__(self, host: Host) -> None:
        group = host.find_group()
        assert group, "the cost of an idle host can be measured only with cgroup v2"
        self.root = group / "payload"
        init = call("host_init", host.name).strip()
        agents = {unit: processes for unit, group in AGENT_GROUPS.items() if (processes := self.list_processes(group))}

        self.time = time.monotonic()
        self.cpu = self.read_cpu()
        self.kernel_seconds = read_kernel_seconds(self.root) - read_kernel_seconds(self.root / SERVICE_SLICE)
        self.wakeups = count_wakeups(chain(*agents.values()))
        self.traffic = read_traffic(init)
        self.memory = read_memory(agents)
        self.child_faults = {process: read_child_faults(process) for process in self.list_processes(ANNOUNCERS)}

        # Each PID namespace numbers its own processes and threads.
        self.last_pid = int(run("nsenter", "--target", init, "--pid", "cat", "/proc/loadavg").split()[-1])

    def read_cpu(self) -> dict[str, float]:
        groups = {name: self.root / group for name, group in (AGENT_GROUPS | SYSTEM_GROUPS).items()}
        units = {name: read_cpu_seconds(group) for name, group in groups.items() if group.exists()}
        total = read_cpu_seconds(self.root) - read_cpu_seconds(self.root / SERVICE_SLICE)
        return units | {"other units": total - sum(units.values())}

    def list_processes(self, group: str) -> list[Path]:
        lists = (self.root / group).rglob("cgroup.procs")
        return [Path("/proc", pid) for file in lists for pid in file.read_text().split()]


def read_memory(agents: dict[str, list[Path]]) -> dict[str, int]:
    """Return the resident bytes of each part. A page of a file counts once; PSS would divide it among the hosts."""
    private: Counter[str] = Counter()
    shared: set[tuple[str, int]] = set()
    for unit, processes in agents.items():
        for process in processes:
            # A child may exit at any moment.
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                for file, offset, is_shared in list_resident_pages(process):
                    if is_shared:
                        shared.add((file, offset))
                    else:
                        private[f"{unit}, {'static data' if file else 'heap and stacks'}"] += PAGE_BYTES

    files: Counter[str] = Counter()
    for file, _ in shared:
        name = Path(file).name
        files[f"pages of `{name}`" if name in PROGRAMS else "pages of libraries and other files"] += PAGE_BYTES
    return dict(sorted(private.items()) + sorted(files.items()))


def list_resident_pages(process: Path) -> Iterator[tuple[str, int, bool]]:
    """Yield the mapped file, which may be empty, the offset in it, and whether other processes can share the page."""
    mappings = MAPPING.findall((process / "smaps").read_text())
    with (process / "pagemap").open("rb", buffering=0) as pagemap:
        for start, end, offset, name, resident_kib in mappings:
            if resident_kib == "0":
                continue

            first, last = int(start, 16) // PAGE_BYTES, int(end, 16) // PAGE_BYTES
            entries = memoryview(os.pread(pagemap.fileno(), 8 * (last - first), 8 * first)).cast("Q")
            pages = [(number, entry) for number, entry in enumerate(entries) if entry & IS_PRESENT]

            # The kernel's page of zeros is present too, but it is not resident.
            for number, entry in pages[:int(resident_kib) * 1024 // PAGE_BYTES]:
                yield name if name.startswith("/") else "", int(offset, 16) + number * PAGE_BYTES, bool(entry & IS_FILE_PAGE)


def read_kernel_seconds(group: Path) -> float:
    return int((group / "cpu.stat").read_text().partition("system_usec")[2].split()[0]) / 1e6


def count_wakeups(processes: Iterable[Path]) -> dict[Path, int]:
    """Return how often each thread has gone to sleep."""
    counts = {}
    for process in processes:
        for status in process.glob("task/*/status"):
            with contextlib.suppress(OSError):
                counts[status] = int(status.read_text().partition("\nvoluntary_ctxt_switches:")[2].split()[0])
    return counts


def read_traffic(pid: str) -> int:
    """Return the bytes of the Ethernet frames that a process's host has received and sent."""
    counters = Path("/proc", pid, "net/dev").read_text().partition("eth0:")[2].split()
    return int(counters[0]) + int(counters[8])


def read_child_faults(process: Path) -> int:
    """Return `cminflt` of proc(5), which grows with every child that the process has waited for."""
    with contextlib.suppress(OSError):
        return int((process / "stat").read_text().rpartition(")")[2].split()[8])
    return 0
