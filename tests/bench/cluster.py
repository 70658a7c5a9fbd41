"""Clusters of oxetcd and of etcd 3.4, for the benchmarks."""
import glob
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request

sys.path.append(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
from fixture.ports import free_ports

START_TIMEOUT = 30
# The kinds that are builds of oxetcd.
OURS = ("oxetcd", "baseline")


class StartError(Exception):
    """A member did not start; another program may have taken its port."""


class Cluster:
    """A cluster of one kind, which is stopped at the end of the `with` block."""

    ports_per_member = 2

    def __init__(self, kind, path, count, base, options=()):
        self.kind, self.path, self.count, self.base, self.options = kind, path, count, base, options

    def __enter__(self):
        for attempt in range(3):
            try:
                return self.enter()
            except StartError as error:
                failure = error
        raise failure

    def enter(self):
        self.members, self.ports = [], free_ports(self.ports_per_member * self.count)
        self.dir = tempfile.mkdtemp(prefix="compare-", dir=self.base)
        try:
            for number in range(self.count):
                self.members.append(self.start(number))
                if self.kind in OURS:     # the others join the first one
                    self.wait(number)
            for number in range(self.count):
                self.wait(number)
            self.wait_leader()
            for number in range(self.count if self.kind in OURS else 0):
                self.until(number, lambda: self.votes(number))
        except BaseException:
            self.__exit__()
            raise
        self.ready_at = time.monotonic()
        return self

    def __exit__(self, *_):
        for member in self.members:
            if member.poll() is None:
                member.send_signal(signal.SIGKILL)
            member.wait()
        shutil.rmtree(self.dir, ignore_errors=True)

    def address(self, number, peer=False):
        return "127.0.0.1:%d" % self.ports[2 * number + peer]

    def leader_first(self):
        """The numbers of all members, beginning with the leader."""
        return sorted(range(self.count), key=lambda number: not self.leads(number))

    def urls(self):
        """The client URLs, beginning with the leader's: a single client uses the first."""
        return ["http://" + self.address(number) for number in self.leader_first()]

    def start(self, number):
        name, dir_ = "m%d" % number, os.path.join(self.dir, "m%d" % number)
        client, peer = self.address(number), self.address(number, True)
        if self.kind in OURS:
            args = ["-name", name, "-data-dir", dir_, "-addr", client, "-peer-addr", peer]
            if number:
                args += ["-peers", ",".join(self.address(other, True) for other in range(number))]
        else:
            all_ = ",".join("m%d=http://%s" % (other, self.address(other, True)) for other in range(self.count))
            args = ["--enable-v2", "--name", name, "--data-dir", dir_, "--initial-cluster", all_,
                    "--listen-client-urls", "http://" + client, "--advertise-client-urls", "http://" + client,
                    "--listen-peer-urls", "http://" + peer, "--initial-advertise-peer-urls", "http://" + peer]
        return self.spawn(number, args)

    def spawn(self, number, args):
        command = [self.path, *args, *self.options]
        with open(os.path.join(self.dir, "m%d.log" % number), "wb") as log:
            return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def wait(self, number):
        self.until(number, lambda: fetch("http://%s/version" % self.address(number)))

    def wait_leader(self):
        """Wait until a write succeeds on every member."""
        for number in range(self.count):
            url = "http://%s/v2/keys/compare-ready" % self.address(number)
            self.until(number, lambda: fetch(url, "PUT", b"value=1"))

    def leads(self, number):
        """Whether this member says that it leads."""
        with urllib.request.urlopen("http://%s/v2/stats/self" % self.address(number), timeout=5) as answer:
            return json.load(answer)["state"] in ("leader", "StateLeader")

    def list_snapshots(self):
        return set(glob.glob("**/*.snap", root_dir=self.dir, recursive=True))

    def votes(self, number):
        """Whether this member of oxetcd has a vote; it joins without one."""
        with urllib.request.urlopen("http://%s/health" % self.address(number), timeout=5) as answer:
            return json.load(answer)["votes"]

    def until(self, number, attempt, pause=0.05):
        end = time.monotonic() + START_TIMEOUT
        while not attempt():
            if self.members[number].poll() is not None or time.monotonic() > end:
                with open(os.path.join(self.dir, "m%d.log" % number), errors="replace") as log:
                    raise StartError("%s did not start; it said:\n%s" % (self.path, log.read()[-2000:]))
            time.sleep(pause)


class BareServer:
    """The example `bare-server`, as if it were a cluster."""

    kind = "bare server"

    def __init__(self, path):
        self.port = free_ports(1)[0]
        self.members = [subprocess.Popen([path, "127.0.0.1:%d" % self.port])]

    def __enter__(self):
        while not fetch(self.urls()[0]):
            if self.members[0].poll() is not None:
                raise StartError("the bare server does not start")
            time.sleep(0.05)
        return self

    def __exit__(self, *_):
        self.members[0].kill()
        self.members[0].wait()

    def urls(self):
        return ["http://127.0.0.1:%d" % self.port]


def fetch(url, method="GET", body=None, timeout=2):
    request = urllib.request.Request(url, body, method=method)
    try:
        with urllib.request.urlopen(request, timeout=timeout) as answer:
            return answer.status in (200, 201)
    except OSError:
        return False
