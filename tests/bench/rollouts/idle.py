"""The cost of idle hosts with eight HTTP checks, in a site and under Consul at the same time."""

import base64
import contextlib
import json
import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from fixture.processes import wait_for

from .cases import CONSUL, OURS, Row
from .hosts import Host, map_hosts
from .meter import SERVICE_SLICE, Sample, Usage
from .oxetcd import Oxetcd

PORTS = {f"app{number}": 8000 + number for number in range(8)}
# The default of a site.
CHECK_SECONDS = 10 / 3
SOLE_MEMBER = "sole member"

# The server starts no thread, and appends one byte to a file for each request.
SERVER = """import socket, sys
listener = socket.create_server(("", int(sys.argv[1])))
requests = open(f"/srv/{sys.argv[1]}.requests", "ab", buffering=0)
while True:
    with listener.accept()[0] as client:
        if client.recv(4096):
            client.sendall(b"HTTP/1.0 200 OK\\r\\nContent-Length: 0\\r\\n\\r\\n")
            requests.write(b".")
"""


def to_files(name: str) -> dict[str, str]:
    unit = (
        f"[Service]\nExecStart=/usr/bin/python3 -IS /srv/{name}.py {PORTS[name]}\nSlice={SERVICE_SLICE}\n"
        "Restart=on-failure\n[Install]\nWantedBy=multi-user.target\n"
    )
    return {f"/srv/{name}.py": SERVER, f"/etc/systemd/system/{name}.service": unit}


def copy_programs(host: Host) -> None:
    """Make the overlay copy our programs to the host's disk in memory, which also has Consul's.

    Some file systems cache a file in large folios, of which the kernel maps more pages at each fault.
    """
    for name in "etcd", "etcdctl":
        with contextlib.suppress(FileNotFoundError):
            os.utime(host.disk / "usr/bin" / name)


def count_checks(host: Host) -> int:
    return sum(len(host.read(f"/srv/{port}.requests") or "") for port in PORTS.values())


class IdleSite:
    """A site whose members and workers each run all services."""

    def __init__(self, tool: Oxetcd, workers: int) -> None:
        self.tool = tool
        tool.prefer_members()
        self.members = tool.members
        self.hosts = tool.members + (tool.add_hosts(workers) if workers else [])

        # These settings only shorten the first apply.
        quick = {"healthy-for": 0, "at-once": "100%"}
        for name, port in PORTS.items():
            tool.write_service(name, to_files(name), restart=name, port=port, health="/", **quick)
        tool.place(self.hosts, list(PORTS), tool.version)
        tool.ctl("apply", ".")

    def find_leader(self) -> Host:
        return self.hosts[self.tool.read_metric("etcd_server_is_leader").index(1)]

    def count_healthy(self) -> int:
        instances = json.loads(self.tool.fetch(self.find_leader(), "/v2/rollouts"))["instances"]
        return sum(instance["health"] == "healthy" for instance in instances)


class IdleConsul:
    """Servers and clients that each run all services. They have mutual TLS and encrypted gossip, but no ACLs."""

    def __init__(self, servers: list[Host], clients: list[Host], program: Path, folder: Path) -> None:
        self.members = servers
        self.hosts = servers + clients
        self.program = program
        self.folder = folder
        self.gossip_key = base64.b64encode(os.urandom(32)).decode()

        for arguments in "ca create", "cert create -server", "cert create -client":
            subprocess.run([program, "tls", *arguments.split()], cwd=folder, capture_output=True, check=True)
        map_hosts(self.start, self.hosts)

    def start(self, host: Host) -> None:
        servers = self.members
        kind = "server" if host in servers else "client"
        services = [
            {"name": name, "check": {"http": f"http://{host.address}:{port}/", "interval": f"{CHECK_SECONDS:.3f}s"}}
            for name, port in PORTS.items()
        ]
        settings = {
            "server": host in servers,
            "bootstrap_expect": len(servers) if host in servers else 0,
            "data_dir": "/var/lib/consul",
            "bind_addr": host.address,
            "retry_join": [server.address for server in servers],
            "retry_interval": "1s",
            "disable_update_check": True,
            "encrypt": self.gossip_key,
            "ca_file": "/etc/consul/consul-agent-ca.pem",
            "cert_file": f"/etc/consul/dc1-{kind}-consul-0.pem",
            "key_file": f"/etc/consul/dc1-{kind}-consul-0-key.pem",
            "verify_incoming_rpc": True,
            "verify_outgoing": True,
            "verify_server_hostname": True,
            "services": services,
        }

        files = {f"/etc/consul/{file.name}": file.read_text() for file in self.folder.glob("*consul*.pem")}
        files["/etc/consul/agent.json"] = json.dumps(settings)
        files["/etc/systemd/system/consul.service"] = "[Service]\nExecStart=consul agent -config-dir /etc/consul\n"
        for name in PORTS:
            files |= to_files(name)
        for path, text in files.items():
            host.write(path, text)

        shutil.copy(self.program, host.disk / "usr/bin/consul")
        host.run(f"systemctl start consul {' '.join(PORTS)}")

    def fetch(self, path: str) -> str:
        return self.hosts[0].run(f"curl --silent --fail http://127.0.0.1:8500{path}")

    def find_leader(self) -> Host:
        address = json.loads(self.fetch("/v1/status/leader")).partition(":")[0]
        return next(host for host in self.hosts if host.address == address)

    def count_healthy(self) -> int:
        return sum(check["ServiceName"] in PORTS for check in json.loads(self.fetch("/v1/health/state/passing?stale")))


Side = IdleSite | IdleConsul


def is_healthy(side: Side) -> bool:
    return side.count_healthy() == len(side.hosts) * len(PORTS)


def find_roles(side: Side) -> dict[str, Host]:
    leader = side.find_leader()
    if len(side.hosts) == 1:
        return {SOLE_MEMBER: leader}
    follower = next(member for member in side.members if member is not leader)
    return {"worker": side.hosts[-1], "member": follower, "leader": leader}


def measure_idle(sides: list[tuple[str, Side]], settle: float, duration: float) -> dict[tuple[str, str], Usage]:
    """Return the usage for each tool and role."""
    wait_for(lambda: all(is_healthy(side) for _, side in sides), "all instances are healthy", interval=1)
    time.sleep(settle)

    hosts = {(name, role): host for name, side in sides for role, host in find_roles(side).items()}
    checks = {host: count_checks(host) for host in hosts.values()}
    before = {host: Sample(host) for host in hosts.values()}
    time.sleep(duration)
    usages = {key: Usage(before[host], Sample(host)) for key, host in hosts.items()}

    # A tool must not look cheap because it has skipped its work.
    checks_min = len(PORTS) * int(0.9 * duration / CHECK_SECONDS)
    for host, earlier in checks.items():
        assert count_checks(host) - earlier >= checks_min, f"{host.name} has made fewer than {checks_min} checks"
    for name, side in sides:
        assert is_healthy(side), f"{name}: an instance is no longer healthy"
        assert all(hosts[name, role] is host for role, host in find_roles(side).items()), f"{name}: the leader has changed"
    return usages


def to_rows(name: str, role: str, usage: Usage) -> Iterator[Row]:
    def read_consul(row: dict[str, float], _: object) -> float:
        return row[CONSUL]

    yield Row(f"{role}: CPU time, s/min", usage.cpu_seconds, read_consul)
    yield Row(f"{role}: memory, MB", usage.memory_mb, read_consul)
    if role != SOLE_MEMBER:
        yield Row(f"{role}: traffic, kB/min", usage.traffic_kb, read_consul if role == "worker" else None)
    if name == OURS:
        title = f"{role}: announcers that started a process"
        yield Row(title, usage.forking_announcers, lambda *_: 0, is_published=False)


def list_parts(usage: Usage) -> Iterator[tuple[str, float]]:
    """Yield where a host's memory and CPU time go."""
    for part, size in usage.memory_parts_mb.items():
        yield f"memory: {part}, MB", size
    for unit, seconds in usage.unit_seconds.items():
        yield f"CPU time: {unit}, ms/min", 1000 * seconds
    yield "CPU time: share of the kernel, %", 100 * usage.kernel_seconds / usage.cpu_seconds
    yield "wakeups a minute", usage.wakeups
    yield "new processes and threads a minute", usage.started_tasks
