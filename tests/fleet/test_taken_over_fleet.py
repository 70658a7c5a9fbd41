"""A member that has replaced etcd, and its worker: administration by certificate, and the fleet features with v2 off. Needs root."""

import json
import socket
import ssl

import pytest
from fixture.fleet import Fleet, Host, request
from fixture.processes import TIMEOUT, kill_tree, run, wait_for
from fixture.turns import Rollout
from test_reboot import Machine

# A member does not take this address for its own host.
REMOTE = "127.0.0.9"
AS_WORKER = {"Via": "1.1 oxetcd", "X-Oxetcd-Socket": "true"}
ALLOWED, REFUSED = [200, 200, 200, True], [403, 403, 403, False]


class Site:
    """One member with etcd's URL options, and with mutual TLS if `scheme` is `https`."""

    def __init__(self, programs, processes, scheme):
        self.fleet, self.tls = Fleet(programs, processes, 1, logging=()), processes.folder / "tls"
        self.member, self.worker = self.fleet.members[0], Host(self.fleet, "w1")
        self.url, self.has_tls = f"{scheme}://127.0.0.1:{self.member.port}", scheme == "https"
        run(programs / "etcdctl", "tls", "init", self.tls, "--hosts", "n1=127.0.0.1")
        self.ca, self.cert, self.key = (self.tls / f"client/etcd.{kind}" for kind in ("ca", "cert", "key"))
        self.client_flags = ["--cacert", self.ca, "--cert", self.cert, "--key", self.key] if self.has_tls else []
        files = [f"--cert-file={self.tls}/n1/etcd.cert", f"--key-file={self.tls}/n1/etcd.key", f"--trusted-ca-file={self.ca}"]
        self.files, peer = files if self.has_tls else [], f"http://127.0.0.1:{self.member.peer_port}"
        self.plain_url = f"http://127.0.0.1:{self.member.v3_port}"
        self.options = [
            "--name=n1", f"--data-dir={self.member.data}", f"--listen-client-urls={self.url},{self.plain_url}",
            f"--advertise-client-urls={self.url}", f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster=n1={peer}", *self.files,
        ]

    def start(self, *options):
        own = ["--config=", f"--unix-socket={self.member.socket}"]
        self.fleet.processes.start("n1", self.fleet.programs / "etcd", *self.options, *own, *options)
        self.member.wait_until_served()
        files = [f"-peer-ca-file={self.ca}", f"-peer-cert-file={self.cert}", f"-peer-key-file={self.key}"]
        self.worker.start("-proxy=on", f"-peers={self.url}", *(files if self.has_tls else []))
        wait_for(lambda: self.worker.try_read()[0] in (401, 404), "the worker forwards")
        return self

    def connect(self):
        stream = socket.create_connection(("127.0.0.1", self.member.port), TIMEOUT)
        context = ssl.create_default_context(cafile=self.ca)
        context.load_cert_chain(self.cert, self.key)
        return context.wrap_socket(stream, server_hostname="127.0.0.1") if self.has_tls else stream

    def administer(self, url, *options):
        """Return the statuses of a backup, a change of the settings and a gateway call, and whether gRPC sends a snapshot."""
        curl = ["curl", "-sS", "-A", "oxetcd", "-o", self.tls / "response", *self.client_flags, *options]
        curl += [] if "--unix-socket" in options else ["--interface", REMOTE]
        calls = [["/v2/snapshot"], ["/v2/cluster/config", "-XPUT", '-d{"removeDelay":99}'], ["/v3/auth/user/list", "-d{}"]]
        statuses = [int(run(*curl, "--http1.1", "-w%{http_code}", url + path, *rest)) for path, *rest in calls]
        grpc = ["--http2-prior-knowledge", "-HContent-Type: application/grpc", "--data-binary", "@-", "-D-"]
        head = run(*curl, *grpc, f"{url}/etcdserverpb.Maintenance/Snapshot", stdin="\0" * 5)
        assert "grpc-status: 0" in head or "permission" in head, head
        return [*statuses, "grpc-status: 0" in head]


@pytest.mark.parametrize("options", [["--client-cert-auth"], []])
def test_a_certificate_administers_unless_its_request_is_forwarded(programs, processes, options):
    site = Site(programs, processes, "https").start(*options)
    assert site.administer(site.url) == ALLOWED
    assert site.administer(site.plain_url) == REFUSED
    for header in ("X-Forwarded-For: 10.0.0.9", "Via: 1.1 nginx"):
        assert site.administer(site.url, "-H", header) == REFUSED
    assert site.administer(f"http://127.0.0.1:{site.worker.port}") == REFUSED
    assert site.administer("http://localhost", "--unix-socket", site.worker.socket) == REFUSED
    site.member.wait_for_log("call a member without a worker or proxy between")


def test_a_certificate_does_not_administer_with_access_control(programs, processes):
    site = Site(programs, processes, "https").start("--client-cert-auth")
    site.member.ctl("user", "add", "root", "--no-password")
    site.member.ctl("auth", "enable")
    assert site.administer(site.url) == [401, 401, 403, False]
    site.member.wait_for_log("use a user with the role root")


def test_a_certificate_does_not_administer_with_our_own_options(programs, processes):
    site = Site(programs, processes, "https")
    site.member.start(*site.files, f"-v3-addr=127.0.0.1:{site.member.v3_port}").wait_until_served()
    assert site.administer(f"https://127.0.0.1:{site.member.v3_port}") == REFUSED


@pytest.mark.parametrize(("scheme", "has_users"), [("http", False), ("https", False), ("https", True)])
def test_a_worker_has_the_fleet_features_at_its_socket(programs, upstream35, processes, monkeypatch, scheme, has_users):
    site = Site(programs, processes, scheme)
    member, worker = site.member, site.worker
    etcd = processes.start("etcd", upstream35 / "etcd", *site.options, "--bcrypt-cost=4")
    wait_for(lambda: "serving client traffic insecurely" in processes.read_log("etcd"), "etcd serves")
    for line in ["put old kept", *(["user add root:secret", "auth enable"] if has_users else [])]:
        run(upstream35 / "etcdctl", "--endpoints", site.plain_url, "--command-timeout=50s", *line.split())
    kill_tree(etcd)
    site.start()
    if has_users:
        member.ctl("role", "add", "fleet")
        member.ctl("role", "grant", "fleet", "--path", "/*", "--readwrite")
        member.ctl("role", "grant", "fleet", "--key", "/", "--from-key", "--readwrite")
        member.ctl("user", "add", "w1:secret")
        member.ctl("user", "grant", "w1", "--roles", "fleet")
        monkeypatch.setenv("ETCDCTL_USERNAME", "w1:secret")
    assert worker.ctl("v3", "get", "old") == "old\nkept\n"
    assert worker.ctl("with-lock", "/locks/job", "--", "echo", "in") == "in\n"

    rollout = Rollout(processes, [member, worker])
    rollout.start(rollout.hosts[1])
    rollout.hosts[1].put("second")
    rollout.wait_until_applied("second")

    def read(path):
        return request(member.as_root(), "GET", path)

    machine = Machine(worker, processes)
    machine.start("announce", "/services/web/w1", "up")
    wait_for(lambda: read("/v2/keys/services/web/w1")[0] == 200, "the service is announced")
    wait_for(lambda: "/services/web/w1" in read("/v2/fleet")[1], "the worker reports it")
    assert machine.start("reboot").wait(TIMEOUT) == 0
    assert (machine.count_reboots(), read("/v2/keys/services/web/w1")[0]) == (1, 404)
    machine.finish()
    wait_for(lambda: read("/v2/keys/services/web/w1")[0] == 200, "the drain has ended")
    monkeypatch.delenv("ETCDCTL_USERNAME", raising=False)
    member.ctl("host", "drain", "w1")
    assert read("/v2/keys/services/web/w1")[0] == 404

    assert request(site.connect(), "GET", "/v2/keys/")[0] == 404
    assert request(worker.as_guest(), "GET", "/v2/keys/", headers={"X-Oxetcd-Socket": "true"})[0] == 404


def test_a_guest_gets_no_v2_keys_as_a_worker(programs, processes):
    site = Site(programs, processes, "http").start()
    site.member.ctl("user", "add", "root", "--no-password")
    site.member.ctl("auth", "enable")
    site.member.ctl("role", "grant", "guest", "--path", "/*", "--readwrite")
    for method, path, body in [("GET", "/v2/keys/", None), ("PUT", "/v2/keys/a", "value=1"), ("POST", "/v2/txn", {})]:
        assert request(site.connect(), method, path, body, AS_WORKER)[0] == 401
        assert request(site.worker.as_root(), method, path, body)[0] == 401


def test_a_standby_has_v2_keys_at_its_socket(programs, processes):
    first, *others, standby = Fleet(programs, processes, 4, logging=()).members
    first.start("-enable-v2=false", "-cluster-active-size=3").wait_until_served()
    for host in (*others, standby):
        host.start("-enable-v2=false", f"-peers=127.0.0.1:{first.peer_port}").wait_until_served()
    assert json.loads(request(standby.as_root(), "GET", "/health")[1])["standby"]
    assert standby.ctl("set", "/a", "1") == "1\n"


def test_a_standby_does_not_lend_its_certificate(programs, processes):
    site = Site(programs, processes, "https")
    # A cluster that is founded with etcd's options has no standbys.
    site.member.start(*site.files, "-cluster-active-size=3").wait_until_served().stop()
    site.start("--client-cert-auth")
    hosts = {name: Host(site.fleet, name) for name in ("n2", "n3", "n4")}
    standby = hosts["n4"]
    for name, host in hosts.items():
        urls = [f"--{kind}-client-urls=https://127.0.0.1:{host.port}" for kind in ("listen", "advertise")]
        urls += [f"--{kind}-peer-urls=http://127.0.0.1:{host.peer_port}" for kind in ("listen", "initial-advertise")]
        own = ["--config=", f"--name={name}", f"--data-dir={host.data}", f"--unix-socket={host.socket}"]
        processes.start(name, programs / "etcd", *own, *urls, *site.files, f"-peers=127.0.0.1:{site.member.peer_port}")
        host.wait_until_served()
    assert json.loads(request(standby.as_root(), "GET", "/health")[1])["standby"]
    wait_for(lambda: request(standby.as_root(), "POST", "/v3/kv/range", {"key": "YQ=="})[0] == 200, "the standby forwards")
    assert site.administer(site.url) == ALLOWED
    # After a redirect, callers show their own certificate.
    assert site.administer(f"https://127.0.0.1:{standby.port}") == [307, 307, 403, False]
    assert site.administer("http://localhost", "--unix-socket", standby.socket) == [307, 307, 403, False]
