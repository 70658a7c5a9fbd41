"""Clusters that serve the v3 API on loopback: of oxetcd, and of upstream's etcd."""

import contextlib
import ssl
import tempfile
from pathlib import Path

from gateway import Gateway, Refused, encode
from network import Network
from processes import TIMEOUT, run

import cluster
from cluster import NoAnswer, free_ports

ROOT = ("root", "root-secret")


def wait_for(condition, what, timeout=TIMEOUT):
    return cluster.wait_for(condition, what, timeout)


class Member(cluster.Member):
    """A member with a listener for v3, and a relay in front of its peer port if the cluster has a network."""

    def __init__(self, owner, number, ports):
        super().__init__(owner, number, ports[:2])
        self.v3_port = ports[2]
        self.peer_address = f"127.0.0.1:{owner.network.add(self) if owner.network else self.peer_port}"
        self.url = f"{'https' if owner.tls else 'http'}://127.0.0.1:{self.v3_port}"

    @property
    def gateway(self):
        return Gateway(self.v3_port, self.cluster.tls, self.cluster.login)

    def start(self):
        self.process = self.cluster.processes.start(self.name, self.programs / "etcd", *self.cluster.to_options(self))

    def read_log(self):
        return self.cluster.processes.read_log(self.name)

    def is_voter(self):
        assert self.is_running(), f"{self.name} has ended with status {self.process.returncode}"
        port = Gateway(self.client_port, self.cluster.tls)
        with contextlib.suppress(NoAnswer, Refused), port.send("GET", "/health", timeout=3) as stream:
            return stream.read().get("votes")
        return False

    def is_serving(self):
        """Return whether it answers a linearizable read."""
        assert self.is_running(), f"{self.name} has ended with status {self.process.returncode}"
        return bool(self.gateway.try_call("kv/range", {"key": encode("probe")}))

    def is_leader(self):
        status = self.gateway.try_call("maintenance/status")
        return bool(status) and status.get("leader") == status["header"]["member_id"]


class Cluster(contextlib.ExitStack):
    """Members of oxetcd. With the long default of `election_ms`, a loaded host causes no election."""

    def __init__(self, programs, processes, size=3, has_tls=False, has_network=False, election_ms=3000, options=()):
        super().__init__()
        self.programs, self.processes, self.election_ms, self.options = programs, processes, election_ms, options
        self.folder = Path(tempfile.mkdtemp(prefix="cluster-", dir=processes.folder))
        self.ca, self.cert, self.key = (self.folder / name for name in ("ca.crt", "member.crt", "member.key"))
        self.tls = self.create_certificates() if has_tls else None
        self.login = None
        self.network = self.enter_context(Network()) if has_network else None
        ports = free_ports(3 * size)
        self.members = [Member(self, number, ports[3 * number :][:3]) for number in range(size)]

    def __enter__(self):
        self.form()
        self.wait_until_serving()
        return self

    def form(self):
        for member in self.members:
            member.start()
            wait_for(member.is_voter, f"{member.name} becomes a voter")

    def create_certificates(self):
        """Create a CA and a certificate for all members, and return the context of a client."""
        request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
        ca_key = self.folder / "ca.key"
        run(*request, "-subj", "/CN=ca", "-keyout", ca_key, "-out", self.ca, "-days", "365",
            "-addext", "keyUsage=keyCertSign")
        run(*request, "-subj", "/CN=member", "-keyout", self.key, "-out", self.cert, "-CA", self.ca, "-CAkey", ca_key,
            "-days", "365", "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE")
        return ssl.create_default_context(cafile=self.ca)

    def to_options(self, member):
        options = [
            "-name", member.name, "-data-dir", member.directory, "-peer-election-timeout", str(self.election_ms),
            "-addr", f"127.0.0.1:{member.client_port}", "-v3-addr", f"127.0.0.1:{member.v3_port}",
            "-peer-addr", member.peer_address, "-peer-bind-addr", f"127.0.0.1:{member.peer_port}", *self.options,
        ]
        if peers := [peer.peer_address for peer in self.members if peer is not member and peer.process]:
            options += ["-peers", ",".join(peers)]
        return options + (["-cert-file", self.cert, "-key-file", self.key] if self.tls else [])

    def start_worker(self):
        """Start a worker with `-proxy on`, and return the URL of its listener for v3."""
        port, v3_port = free_ports(2)
        self.processes.start(
            "worker", self.programs / "etcd", "-name", "worker", "-data-dir", self.folder / "worker", "-proxy", "on",
            "-addr", f"127.0.0.1:{port}", "-v3-addr", f"127.0.0.1:{v3_port}",
            "-peers", ",".join(member.peer_address for member in self.members),
        )
        wait_for(lambda: Gateway(v3_port).try_call("kv/range", {"key": encode("probe")}), "the worker serves")
        return f"http://127.0.0.1:{v3_port}"

    def enable_access_control(self):
        gateway = self.leader().gateway
        gateway.call("auth/user/add", {"name": ROOT[0], "password": ROOT[1]})
        gateway.call("auth/user/grant", {"user": ROOT[0], "role": "root"})
        gateway.call("auth/enable")
        self.login = ROOT
        self.wait_until_serving()

    def wait_until_serving(self):
        for member in self.members:
            wait_for(member.is_serving, f"{member.name} serves")

    def leader(self, without=None):
        members = [member for member in self.members if member is not without and member.is_running()]
        return wait_for(lambda: next(filter(Member.is_leader, members), None), "there is a leader")

    def follower(self):
        leader = self.leader()
        return next(member for member in self.members if member is not leader)

    store_hashes = cluster.Cluster.store_hashes


class UpstreamCluster(Cluster):
    """Members of upstream's etcd."""

    def form(self):
        for member in self.members:
            member.start()

    def to_options(self, member):
        options = [
            "--name", member.name, "--data-dir", member.directory, "--election-timeout", str(self.election_ms),
            "--listen-client-urls", member.url, "--advertise-client-urls", member.url,
            "--listen-peer-urls", f"http://127.0.0.1:{member.peer_port}",
            "--initial-advertise-peer-urls", f"http://{member.peer_address}",
            "--initial-cluster", ",".join(f"{peer.name}=http://{peer.peer_address}" for peer in self.members),
        ]
        return options + (["--cert-file", self.cert, "--key-file", self.key] if self.tls else [])

    def store_hashes(self):
        """Return none: only oxetcd has that endpoint."""
        return []
