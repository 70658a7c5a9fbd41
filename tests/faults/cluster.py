"""Members as real processes, and the damage that is done to them."""
import contextlib
import ctypes
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path
from types import SimpleNamespace

sys.path.append(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
from fixture import processes
from fixture.gateway import NoAnswer
from fixture.member_process import MemberProcess, read_store_hashes
from fixture.ports import free_ports
from fixture.worker import Worker

TIMEOUT = 30


def wait_for(condition, what, timeout=TIMEOUT):
    return processes.wait_for(condition, what, timeout)


def end_with_parent():
    ctypes.CDLL(None).prctl(1, signal.SIGKILL)


class Member(MemberProcess):
    """One member: its addresses, its data directory and its process."""

    def __init__(self, cluster, number, ports):
        super().__init__(f"m{number}", *ports)
        self.cluster, self.programs = cluster, cluster.programs
        self.directory = f"{cluster.folder}/{self.name}"
        self.log = f"{self.directory}.log"
        self.client_url = f"http://127.0.0.1:{self.client_port}"
        self.peers = []

    def start(self, before=()):
        """Start the process; nothing else than the options of the first start is ever given. `before` goes in front of the
        command line."""
        arguments = [
            *before,
            f"{self.programs}/etcd", "-name", self.name, "-data-dir", self.directory,
            "-addr", f"127.0.0.1:{self.client_port}", "-peer-addr", f"127.0.0.1:{self.peer_port}",
            *self.cluster.options,
        ]
        if self.peers:
            arguments += ["-peers", ",".join(f"127.0.0.1:{peer.peer_port}" for peer in self.peers)]
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                arguments, stdin=subprocess.DEVNULL, stdout=log, stderr=log, preexec_fn=end_with_parent)

    def is_voter(self):
        """Whether it votes, and takes a write itself."""
        try:
            _, health = self.request("GET", "/health", timeout=1)
            if not health.get("votes"):
                return False
            return self.request("PUT", "/v2/keys/probe", {"value": self.name}, timeout=2)[0] in (200, 201)
        except (NoAnswer, AttributeError):
            return False

    def is_leader(self):
        try:
            return self.request("GET", "/v2/stats/self", timeout=1)[1].get("state") in ("leader", "StateLeader")
        except NoAnswer:
            return False

    def come_back(self):
        """Wait until it votes. If the process ends, it is started again, as the service manager does."""
        def votes():
            if not self.is_running():
                self.start()
            return self.is_voter()
        wait_for(votes, f"{self.name} comes back")

    def lose_directory(self):
        """Start again without data, when the process has ended."""
        os.rename(self.directory, f"{self.directory}.lost-{time.monotonic_ns()}")

    def files(self):
        """All files of its data directory that have content, without the data that it has set aside."""
        found = []
        for folder, folders, names in os.walk(self.directory):
            folders[:] = [name for name in folders if not name.startswith("aside-")]
            found += [os.path.join(folder, name) for name in names]
        return sorted(path for path in found if used_size(path))


class Cluster:
    """Members on loopback, with their data below one folder."""

    def __init__(self, programs, folder, size, options=()):
        self.programs, self.folder, self.options = programs, folder, list(options)
        ports = free_ports(2 * size)
        self.members = [Member(self, number, ports[2 * number:][:2]) for number in range(size)]

    def __enter__(self):
        for member in self.members:
            member.peers = self.members[:1] if member is not self.members[0] else []
            member.start()
            wait_for(member.is_voter, f"{member.name} becomes a voter")
        for member in self.members:
            member.peers = [peer for peer in self.members if peer is not member]
        return self

    def __exit__(self, *_):
        for member in self.members:
            member.kill()

    @contextlib.contextmanager
    def run_worker(self):
        """Yield a worker that begins at the leader, which most faults hit first."""
        folder = Path(self.folder)
        program = Path(self.programs, "etcd").absolute()
        with processes.Processes(folder) as started:
            cluster = SimpleNamespace(members=self.members, program=program, folder=folder, processes=started)
            yield Worker(cluster, self.leader())

    def leader(self):
        return wait_for(
            lambda: next((m for m in self.members if m.is_running() and m.is_leader()), None), "there is a leader")

    def wait_until_healthy(self, timeout=TIMEOUT):
        """Wait until each member votes and takes writes."""
        end = time.monotonic() + timeout
        for member in self.members:
            left = max(0, end - time.monotonic())
            wait_for(member.is_voter, f"{member.name} is healthy again", left)

    def store_hashes(self):
        """Index and hash of the store of each member, once all have the same index."""
        return read_store_hashes(self.members)


def flip_bit(path, offset, bit):
    """Flip one bit of a file."""
    with open(path, "r+b") as file:
        file.seek(offset)
        byte = file.read(1)[0]
        file.seek(offset)
        file.write(bytes([byte ^ (1 << bit)]))


def used_size(path):
    """The length of a file without the zeros at its end, which a segment of the log has for later records."""
    with open(path, "rb") as file:
        return len(file.read().rstrip(b"\0"))


def copy_directory(source, target):
    shutil.rmtree(target, ignore_errors=True)
    shutil.copytree(source, target)
