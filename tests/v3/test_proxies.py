"""The clients around a cluster: those of HTTP/2 such as reverse proxies, health probes, standbys and workers."""

import gzip
import itertools
import json
import re
import struct
import subprocess
from typing import NamedTuple

import pytest
from fixture.gateway import encode
from fixture.members import ROOT, Cluster, Member
from fixture.memory import read_memory
from fixture.ports import free_ports
from fixture.processes import TIMEOUT, run, wait_for
from fixture.worker import Worker
from test_etcdctl import Etcdctl

MB = 1_000_000
KEY = {"key": encode("a")}
CHECK, PUT, RANGE = "grpc.health.v1.Health/Check", "etcdserverpb.KV/Put", "etcdserverpb.KV/Range"


class Response(NamedTuple):
    version: str
    status: int
    # With the trailers of gRPC.
    headers: dict
    body: bytes


class Curl:
    """curl at one address. With TLS it offers both h2 and http/1.1, as reverse proxies and browsers do."""

    def __init__(self, processes, url, *options):
        self.processes, self.url = processes, url
        self.command = ["curl", "--silent", "--show-error", "--no-buffer", *options]

    def __call__(self, path, *options, body=None):
        head = self.processes.folder / "head"
        options = [*options, "--dump-header", head, *(["--data-binary", "@-"] if body is not None else [])]
        command = [*self.command, *options, self.url + path]
        done = subprocess.run(command, input=body, capture_output=True, timeout=TIMEOUT, check=False)
        assert done.returncode == 0, done.stderr
        first, *lines = head.read_text().splitlines()
        headers = {name.lower(): value for name, _, value in (line.partition(": ") for line in lines)}
        return Response(first.split()[0], int(first.split()[1]), headers, done.stdout)

    def start(self, name, path, *options):
        return self.processes.start(name, *self.command, "--dump-header", "-", *options, self.url + path)

    def wait_for_output(self, name, text):
        wait_for(lambda: text in self.processes.read_log(name), f"{name} prints {text!r}")

    def call(self, method, frames, *options):
        """Make a gRPC call with messages in JSON. Return its code, and its response or the text of its status."""
        response = self(f"/{method}", "-H", "content-type: application/grpc+json", *options, body=frames)
        code = int(response.headers["grpc-status"])
        return code, response.headers["grpc-message"] if code else json.loads(response.body[5:])


def to_frame(message, is_compressed=False):
    if not isinstance(message, bytes):
        message = json.dumps(message).encode()
        message = gzip.compress(message) if is_compressed else message
    return struct.pack(">BI", is_compressed, len(message)) + message


@pytest.fixture(scope="module")
def member(start_shared_cluster):
    limits = ["-max-connections-per-address", "6", "-max-request-bytes", "2000000", "-max-value-bytes", "300000"]
    return start_shared_cluster(size=1, has_tls=True, options=limits).members[0]


@pytest.fixture
def curl(member, processes):
    return Curl(processes, member.url, "--cacert", member.cluster.ca)


def test_the_client_port_prefers_http1(member, processes):
    assert Curl(processes, member.client_url, "--cacert", member.cluster.ca)("/version").version == "HTTP/1.1"


def test_plain_requests(curl):
    assert curl.call(PUT, to_frame(KEY))[0] == 0
    value = "v" * 200_000
    assert curl("/v2/keys/long", "-XPUT", body=f"value={value}".encode())[:2] == ("HTTP/2", 201)
    assert curl("/v2/keys/long", "-XPUT", body=f"value={value * 2}".encode()).status == 413
    assert json.loads(curl("/v2/keys/long").body)["node"]["value"] == value
    assert json.loads(curl("/v3/kv/range", body=json.dumps(KEY).encode()).body)["count"] == "1"
    assert b"\netcd_server_has_leader 1\n" in curl("/metrics").body
    for path in ["/version", "/health", "/v2/keys/long", "/v2/keys/none", "/mod/dashboard/", "/none"]:
        new, old = curl(path), curl(path, "--http1.1")
        assert (new.version, new.status, new.body) == ("HTTP/2", old.status, old.body), path
        assert new.headers.keys() == old.headers.keys() - {"transfer-encoding"}, path
    # curl fails if a body follows.
    assert curl("/mod/dashboard/", "--head").headers["content-length"] == str(len(curl("/mod/dashboard/").body))


def test_targets(curl):
    """The targets that etcd 0.4 served, as curl sends them."""
    for value in ['{"a":1}', "<ü>", "v" * 40_000]:
        response = curl("/v2/keys/queue?value=" + value, "--globoff", "-XPOST")
        assert (response.version, json.loads(response.body)["node"]["value"]) == ("HTTP/2", value)
    assert len(json.loads(curl("/v2/keys/queue").body)["node"]["nodes"]) == 3
    assert json.loads(curl("/v2/keys/<a>", "-XPUT", body=b"value=1").body)["node"]["key"] == "/<a>"
    assert curl("/version", "-H", "Cookie: " + "c" * 30_000).status == 200
    # Without a body: curl fails if a refusal arrives while it still sends one.
    assert curl.call(RANGE, None, "-XPOST", "-H", "Cookie: " + "c" * 30_000)[0] == 8


def test_watches(curl):
    poll = curl.start("poll", "/v2/keys/w?wait=true")
    stream = curl.start("stream", "/v2/keys/w?wait=true&stream=true")
    gateway = curl.start("gateway", "/v3/watch", "-d", json.dumps({"create_request": KEY}))
    for name in ["poll", "stream", "gateway"]:
        curl.wait_for_output(name, "HTTP/2 200")
    for value in ["one", "two"]:
        curl(f"/v2/keys/w?value={value}", "-XPUT")
        curl.call(PUT, to_frame({**KEY, "value": encode(value)}))
        curl.wait_for_output("stream", f'"value":"{value}"')
        curl.wait_for_output("gateway", f'"value":"{encode(value)}"')
    assert poll.wait(TIMEOUT) == 0
    assert '"value":"one"' in curl.processes.read_log("poll")
    stream.terminate()
    gateway.terminate()
    wait_for(lambda: read_usage(curl, "watches") == 0, "the watches end with their clients")


def test_web_pages(curl):
    foreign = ["-H", "Origin: https://other.example"]
    assert curl("/v2/keys/q", *foreign, body=b"value=1").status == 403
    assert curl(f"/{PUT}", *foreign, "-H", "content-type: application/grpc+json", body=to_frame(KEY)).status == 403
    assert curl("/v2/keys/", "-H", "Host: rebound.example").status == 403
    # The console may read.
    assert curl("/v3/kv/range", "-H", f"Origin: {curl.url}", body=json.dumps(KEY).encode()).status == 200


def test_gzip(curl):
    def call(method, frames):
        return curl.call(method, frames, "-H", "grpc-encoding: gzip")

    for value in ["short", "long" * 100_000]:
        assert call(PUT, to_frame({**KEY, "value": encode(value)}, True))[0] == 0
        # A client may leave single messages uncompressed.
        assert call(RANGE, to_frame(KEY))[1]["kvs"][0]["value"] == encode(value)
    assert call("etcdserverpb.Lease/LeaseKeepAlive", to_frame({"ID": 7}, True))[1]["ID"] == "7"
    packed = gzip.compress(b" " * 4_000_000)
    code, text = call(RANGE, to_frame(packed, True))
    assert code == 8 and "larger%20than%20max" in text, text
    for broken in [b"", b"{}\0\0\0\0", packed[:-4] + struct.pack("<I", 10), gzip.compress(b"{}") * 2]:
        assert call(RANGE, to_frame(broken, True))[0] == 13


def test_health_service(curl):
    check_health_service(curl)


def check_health_service(curl, name=""):
    assert curl.call(CHECK, to_frame({})) == (0, {"status": "SERVING"})
    assert curl.call(CHECK, to_frame({"service": "other"})) == (5, "unknown%20service")
    for service, status in [("", "SERVING"), ("other", "SERVICE_UNKNOWN")]:
        request = curl.processes.folder / "request"
        request.write_bytes(to_frame({"service": service}))
        options = ["-H", "content-type: application/grpc+json", "--data-binary", f"@{request}"]
        watch = curl.start(name + status, "/grpc.health.v1.Health/Watch", *options)
        curl.wait_for_output(name + status, f'{{"status":"{status}"}}')
        assert watch.poll() is None
        watch.terminate()


def test_request_budget(curl, member):
    """Half of -max-request-bytes is for one address, once it has more than one request."""
    with member.gateway.send("POST", "/v3/kv/put", b" " * 100_000, {"Content-Length": "100001"}):
        wait_for(lambda: read_usage(curl, "request_bytes") > 0, "the incomplete request is counted")
        # Without a length, only the reader of the body can count it.
        for path in ["/v2/keys/long", "/v3/kv/put"]:
            body = b"&".join([b"x=" + b"%20" * 150_000] * 3)
            refused = curl(path, "-H", "Content-Length:", body=body)
            assert b"-max-request-bytes" in refused.body, refused
        code, text = curl.call(RANGE, to_frame(gzip.compress(b" " * 1_500_000), True), "-H", "grpc-encoding: gzip")
        assert code == 8 and "-max-request-bytes" in text, text


def test_connections(curl):
    wait_for(lambda: read_usage(curl, "connections") == 1, "the other connections have ended")
    curl.start("many", "/v2/keys/quiet[1-7]?wait=true", "--parallel")
    curl.wait_for_output("many", "-max-connections-per-address")
    wait_for(lambda: curl.processes.read_log("many").count("HTTP/2 200") == 6, "six watches share one connection")


def test_a_health_watch_does_not_keep_its_request(start_cluster, processes):
    """It needs no login, and is in no budget."""
    [member] = start_cluster(size=1).members
    curl, request = Curl(processes, member.url, "--http2-prior-knowledge"), processes.folder / "request"
    # In protobuf: a service name of 1 MiB, and the status SERVICE_UNKNOWN.
    request.write_bytes(to_frame(b"\x0a\x80\x80\x40" + b"s" * (1 << 20)))
    options = ["-H", "content-type: application/grpc", "--data-binary", f"@{request}"]
    before, count = read_memory(member), 40
    for name in map("watch-{}".format, range(count)):
        curl.start(name, "/grpc.health.v1.Health/Watch", *options)
        curl.wait_for_output(name, "\x08\x03")
    assert read_memory(member) - before < 0.75 * count * MB


def read_usage(curl, resource):
    pattern = rf'oxetcd_limit_used{{port="client",resource="{resource}"}} (\d+)'
    return int(re.search(pattern, curl("/metrics").body.decode())[1])


def test_certificates(programs, upstream35, processes):
    """The certificate of the members, whose name is no user, is also that of the client."""
    cluster = Cluster(programs / "etcd", processes, size=2, has_tls=True, election_ms=1000)
    cluster.options = ["-ca-file", cluster.ca, "-cluster-sync-interval", "3600"]
    cluster.tls.load_cert_chain(cluster.cert, cluster.key)
    files = ["--cacert", cluster.ca, "--cert", cluster.cert, "--key", cluster.key]
    with cluster:
        member, standby = cluster.leader(), cluster.follower()
        ctl, forwarded = (Etcdctl(processes, upstream35 / "etcdctl", *files, "--endpoints", one.url) for one in (member, standby))
        curl = Curl(processes, member.url, *files)
        assert curl(f"/v2/cluster/machines/{standby.name}", "-XDELETE").status == 200
        check_root_role(ctl, curl)
        ctl("auth", "enable")
        root = ctl.with_user(*ROOT)
        assert "invalid auth management" in root("role", "delete", "root", status=1)

        assert [endpoint["health"] for endpoint in ctl.json("endpoint", "health")] == [True]
        assert member.name in ctl("member", "list")
        assert "granted with TTL(60s)" in ctl("lease", "grant", 60)
        for command in [("get", "a"), ("put", "a", "1"), ("user", "list"), ("compact", 1)]:
            assert "permission denied" in ctl(*command, status=1)
        assert curl.call(CHECK, to_frame({}), "-H", "token: expired") == (0, {"status": "SERVING"})

        # The standby has the same certificate, and must not lend its rights to callers.
        root("user", "add", "member", "--no-password")
        root("user", "grant-role", "member", "root")
        assert ctl("put", "a", "1") == "OK\n"
        wait_for(lambda: "forwarding" in standby.read_log(), "the standby reaches the member")
        assert "cannot forward the name in a client certificate" in forwarded("put", "a", "2", status=1)
        assert forwarded.with_user(*ROOT)("get", "a") == "a\n1\n"
        gateway, body = Curl(processes, standby.url, *files), json.dumps(KEY).encode()
        assert gateway("/v3/kv/range", body=body).headers["location"] == f"{member.client_url}/v3/kv/range"
        assert gateway("/v3/kv/range", "-u", ":".join(ROOT), body=body).status == 200


def test_a_standby_without_a_ca_file(start_cluster, upstream35, processes):
    cluster = start_cluster(size=2, has_tls=True, election_ms=1000, options=["-cluster-sync-interval", "3600"])
    member, standby = cluster.leader(), cluster.follower()
    trust = ["--cacert", cluster.ca]
    ctl = Etcdctl(processes, upstream35 / "etcdctl", *trust, "--endpoints", standby.url)
    curl = Curl(processes, standby.url, *trust)
    assert Curl(processes, member.url, *trust)(f"/v2/cluster/machines/{standby.name}", "-XDELETE").status == 200
    wait_for(lambda: "forwarding" in standby.read_log(), "it trusts its own certificate")
    assert ctl("put", "a", "1") == "OK\n"
    [status] = ctl.json("endpoint", "status")
    assert status["Status"]["leader"] and not status["Status"]["header"].get("member_id")
    assert "has no data to defragment" in ctl("defrag", status=1)

    cert, key = processes.folder / "own.crt", processes.folder / "own.key"
    run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=standby",
        "-keyout", key, "-out", cert, "-CA", cluster.ca, "-CAkey", cluster.folder / "ca.key",
        "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE")
    standby.kill()
    standby.options = ["-cert-file", cert, "-key-file", key]
    standby.start()
    wait_for(lambda: "unknown CA" in standby.read_log(), "it cannot verify the member")
    wait_for(lambda: b"cannot forward v3 calls" in curl("/health").body, "its v3 address is unhealthy")
    assert [curl(path).status for path in ("/readyz", "/readyz/linearizable_read", "/livez", "/v2/keys/")] == [503, 503, 200, 307]
    assert Curl(processes, standby.client_url, *trust)("/health").status == 200
    both = Etcdctl(processes, upstream35 / "etcdctl", *trust, "--endpoints", f"{standby.url},{member.url}")
    for _ in range(6):
        assert both("put", "a", "2") == "OK\n"

    cert.write_text(cert.read_text() + cluster.ca.read_text())
    standby.kill()
    standby.start()
    wait_for(lambda: standby.read_log().count("forwarding") > 1, "it trusts the CA in its chain")
    assert ctl("put", "a", "3") == "OK\n"


def check_root_role(ctl, curl):
    assert ctl("role", "list") == ""
    assert "role name not found" in ctl("role", "delete", "root", status=1)
    ctl("role", "add", "root")
    assert "role name already exists" in ctl("role", "add", "root", status=1)
    assert ctl("role", "list") == "root\n"
    for name, password in [ROOT, ("admin", "secret")]:
        ctl("user", "add", f"{name}:{password}")
        ctl("user", "grant-role", name, "root")
    assert curl("/v2/auth/roles/root", "-XDELETE").status == 403
    ctl("role", "delete", "root")
    assert ctl("role", "list") == ""
    assert [ctl.json("user", "get", name).get("roles") for name in ("admin", "root")] == [None, ["root"]]
    assert curl("/v2/auth/roles/root", "-XPUT", body=b'{"role":"root"}').status == 403
    ctl("role", "add", "root")


@pytest.fixture
def connect(upstream35, processes):
    return lambda url: Etcdctl(processes, upstream35 / "etcdctl", "--endpoints", url)


def start_with_proxies(start_cluster):
    """Return three members, the URL of a worker, and a standby."""
    cluster = start_cluster(election_ms=1000, options=["-cluster-active-size", "3"])
    worker, standby = cluster.start_worker(), Member(cluster, "standby")
    standby.start()
    wait_for(standby.is_serving, "the standby forwards")
    return cluster, worker, standby


def test_proxies_outlast_the_leader(start_cluster, connect):
    cluster, worker, standby = start_with_proxies(start_cluster)
    ctl = connect(standby.url)
    ctl.start("watch", "watch", "a", "--rev", 1)
    assert ctl("put", "a", "first") == "OK\n"
    ctl.wait_for_output("watch", "first")
    cluster.leader().kill()
    wait_for(standby.is_serving, "the standby fails over")
    assert ctl("put", "a", "second") == "OK\n"
    ctl.wait_for_output("watch", "second")
    assert [endpoint["endpoint"] for endpoint in connect(worker).json("endpoint", "health", "--cluster")] == [worker]
    assert all(member["clientURLs"] != [standby.url] for member in ctl.json("member", "list")["members"])


def test_one_grpc_stream_at_a_worker_outlasts_restarts_of_its_member(start_cluster, connect, processes):
    cluster = start_cluster(size=1)
    [member] = cluster.members
    url = f"http://127.0.0.1:{Worker(cluster).client_port}"
    ctl = connect(url)
    ctl.start("watch", "watch", "a", "--rev", 1)
    member.gateway.put("a", "first")
    ctl.wait_for_output("watch", "first")

    for value, end in ("stopped", member.stop), ("killed", member.kill):
        end()
        member.start()
        cluster.wait_until_serving()
        member.gateway.put("a", value)
        ctl.wait_for_output("watch", value)
    assert re.findall(r"PUT\na\n(\w+)", processes.read_log("watch")) == ["first", "stopped", "killed"]

    # This client would open another stream without saying so.
    metrics = Curl(processes, url)("/metrics").body.decode()
    assert re.findall(r'grpc_server_started_total{grpc_method="Watch",grpc_service="etcdserverpb.* (\d+)', metrics) == ["1"]


def test_probes_and_backups_without_a_quorum(start_cluster, connect, programs, processes):
    cluster, worker, standby = start_with_proxies(start_cluster)
    survivor = cluster.leader()
    lease = connect(survivor.url)("lease", "grant", 600).split()[1]
    for member in cluster.members:
        if member is not survivor:
            member.kill()
    # It runs until the end: our command needs a quorum.
    ours = [programs / "etcdctl", "--no-sync", "-C", survivor.client_url, "snapshot", "save"]
    refused = processes.start("refused", *ours, processes.folder / "refused")
    check_probes(*(Curl(processes, url) for url in (survivor.url, standby.url, worker)))
    check_slow_call(Curl(processes, survivor.url, "--http2-prior-knowledge"), survivor)
    ctl, backup = connect(survivor.url), processes.folder / "backup"
    assert lease in ctl("lease", "list")
    assert "Snapshot saved" in ctl("snapshot", "save", backup)
    assert survivor.name in run(programs / "etcdctl", "snapshot", "status", backup)
    assert "saved" in run(*ours, "--local", processes.folder / "local")
    assert refused.wait(TIMEOUT) != 0
    assert "--local" in processes.read_log("refused")


def test_a_slow_v2_request_is_logged_with_its_client(start_cluster, processes):
    survivor, *others = start_cluster(size=3).members
    for member in others:
        member.kill()

    def is_logged():
        Curl(processes, survivor.client_url)("/v2/keys/a?value=1", "-X", "PUT")
        return any("/v2/keys/a" in line and "client=127.0.0.1" in line for line in survivor.read_log().splitlines())

    wait_for(is_logged, "the slow request is logged")


def test_proxies_without_a_member_are_unhealthy(start_cluster, processes):
    cluster, worker, standby = start_with_proxies(start_cluster)
    for member in cluster.members:
        member.kill()
    for url in (standby.url, worker):
        wait_for(lambda url=url: Curl(processes, url)("/health").status == 503, f"{url} has no leader")
        check_health_service(Curl(processes, url, "--http2-prior-knowledge"), url.rpartition(":")[2])


def check_probes(member, *others):
    for curl in [member, *others]:
        wait_for(lambda curl=curl: curl("/health?serializable=false").status == 503, f"{curl.url} has no leader")
        expected = {
            "/health?exclude=NOSPACE&serializable=true": 200,
            "/livez": 200,
            "/livez/serializable_read": 200,
            "/readyz": 503,
            "/readyz?exclude=linearizable_read": 200,
            "/readyz/linearizable_read": 503,
        }
        assert {path: curl(path).status for path in expected} == expected, curl.url
    assert member("/readyz/linearizable_read").body.startswith(b"[-]linearizable_read failed: ")
    for check in ["data_corruption", "serializable_read"]:
        assert member(f"/readyz/{check}?verbose").body == f"[+]{check} ok\nok\n".encode()
    assert member("/readyz/other").status == 404


def check_slow_call(curl, member):
    assert curl.call(CHECK, to_frame({})) == (0, {"status": "SERVING"})

    def is_logged():
        assert curl.call(PUT, to_frame(KEY), "-H", "grpc-timeout: 1S")[0] == 4
        return f"slow request method=/{PUT} client=127.0.0.1 code=DeadlineExceeded" in member.read_log()

    # The rate of these lines is limited, and a call during the election may have had one.
    wait_for(is_logged, "the slow call is logged")


def test_probes_after_etcd(programs, processes):
    """A cluster with etcd's options has etcd's checks: kubeadm would restart a member that lacks space and is not ready."""
    client, peer, metrics = (f"http://127.0.0.1:{port}" for port in free_ports(3))
    processes.start(
        "etcd", programs / "etcd", "--name=m0", "--data-dir=m0", "--quota-backend-bytes=1000000",
        f"--listen-client-urls={client}", f"--advertise-client-urls={client}", f"--listen-metrics-urls={metrics}",
        f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}", f"--initial-cluster=m0={peer}",
    )
    wait_for(lambda: "serving clients" in processes.read_log("etcd"), "the member starts")
    curl, value = Curl(processes, metrics), encode("v" * 600_000)
    puts = (json.dumps({"key": encode(str(number)), "value": value}).encode() for number in itertools.count())
    wait_for(lambda: b"space exceeded" in Curl(processes, client)("/v3/kv/put", body=next(puts)).body, "the quota is full")
    assert curl("/livez?verbose").body == b"[+]serializable_read ok\nok\n"
    checks = ("data_corruption", "serializable_read", "linearizable_read", "non_learner")
    assert curl("/readyz?verbose").body.decode() == "".join(f"[+]{check} ok\n" for check in checks) + "ok\n"
    assert [curl(f"/health?serializable=true{more}").status for more in ("", "&exclude=NOSPACE")] == [503, 200]


def test_only_a_minimal_poll_lacks_the_body_and_the_date(start_cluster, processes):
    [member] = start_cluster(size=1).members
    curl = Curl(processes, member.url, "--http2-prior-knowledge", "-H", "X-Oxetcd-Quorum: current")

    whole = curl("/v2/leader")
    assert whole.body.startswith(b"http")

    minimal = curl("/v2/leader", "-H", "X-Oxetcd-Minimal: 1")
    assert (minimal.status, minimal.body) == (200, b"")
    assert whole.headers.keys() - minimal.headers.keys() == {"content-length", "date"}
    assert "x-oxetcd-quorum" in minimal.headers
