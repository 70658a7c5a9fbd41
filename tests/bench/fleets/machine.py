"""A machine made of a network namespace, and the kernel's counters of what it uses."""

import ipaddress
import os
import subprocess
import time
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from fixture.processes import Processes, run

ADDRESSES = ipaddress.ip_network("10.0.0.0/16").hosts()
ROUTER = str(next(ADDRESSES))
# The router has all these addresses, so that each simulated host can use its own.
SIMULATED_NETWORK = ipaddress.ip_network("10.1.0.0/16")

# Router solicitations would count as traffic.
HOLD_NAMESPACE = "sysctl -qe net.ipv6.conf.default.disable_ipv6=1; echo ready; exec sleep infinity"


def become_router() -> None:
    """Make the current network namespace, which must be a private one, route between the machines."""
    run("sysctl", "-qe", "net.ipv4.ip_forward=1", "net.ipv6.conf.default.disable_ipv6=1")
    run("ip", "address", "add", f"{ROUTER}/32", "dev", "lo")
    run("ip", "route", "add", "local", str(SIMULATED_NETWORK), "dev", "lo")


class Machine:
    """A folder, an address and the processes that use them. Its only link leads to the router."""

    def __init__(self, processes: Processes, name: str) -> None:
        self.processes = processes
        self.name = name
        self.address = str(next(ADDRESSES))
        self.started: list[subprocess.Popen[bytes]] = []
        self.folder: Path = processes.folder / name
        self.folder.mkdir(0o755)

        holder = processes.start(name, "unshare", "--net", "sh", "-ec", HOLD_NAMESPACE, stdout=subprocess.PIPE)
        with holder.stdout:
            assert holder.stdout.readline() == b"ready\n", processes.read_log(name)
        self.counters = Path(f"/proc/{holder.pid}/net")

        self.enter = ["nsenter", f"--target={holder.pid}", "--net"]
        self.connect_to_router(holder.pid)

    def connect_to_router(self, pid: int) -> None:
        outside = [
            f"link add to{pid} up type veth peer name eth0 netns {pid}",
            f"route add {self.address} dev to{pid} src {ROUTER}",
        ]
        run("ip", "-batch", "-", stdin="\n".join(outside))

        inside = [
            "link set lo up",
            "link set eth0 up",
            f"address add {self.address} peer {ROUTER} dev eth0",
            f"route add default via {ROUTER}",
        ]
        run(*self.enter, "ip", "-batch", "-", stdin="\n".join(inside))

    def start(self, *command: str | Path) -> subprocess.Popen[bytes]:
        environment = {"PATH": os.environ["PATH"]}
        process = self.processes.start(self.name, *self.enter, *command, cwd=self.folder, env=environment)
        self.started.append(process)
        return process

    def list_pids(self) -> list[int]:
        """Return the ids of the processes. Fail if one has ended, because the machine would then look cheap."""
        for process in self.started:
            assert process.poll() is None, f"{process.args!r} has ended; see {self.folder}.log"
        return [process.pid for process in self.started]

    def read_cpu_seconds(self) -> float:
        """Return the CPU time of the processes and of their finished children, such as health checks."""
        total = 0.0
        for pid in self.list_pids():
            # This is the clock that clock_getcpuclockid(3) returns.
            total += time.clock_gettime((~pid << 3) | 2)

            fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
            children_ticks = int(fields[13]) + int(fields[14])
            total += children_ticks / os.sysconf("SC_CLK_TCK")
        return total

    def read_memory_mb(self) -> float:
        """Return the proportional set size of the processes."""
        rollups = [Path(f"/proc/{pid}/smaps_rollup").read_text().split() for pid in self.list_pids()]
        return sum(int(words[words.index("Pss:") + 1]) for words in rollups) * 1024 / 1e6

    def read_traffic_kb(self) -> float:
        """Return the size of the Ethernet frames in both directions."""
        fields = (self.counters / "dev").read_text().partition("eth0:")[2].split()
        return (int(fields[0]) + int(fields[8])) / 1e3

    def count_connections(self) -> int:
        """Count the established TCP connections to other machines."""
        return len(run(*self.enter, "ss", "-Htn", "state", "established", "dst", "10.0.0.0/8").splitlines())

    def count_connection_attempts(self) -> int:
        lines = (self.counters / "snmp").read_text().splitlines()
        names, values = (line.split() for line in lines if line.startswith("Tcp:"))
        return int(values[names.index("ActiveOpens")])


@dataclass(frozen=True)
class Usage:
    cpu_seconds: float
    traffic_kb: float


class Meter:
    """Measures what some machines use together from now on."""

    def __init__(self, machines: Iterable[Machine]) -> None:
        self.machines = list(machines)
        self.start_time = time.monotonic()
        self.start = self.read_counters()

    def read_counters(self) -> Usage:
        return Usage(
            sum(machine.read_cpu_seconds() for machine in self.machines),
            sum(machine.read_traffic_kb() for machine in self.machines),
        )

    def read_per(self, count: float) -> Usage:
        now = self.read_counters()
        return Usage(
            (now.cpu_seconds - self.start.cpu_seconds) / count,
            (now.traffic_kb - self.start.traffic_kb) / count,
        )

    def read_per_minute(self) -> Usage:
        return self.read_per((time.monotonic() - self.start_time) / 60)
