#!/usr/bin/env -S python3 -B
"""Measures idle hosts, and the delay and the idle memory of a v3 hook, beside the previous release.

Needs root, and a host that is otherwise idle. It takes about two and a half minutes, and fails if all hosts of this release are worse in a
figure than all hosts of the previous one.
"""

import argparse
import base64
import contextlib
import json
import shutil
import statistics
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from subprocess import Popen

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from delays import Side
from fixture.fleet import Fleet, Host, request
from fixture.hooks import HookHost
from fixture.processes import Processes, list_tree, wait_for
from options import describe_run, parse, prepare_parser
from previous import compare
from rollouts.meter import read_memory
from tables import table

# The hooks of an idle host, and its announcers, which each check a URL every 3.3 s.
SERVICES = 8
# The pause after each write, in seconds, in which its host finishes the change.
WRITE_PAUSE = 0.05

Figures = dict[str, list[float]]


class Healthy(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


class IdleHost:
    """A sole member, and a worker with hooks and announcers."""

    def __init__(self, stack: contextlib.ExitStack, parent: Path, programs: Path, health_port: int) -> None:
        folder = stack.enter_context(tempfile.TemporaryDirectory(dir=parent))
        self.processes = stack.enter_context(Processes(Path(folder).resolve()))
        self.fleet = Fleet(programs, self.processes, 1, logging=())
        self.member = self.fleet.start_member(self.fleet.members[0]).wait_until_served()

        self.worker = self.start_worker("w")
        hooks = self.start_hooks()
        announcers = [self.start_announcer(number, health_port) for number in range(SERVICES)]
        self.roles = {"worker": [self.worker.process, hooks, *announcers], "member": [self.member.process]}

    def start_worker(self, name: str) -> Host:
        return self.fleet.start_worker(name, self.fleet.make_token()).wait_until_served()

    def start_hooks(self) -> Popen[bytes]:
        host = HookHost(self.fleet.programs, self.processes, "w", f"unix://{self.worker.socket}")
        files = [host.folder / f"app{number}.conf" for number in range(SERVICES)]
        for file in files:
            key = f"/config/{file.stem}"
            self.member.ctl("set", f"{key}/value", "0")
            templates = [{"dest": str(file), "inline": f"{{{{ get('{key}/value') }}}}"}]
            host.configure(key=key, templates=templates, command="true", rollout={"at-once": 1})
            host.hook_file.rename(host.hook_file.with_stem(file.stem))

        host.start()
        wait_for(lambda: all(file.exists() for file in files), "the hooks have rendered their files")
        return host.process

    def start_announcer(self, number: int, port: int) -> Popen[bytes]:
        name = f"announcer{number}"
        # With this variable, which a site sets too, the announcer makes the check without starting a process.
        probe = json.dumps({"port": port, "path": "/"})
        check = f"etcdctl site probe --port {port} --path /"

        etcdctl = ["env", f"ETCD_ANNOUNCE_PROBE={probe}", self.fleet.programs / "etcdctl", "--no-sync", "-C", f"unix://{self.worker.socket}"]
        process = self.processes.start(name, *etcdctl, "announce", "--ttl", "10", "--check", check, f"/services/app{number}/w", "up")
        wait_for(lambda: "announcing /services" in self.processes.read_log(name), f"{name} announces")
        return process

    def start_v3_hook(self) -> None:
        """Start an event hook on a worker of its own, so that it adds nothing to the first worker."""
        host = HookHost(self.fleet.programs, self.processes, "v", f"unix://{self.start_worker('v').socket}", "v3")
        self.v3_side = Side(host.folder, self.put_v3)
        unset = {"templates": None, "wait": None, "on_failure": None}
        self.v3_hook = host.configure(key="/config/event", command=self.v3_side.command, **unset).start().process
        self.v3_side.await_watch()

    def put_v3(self, value: str) -> None:
        body = {name: base64.b64encode(text.encode()).decode() for name, text in [("key", "/config/event"), ("value", value)]}
        status, text = request(self.member.as_root(), "POST", "/v3/kv/put", body)
        assert status == 200, text


def read_cpu_ms(processes: list[Popen[bytes]]) -> float:
    """Return the CPU time of running processes, and of the children that they have waited for."""
    total = 0.0
    for process in processes:
        assert process.poll() is None, f"{process.args} has ended"
        # This is the clock of clock_getcpuclockid(3). The children's time is in ticks of 10 ms.
        total += 1000 * time.clock_gettime((~process.pid << 3) | 2)
        total += 10 * sum(map(int, Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()[13:15]))
    return total


def read_memory_mb(processes: list[Popen[bytes]]) -> float:
    """Return the resident memory of processes and their descendants. A page that several of them map counts once."""
    folders = [Path(f"/proc/{pid}") for process in processes for pid in list_tree(process.pid)]
    return sum(read_memory({"all": folders}).values()) / 1e6


def copy_programs(stack: contextlib.ExitStack, programs: Path) -> Path:
    """Copy the programs into memory. A disk's cache may have large folios, of which the kernel maps more pages at each fault."""
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm")))
    for name in "etcd", "etcdctl":
        shutil.copy(programs / name, folder)
    return folder


def measure_idle(hosts: list[IdleHost], duration: float) -> Iterator[tuple[str, list[float]]]:
    roles = list(hosts[0].roles)
    before = {role: [read_cpu_ms(host.roles[role]) for host in hosts] for role in roles}
    time.sleep(duration)
    after = {role: [read_cpu_ms(host.roles[role]) for host in hosts] for role in roles}

    for role in roles:
        used = zip(before[role], after[role], strict=True)
        yield f"idle {role}: CPU time, ms/min", [(end - start) * 60 / duration for start, end in used]
        yield f"idle {role}: memory, MB", [read_memory_mb(host.roles[role]) for host in hosts]


def measure_v3(hosts: list[IdleHost], settle: float, writes: int) -> Iterator[tuple[str, list[float]]]:
    for host in hosts:
        host.start_v3_hook()
    time.sleep(settle)
    yield "idle v3 hook: memory, MB", [read_memory_mb([host.v3_hook]) for host in hosts]

    # Reverse the order in every other round, because the speed of a machine varies.
    for number in range(writes):
        for host in hosts[:: -1 if number % 2 else 1]:
            host.v3_side.measure(str(number))
            time.sleep(WRITE_PAUSE)
    yield "v3 hook: from the write to the command, ms", [statistics.median(host.v3_side.to_command_ms) for host in hosts]


def measure(stack: contextlib.ExitStack, args: argparse.Namespace) -> Figures:
    """Return each figure for all hosts, in which the previous release and this one alternate."""
    server = stack.enter_context(HTTPServer(("127.0.0.1", 0), Healthy))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    stack.callback(server.shutdown)

    releases = [copy_programs(stack, programs) for programs in (args.baseline, args.programs)]
    hosts = [IdleHost(stack, args.dir, programs, server.server_port) for programs in releases * args.hosts]
    time.sleep(args.settle)
    return dict(measure_idle(hosts, args.duration)) | dict(measure_v3(hosts, args.settle / 3, args.writes))


def main() -> None:
    parser = prepare_parser(__doc__)
    add = parser.add_argument
    add("--baseline", type=Path, required=True, help="folder with the programs of the previous release")
    add("--hosts", type=int, default=4, help="hosts of each release, whose figures give the spread")
    add("--settle", type=float, default=30, help="seconds between the start and the measurement")
    add("--duration", type=float, default=60, help="seconds for which the idle hosts are measured")
    add("--writes", type=int, default=30, help="writes for each v3 hook")
    args = parse(parser)

    with contextlib.ExitStack() as stack:
        figures = {label: (values[::2], values[1::2]) for label, values in measure(stack, args).items()}

    rows = [compare(label, previous, current)[0] for label, (previous, current) in figures.items()]
    print(table(["measurement", "previous release", "this release", "ratio"], rows), describe_run(args), sep="\n\n")
    if missed := [label for label, (previous, current) in figures.items() if min(current) > max(previous)]:
        sys.exit(f"targets missed: {'; '.join(missed)}")


if __name__ == "__main__":
    main()
