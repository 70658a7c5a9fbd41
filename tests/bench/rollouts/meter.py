"""The kernel's counters of one booted host. They include exited processes, and nothing outside the host."""

import contextlib
import time
from collections import Counter
from pathlib import Path

from fixture.processes import run

from .hosts import Host, call, read_cpu_seconds

# The measured services run in this slice, which is not counted.
SERVICE_SLICE = "apps.slice"
ANNOUNCERS = r"system.slice/system-etcd\x2dannounce.slice"
AGENT_GROUPS = {
    "etcd": "system.slice/etcd.service",
    "etcd-hooks": "system.slice/etcd-hooks.service",
    "announcers": ANNOUNCERS,
    "consul": "system.slice/consul.service",
}
SYSTEM_GROUPS = {
    "systemd": "init.scope",
    "dbus": "system.slice/dbus.service",
    "journald": "system.slice/systemd-journald.service",
}


class Usage:
    """The resources that a host has used. All but the memory are rates per minute."""

    def __init__(self, before: "Sample", after: "Sample") -> None:
        minutes = (after.time - before.time) / 60
        self.unit_seconds = {unit: (seconds - before.cpu[unit]) / minutes for unit, seconds in after.cpu.items()}
        self.cpu_seconds = sum(self.unit_seconds.values())
        self.traffic_kb = (after.traffic - before.traffic) / 1000 / minutes
        self.memory_mb = after.memory / 1e6

        # Reading the counter takes one process ID.
        self.started_tasks = (after.last_pid - before.last_pid - 1) / minutes
        self.forking_announcers = len(after.child_faults.items() - before.child_faults.items())


class Sample:
    def __init__(self, host: Host) -> None:
        group = host.find_group()
        assert group, "the cost of an idle host can be measured only with cgroup v2"
        self.root = group / "payload"
        init = call("host_init", host.name).strip()

        self.time = time.monotonic()
        self.cpu = self.read_cpu()
        self.traffic = read_traffic(init)
        self.memory = self.read_memory()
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

    def read_memory(self) -> int:
        """Return the agents' resident bytes, with each program counted once. PSS would divide it among the hosts."""
        private_kib = 0
        programs_kib: Counter[Path] = Counter()
        for group in AGENT_GROUPS.values():
            for process in self.list_processes(group):
                # A child may exit at any moment.
                with contextlib.suppress(OSError, KeyError):
                    lines = [line.split() for line in (process / "status").read_text().splitlines()]
                    sizes = {words[0]: int(words[1]) for words in lines if words[0].startswith("Rss")}
                    program = (process / "exe").readlink()
                    private_kib += sizes["RssAnon:"]
                    programs_kib[program] = max(programs_kib[program], sizes["RssFile:"] + sizes["RssShmem:"])
        return (private_kib + programs_kib.total()) * 1024


def read_traffic(pid: str) -> int:
    """Return the bytes of the Ethernet frames that a process's host has received and sent."""
    counters = Path("/proc", pid, "net/dev").read_text().partition("eth0:")[2].split()
    return int(counters[0]) + int(counters[8])


def read_child_faults(process: Path) -> int:
    """Return `cminflt` of proc(5), which grows with every child that the process has waited for."""
    with contextlib.suppress(OSError):
        return int((process / "stat").read_text().rpartition(")")[2].split()[8])
    return 0
